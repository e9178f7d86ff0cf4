//! CronJobs with real Jobs and pods, driven by kubectl. To avoid waiting for a schedule, tests set `lastScheduleTime`
//! of a yearly CronJob back, so that a run is overdue.

use crate::busybox::IMAGE;
use crate::calendar::{yearly_at, yesterday};
use crate::common::{TestNode, wait_for_output};
use crate::namespace;
use jiff::{SignedDuration, Timestamp};

tests![
    a_missed_run_is_made_up_for,
    a_job_by_hand,
    concurrency_policies,
    invalid_schedules_are_refused,
];

/// A yearly CronJob whose last run was due yesterday; `spec` are more lines of its spec.
fn cron_job(name: &str, spec: &str, script: &str) -> String {
    let schedule = yearly_at(yesterday());
    format!(
        "apiVersion: batch/v1\nkind: CronJob\nmetadata: {{name: {name}}}\nspec:\n  schedule: '{schedule}'\n  timeZone: Etc/UTC\n{spec}  \
         jobTemplate:\n    spec:\n      template:\n        metadata: {{labels: {{cron: {name}}}}}\n        spec:\n          \
         restartPolicy: Never\n          terminationGracePeriodSeconds: 1\n          containers:\n          - name: main\n            \
         image: {IMAGE}\n            command: [sh, -c, '{script}']\n"
    )
}

struct TestNamespace {
    node: std::sync::Arc<TestNode>,
    namespace: &'static str,
}

impl TestNamespace {
    fn new(namespace: &'static str) -> TestNamespace {
        TestNamespace {
            node: crate::namespace(namespace),
            namespace,
        }
    }

    fn kubectl(&self, arguments: &[&str]) -> crate::common::CommandResult {
        self.node
            .kubectl(&[&["-n", self.namespace], arguments].concat())
    }

    fn apply(&self, manifest: &str) {
        self.node
            .kubectl_input(&["-n", self.namespace, "apply", "-f", "-"], manifest)
            .must();
    }

    /// Sets `lastScheduleTime` back, so that a run is overdue.
    fn make_overdue(&self, name: &str) {
        let patch = r#"{"status":{"lastScheduleTime":"2020-06-01T00:00:00Z"}}"#;
        self.kubectl(&[
            "patch",
            "cronjob",
            name,
            "--subresource=status",
            "--type=merge",
            "-p",
            patch,
        ])
        .must();
    }

    fn value(&self, object: &str, path: &str) -> String {
        self.node.value(self.namespace, object, path)
    }

    fn wait_for(&self, object: &str, path: &str, expected: &str) {
        self.node.wait_for(self.namespace, object, path, expected);
    }
}

const NAMES: &str = "{.items[*].metadata.name}";
const PHASES: &str = "{.items[*].status.phase}";

/// The name of a CronJob's Job for the run that was due at `time`.
fn job_name(cron_job: &str, time: Timestamp) -> String {
    format!("{cron_job}-{}", time.as_second() / 60)
}

fn a_missed_run_is_made_up_for() {
    let namespace = TestNamespace::new("cron");
    // The Job waits until it counts as active, or its end would have no Event.
    let manifest = cron_job("yearly", "", "echo happy");
    namespace.apply(&manifest.replace("      template:", "      suspend: true\n      template:"));
    assert_eq!(namespace.value("jobs", NAMES), "");
    namespace.make_overdue("yearly");
    let due = yesterday().to_string();
    let name = job_name("yearly", yesterday());
    let job = format!("job/{name}");
    namespace.wait_for("cronjob/yearly", "{.status.active[*].name}", &name);
    namespace
        .kubectl(&["patch", &job, "-p", r#"{"spec":{"suspend":false}}"#])
        .must();
    namespace.wait_for(&job, "{.status.succeeded}", "1");
    namespace.wait_for("cronjob/yearly", "{.status.lastScheduleTime}", &due);
    namespace.wait_for("cronjob/yearly", "{.status.active}", "");
    let done = namespace.value(&job, "{.status.completionTime}");
    namespace.wait_for("cronjob/yearly", "{.status.lastSuccessfulTime}", &done);
    let scheduled = r"{.metadata.annotations.batch\.kubernetes\.io/cronjob-scheduled-timestamp}";
    assert_eq!(namespace.value(&job, scheduled), due);
    namespace.kubectl(&["logs", &job]).must_say("happy");
    // The run is overdue again, but its Job exists, so it must not run twice.
    namespace.make_overdue("yearly");
    namespace.wait_for("cronjob/yearly", "{.status.lastScheduleTime}", &due);
    assert_eq!(namespace.value("jobs", NAMES), name);
    wait_for_output(
        || namespace.kubectl(&["describe", "cronjob", "yearly"]),
        &["SuccessfulCreate", "SawCompletedJob"],
    );
    // With a history limit of 0 the finished Job is deleted.
    let patch = r#"{"spec":{"successfulJobsHistoryLimit":0}}"#;
    namespace
        .kubectl(&["patch", "cronjob", "yearly", "-p", patch])
        .must();
    namespace.wait_for("jobs", NAMES, "");
    namespace.wait_for("pods", NAMES, "");
}

fn a_job_by_hand() {
    let namespace = TestNamespace::new("by-hand");
    namespace.apply(&cron_job("backup", "  suspend: true\n", "echo saved"));
    namespace.make_overdue("backup");
    namespace
        .kubectl(&["create", "job", "--from=cronjob/backup", "now"])
        .must();
    namespace
        .kubectl(&[
            "wait",
            "--for=condition=complete",
            "job/now",
            "--timeout=60s",
        ])
        .must();
    namespace.kubectl(&["logs", "job/now"]).must_say("saved");
    assert_eq!(namespace.value("jobs", NAMES), "now");
    assert_eq!(namespace.value("cronjob/backup", "{.status.active}"), "");
    namespace.kubectl(&["delete", "cronjob", "backup"]).must();
    namespace.wait_for("jobs", NAMES, "");
    namespace.wait_for("pods", NAMES, "");
}

fn concurrency_policies() {
    let namespace = TestNamespace::new("one-at-a-time");
    let patch = |patch: &str| {
        namespace
            .kubectl(&["patch", "cronjob", "long", "-p", patch])
            .must();
    };
    namespace.apply(&cron_job(
        "long",
        "  concurrencyPolicy: Forbid\n",
        "exec sleep 3600",
    ));
    namespace.make_overdue("long");
    let first = job_name("long", yesterday());
    namespace.wait_for("pods", PHASES, "Running");
    namespace.wait_for("cronjob/long", "{.status.active[*].name}", &first);
    // One hour later another run is due, while the first Job still runs.
    let later = yesterday() + SignedDuration::from_hours(1);
    let (schedule, second) = (yearly_at(later), job_name("long", later));
    patch(&format!(r#"{{"spec":{{"schedule":"{schedule}"}}}}"#));
    let list_jobs = || namespace.kubectl(&["get", "jobs"]).must().stdout;
    // When another CronJob has been started, the controller has also decided about this one.
    namespace.apply(&cron_job("other", "", "exec sleep 3600"));
    namespace.make_overdue("other");
    let other = job_name("other", yesterday());
    namespace.wait_for("cronjob/other", "{.status.active[*].name}", &other);
    namespace.kubectl(&["delete", "cronjob", "other"]).must();
    namespace.wait_for("jobs", NAMES, &first);
    assert!(!list_jobs().contains(&second));
    patch(r#"{"spec":{"concurrencyPolicy":"Replace"}}"#);
    namespace.wait_for("jobs", NAMES, &second);
    namespace.wait_for("cronjob/long", "{.status.active[*].name}", &second);
    namespace.wait_for("pods", PHASES, "Running");
    namespace.kubectl(&["delete", "cronjob", "long"]).must();
    namespace.wait_for("pods", NAMES, "");
}

fn invalid_schedules_are_refused() {
    let node = namespace("no-schedule");
    let schedule = yearly_at(yesterday());
    for (from, to, message) in [
        (schedule.as_str(), "0 0 1 1", "spec.schedule"),
        (schedule.as_str(), "TZ=UTC 0 0 1 1 *", "spec.schedule"),
        (
            "  jobTemplate",
            "  timeZone: Mars/Base\n  jobTemplate",
            "spec.timeZone",
        ),
    ] {
        let manifest = cron_job("wrong", "", "true").replacen(from, to, 1);
        node.kubectl_input(&["-n", "no-schedule", "create", "-f", "-"], &manifest)
            .must_fail_with(message);
    }
}
