//! Schedules of backups that wait, are overdue, protect too little, or have found damage. Pure.

use super::objects::{is_ignored, name_of};
use crate::cause::Cause;
use crate::pod::pod_facts::last_seen;
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_client::reasons::job::final_exit_code;
use coracle_object::conditions::condition;
use coracle_object::cron::{Cron, local_time_zone};
use coracle_object::json_fields::{Fields, FieldsMut, boolean, integer, text};
use coracle_object::storage::claim_namespace_of;
use coracle_object::time::{age, unix_seconds};
use coracle_records::backup_coverage::{BACKUP_IGNORES, is_cluster_schedule};
use coracle_records::claim_backup::{
    BACKUP_DAMAGED, BACKUP_LACKS, BACKUP_OF, BACKUP_ON_SAME_DISK, BACKUP_RESUMED, BACKUP_WAITS,
    FINAL_EXIT_CODES, Wait,
};
use coracle_records::cluster_backup;
use coracle_records::generation::CONFIRM_COMMAND;
use serde_json::Value;
use std::collections::BTreeMap;

/// How long after its time a backup may be missing: enough for a reboot or a failover.
const LATE_SECONDS: i64 = 3600;
/// The same while other backups run, because they take turns.
const LATE_SECONDS_QUEUED: i64 = 6 * 3600;
/// The same while a Job runs. It is beyond the Job's deadline.
const LATE_SECONDS_RUNNING: i64 = 24 * 3600;

/// A date further ahead than this was written by a wrong clock.
const SKEW_SECONDS: i64 = 300;

/// Of problems that need a command for each claim, this many are listed on their own.
const SEPARATE_PROBLEMS_MAX: usize = 3;
const NAMED_CLAIMS_MAX: usize = 10;

/// The API cuts a longer `generateName`.
const NAME_PREFIX_CHARS_MAX: usize = 58;

/// Says when a backup was made.
pub fn backup_age(time: &str, now: i64) -> String {
    match unix_seconds(time) {
        Some(then) if then - now > SKEW_SECONDS => format!("dated in the future, {time}"),
        then => format!("{} ago", age(time, now.max(then.unwrap_or(now)))),
    }
}

/// Keeps only the Job that has ended last of each schedule. Revisions decide, because dates may be wrong.
pub fn drop_earlier_runs(jobs: &mut Vec<Value>, schedules: &[Value]) {
    let revision = |job: &Value| text(job, "/metadata/resourceVersion").parse::<u64>().ok();
    for schedule in schedules {
        let is_run = |job: &Value| owns(schedule, job) && has_ended(job);
        let last = jobs
            .iter()
            .filter(|job| is_run(job))
            .filter_map(revision)
            .max();
        jobs.retain(|job| !is_run(job) || revision(job) == last);
    }
}

/// The CronJob without its large template, if it backs up a claim.
pub fn schedule(cron_job: &Value) -> Option<Value> {
    annotation(cron_job, BACKUP_OF)?;
    let mut schedule = cron_job.clone();
    schedule.set(["spec", "jobTemplate"], Value::Null);
    Some(schedule)
}

/// Whether the Job has failed for a reason that its schedule shows, for as long as that lasts.
pub fn is_explained_by_schedule(job: &Value, schedules: &[Value]) -> bool {
    let code = final_exit_code(text(condition(job, "Failed"), "/message"));
    code.is_some_and(|code| FINAL_EXIT_CODES.contains(&code))
        && schedules.iter().any(|schedule| owns(schedule, job))
}

/// Whether the leader keeps this schedule, and its Secret, for the cluster's backups.
pub fn is_the_clusters(cron_job: &Value) -> bool {
    is_cluster_schedule(
        text(cron_job, "/metadata/namespace"),
        text(cron_job, "/metadata/name"),
    )
}

/// Whether any backup runs, so that others may be waiting for their turn.
pub fn is_any_running(schedules: &[Value], jobs: &[Value]) -> bool {
    let mut running = jobs.iter().filter(|job| !has_ended(job));
    running.any(|job| schedules.iter().any(|schedule| owns(schedule, job)))
}

/// Makes one problem of those that the cluster's schedules share. They have one repository, so they often fail together.
pub fn merge_alike(problems: Vec<Problem>, schedules: &[Value]) -> Vec<Problem> {
    let shared: BTreeMap<ObjectName, &Value> = (schedules.iter())
        .filter(|schedule| is_the_clusters(schedule) && !is_ignored(schedule))
        .map(|schedule| (name_of("CronJob", schedule), schedule))
        .collect();

    let mut merged = Vec::new();
    let mut groups: BTreeMap<_, Vec<(Problem, String)>> = BTreeMap::new();
    for problem in problems {
        let Some(schedule) = problem.object.as_ref().and_then(|name| shared.get(name)) else {
            merged.push(problem);
            continue;
        };
        let wait = annotation(schedule, BACKUP_WAITS).filter(|_| problem.code == Code::BackupWaits);
        let kind = (
            problem.code.clone(),
            wait,
            problem.severity == Severity::Act,
        );
        let claim = Facts::of(schedule, &[], 0).title;
        groups.entry(kind).or_default().push((problem, claim));
    }

    for ((code, wait, _), group) in groups {
        let common = [Code::JobFailed, Code::BackupOverdue, Code::BackupOnSameDisk];
        let separate = if common.iter().any(|one| code == *one) {
            1
        } else {
            SEPARATE_PROBLEMS_MAX
        };
        if group.len() <= separate {
            merged.extend(group.into_iter().map(|(problem, _)| problem));
        } else {
            merged.extend(merge(group, wait.unwrap_or_default()));
        }
    }
    merged
}

/// The first stands for all. The object is the order, so that an alert stays the same when more claims join.
fn merge(group: Vec<(Problem, String)>, subject: &str) -> Option<Problem> {
    let count = group.len();
    let (problems, mut claims): (Vec<Problem>, Vec<String>) = group.into_iter().unzip();
    if count > NAMED_CLAIMS_MAX {
        claims.truncate(NAMED_CLAIMS_MAX);
        claims.push(format!("and {} more", count - NAMED_CLAIMS_MAX));
    }

    let mut problems = problems.into_iter();
    let mut first = problems.next()?;
    first
        .backup_of
        .extend(problems.flat_map(|problem| problem.backup_of));
    first.title = format!("{count} claims have the same problem. {}", first.title);
    first
        .reasons
        .push(format!("They are {}.", claims.join(", ")));
    first.object = Some(ObjectName::new(
        "ConfigMap",
        cluster_backup::NAMESPACE,
        cluster_backup::NAME,
    ));
    subject.clone_into(&mut first.subject);
    Some(first)
}

pub fn backup_problems(
    schedule: &Value,
    jobs: &[Value],
    is_queued: bool,
    now: i64,
) -> Vec<Problem> {
    if is_ignored(schedule) {
        return Vec::new();
    }

    let facts = Facts {
        is_queued,
        ..Facts::of(schedule, jobs, now)
    };
    let wait = annotation(schedule, BACKUP_WAITS).and_then(Wait::parse);
    let flaws = [
        annotation(schedule, BACKUP_LACKS).map(|mounts| facts.incomplete(mounts)),
        annotation(schedule, BACKUP_ON_SAME_DISK).map(|directory| facts.on_same_disk(directory)),
    ];
    let progress = match wait {
        Some(wait) => Some(facts.waiting(wait)),
        // They explain why no good backup is made.
        None if flaws.iter().any(Option::is_some) => None,
        None => facts.is_overdue().then(|| facts.overdue()),
    };
    let damage = annotation(schedule, BACKUP_DAMAGED).map(|job| facts.damaged(job));
    let ignored = annotation(schedule, BACKUP_IGNORES).map(|names| facts.ignores(names));
    let problems = [progress, damage, ignored].into_iter().chain(flaws);
    problems.flatten().collect()
}

/// The claim that this CronJob backs up, if it is a schedule.
pub fn claim_of(cron_job: &ObjectName, schedules: &[Value]) -> Option<ObjectName> {
    Some(Facts::of(find(cron_job, schedules)?, &[], 0).claim_name())
}

fn find<'a>(cron_job: &ObjectName, schedules: &'a [Value]) -> Option<&'a Value> {
    schedules
        .iter()
        .find(|schedule| name_of("CronJob", schedule) == *cron_job)
}

/// The schedules whose last Job could not start, with the last warning about its pod while the cluster keeps that.
pub type Unstarted = BTreeMap<ObjectName, Option<String>>;

/// `volume backup` and the leader end a backup whose pod cannot start by giving it a deadline of one second.
pub fn is_unstarted(job: &Value, schedules: &[Value]) -> bool {
    text(condition(job, "Failed"), "/reason") == "DeadlineExceeded"
        && integer(job, "/spec/activeDeadlineSeconds") == 1
        && schedules.iter().any(|schedule| owns(schedule, job))
}

/// The newest of `warnings` about a pod of this Job.
pub fn last_warning(job: &Value, warnings: &[Value]) -> Option<String> {
    let prefix = format!("{}-", text(job, "/metadata/name"));
    let prefix: String = prefix.chars().take(NAME_PREFIX_CHARS_MAX).collect();
    let newest = (warnings.iter())
        .filter(|event| text(event, "/involvedObject/name").starts_with(&prefix))
        .max_by_key(|event| last_seen(event))?;
    Some(text(newest, "/message").to_owned())
}

/// Gives the failed Job of a schedule the words and the remedy of a backup.
pub fn explain_failed_job(
    problem: Problem,
    schedules: &[Value],
    unstarted: &Unstarted,
    now: i64,
) -> Problem {
    let schedule = problem
        .object
        .as_ref()
        .and_then(|cron_job| find(cron_job, schedules));
    let Some(schedule) = schedule else {
        return problem;
    };

    let facts = Facts::of(schedule, &[], now);
    let mut cause = Cause::new(format!(
        "the last backup of claim {} has failed",
        facts.title
    ));
    if let Some(warning) = unstarted.get(&name_of("CronJob", schedule)) {
        cause = cause
            .because("its pod could not start")
            .mend("if the repository or a direct bind is on a disk, check that it is mounted");
        cause.because.extend(warning.clone());
    } else {
        cause = cause.because(problem.title.as_str());
    }

    let cause = cause
        .said(&facts.last_backup())
        .mend("make one now, which shows what fails")
        .command(facts.command(&format!("volume backup {}", facts.claim)));
    Problem {
        pod: problem.pod,
        ..facts.problem(Code::JobFailed, problem.severity, cause)
    }
}

struct Facts<'a> {
    schedule: &'a Value,
    claim: &'a str,
    /// The claim, with its namespace if the CronJob has another.
    title: String,
    name: &'a str,
    is_running: bool,
    is_queued: bool,
    is_suspended: bool,
    now: i64,
}

impl<'a> Facts<'a> {
    fn of(schedule: &'a Value, jobs: &[Value], now: i64) -> Facts<'a> {
        let claim = annotation(schedule, BACKUP_OF).unwrap_or_default();
        let title = if is_the_clusters(schedule) {
            format!("{}/{claim}", claim_namespace_of(schedule))
        } else {
            claim.to_owned()
        };

        Facts {
            schedule,
            claim,
            title,
            is_queued: false,
            name: text(schedule, "/metadata/name"),
            is_running: jobs
                .iter()
                .any(|job| owns(schedule, job) && !has_ended(job)),
            is_suspended: boolean(schedule, "/spec/suspend"),
            now,
        }
    }

    fn last_success(&self) -> Option<&str> {
        self.schedule
            .field(["status", "lastSuccessfulTime"])
            .as_str()
    }

    fn since(&self) -> &str {
        let created = text(self.schedule, "/metadata/creationTimestamp");
        self.last_success().unwrap_or(created)
    }

    /// How far the clock was set back behind the last backup, whose age is then unknown.
    fn seconds_ahead(&self) -> i64 {
        unix_seconds(self.since()).map_or(0, |since| since - self.now)
    }

    /// The first scheduled time after the last good backup, and after a restore of the cluster.
    fn due(&self) -> Option<i64> {
        let mut since: jiff::Timestamp = self.since().parse().ok()?;
        let resumed = annotation(self.schedule, BACKUP_RESUMED).and_then(|at| at.parse().ok());
        if let Some(resumed) = resumed.filter(|at: &jiff::Timestamp| at.as_second() <= self.now) {
            since = since.max(resumed);
        }
        let cron = Cron::parse_with_default_zone(
            text(self.schedule, "/spec/schedule"),
            self.schedule.field(["spec", "timeZone"]).as_str(),
            &local_time_zone::host_time_zone(),
        );
        let cron = cron.ok()?.despite_daylight_saving();
        Some(cron.next(since)?.as_second())
    }

    fn is_overdue(&self) -> bool {
        let late = if self.is_running {
            LATE_SECONDS_RUNNING
        } else if self.is_queued {
            LATE_SECONDS_QUEUED
        } else {
            LATE_SECONDS
        };
        if self.seconds_ahead() > late {
            return true;
        }

        // A schedule that cannot be read, or has no next time, makes no backup either.
        self.due().map_or(!self.is_suspended, |due| {
            self.now.saturating_sub(due) > late
        })
    }

    fn last_backup(&self) -> String {
        match self.last_success() {
            Some(time) if self.seconds_ahead() > SKEW_SECONDS => format!(
                "The last good backup is dated in the future, {time}, so its age is unknown."
            ),
            Some(time) => format!(
                "The last good backup was made {}.",
                backup_age(time, self.now)
            ),
            None => "This schedule has made no backup yet.".to_owned(),
        }
    }

    /// A command about the claim.
    fn command(&self, rest: &str) -> String {
        command(rest, claim_namespace_of(self.schedule))
    }

    fn cron_job_command(&self, rest: &str) -> String {
        command(rest, text(self.schedule, "/metadata/namespace"))
    }

    /// A command that changes the repository: the cluster's, or the claim's own.
    fn repository_command(&self, options: &str) -> String {
        if is_the_clusters(self.schedule) {
            return format!("coracle backup {options}");
        }
        self.command(&format!("volume backup {} {options}", self.claim))
    }

    fn claim_name(&self) -> ObjectName {
        ObjectName::new(
            "PersistentVolumeClaim",
            claim_namespace_of(self.schedule),
            self.claim,
        )
    }

    fn problem(&self, code: Code, severity: Severity, cause: Cause) -> Problem {
        Problem {
            backup_of: vec![self.claim_name()],
            ..Problem::new(code, severity, name_of("CronJob", self.schedule), cause)
        }
    }

    fn waiting(&self, wait: Wait) -> Problem {
        let claim = self.claim;
        let why = match wait {
            Wait::NoVolume => "the claim is gone, or no ready node has its data",
            Wait::NewVolume => "its volume is not the one of the earlier backups",
            Wait::EmptyVolume => "its volume has no files any more",
            Wait::Forked => "they have forked, and the newest comes from another volume or cluster",
            Wait::Unconfirmed => "this cluster is a rehearsal",
            Wait::Inherited => "another cluster may still write to their repository",
            Wait::OldNode => "its node runs an earlier release",
        };
        let cause = Cause::new(format!("the backups of claim {} wait: {why}", self.title))
            .said(&self.last_backup());
        let restore = format!("volume restore {claim} --replace");
        let accept = self.command(&format!("volume backup {claim} --accept-volume"));

        let cause = match wait {
            Wait::NoVolume if is_the_clusters(self.schedule) => cause
                .mend("if the data is lost, restore it")
                .command(self.command(&restore))
                .mend("if the claim needs no backups, leave it out")
                .command(self.command(&format!("annotate pvc {claim} coracle.dev/backup=false"))),
            Wait::NoVolume => cause
                .mend("if the data is lost, restore it")
                .command(self.command(&restore))
                .mend("if the claim is no longer needed, delete its schedule, and the repository's password with it")
                .command(self.command(&format!("delete cronjob {}", self.name))),
            Wait::NewVolume | Wait::EmptyVolume => cause
                .mend("if the data is lost, restore it")
                .command(self.command(&restore))
                .mend("if the volume is right as it is, go on with it; the earlier backups are kept")
                .command(accept),
            Wait::Forked => cause
                .mend("see which volume and cluster each backup comes from")
                .command(self.command(&format!("volume backups {claim}")))
                .mend("only if the other side has the right data, restore its backup")
                .command(self.command(&format!("{restore} --snapshot ID")))
                .mend("stop the other cluster's backups, if there is one, and go on here; its backups are kept")
                .command(accept),
            Wait::Unconfirmed => cause
                .mend("in a rehearsal, do nothing")
                .mend("only if this cluster replaces the original, confirm it; the original's servers then give up their stores")
                .command(CONFIRM_COMMAND),
            Wait::Inherited => cause
                .mend("if no other cluster backs this claim up any more, take the repository over")
                .command(accept),
            Wait::OldNode => cause.mend("upgrade all nodes with `coracle upgrade`"),
        };
        // A volume is also away during a reboot or a restore, and a rehearsal is meant to wait.
        let may_pass = matches!(wait, Wait::NoVolume | Wait::Unconfirmed | Wait::OldNode)
            && (self.is_suspended || !self.is_overdue());
        let severity = if may_pass {
            Severity::Watch
        } else {
            Severity::Act
        };
        self.problem(Code::BackupWaits, severity, cause)
    }

    fn overdue(&self) -> Problem {
        let (claim, name) = (self.claim, self.name);
        let cause = Cause::new(format!("the backup of claim {} is overdue", self.title))
            .said(&self.last_backup());

        if self.is_suspended {
            let resume = format!("patch cronjob {name} -p '{{\"spec\":{{\"suspend\":false}}}}'");
            let cause = cause
                .because("its schedule is suspended")
                .mend("resume it")
                .command(self.cron_job_command(&resume));
            return self.problem(Code::BackupOverdue, Severity::Watch, cause);
        }

        let cause = cause
            .mend("make one now, which shows what fails")
            .command(self.command(&format!("volume backup {claim}")));
        self.problem(Code::BackupOverdue, Severity::Act, cause)
    }

    fn incomplete(&self, mounts: &str) -> Problem {
        let claim = self.claim;
        let cause = Cause::new(format!("the backups of claim {} lack {mounts}", self.title))
            .because("the project can write there, but that data is outside its claim")
            .mend("list each path in `x-coracle.host_paths` to leave it out, or in `claim_paths` and import its data; deploy the project again, and make a backup")
            .command(self.command(&format!("volume backup {claim}")));
        self.problem(Code::BackupIncomplete, Severity::Act, cause)
    }

    fn on_same_disk(&self, directory: &str) -> Problem {
        let claim = &self.title;
        let cause = Cause::new(format!(
            "the backups of claim {claim} would be lost with its disk"
        ))
        .because(format!(
            "{directory} is on the same disk as the claim's data, or in RAM"
        ))
        .mend("choose a place on another disk, which must be mounted")
        .command(self.repository_command("--repository PLACE"))
        .mend("or accept it, if you copy the repository elsewhere yourself")
        .command(self.repository_command("--same-disk"));
        self.problem(Code::BackupOnSameDisk, Severity::Act, cause)
    }

    fn damaged(&self, job: &str) -> Problem {
        let claim = &self.title;
        let cause = Cause::new(format!("the backups of claim {claim} are damaged"))
            .because(format!("job {job} has read them back and found errors"))
            .mend("check the disk that has them, and set the schedule again with another place")
            .command(self.repository_command("--repository PLACE --password-file FILE"))
            .mend("or, if they may be sound, read all of them back, and then set the earlier amount again")
            .command(self.repository_command("--read-back 100%"));
        self.problem(Code::BackupDamaged, Severity::Act, cause)
    }

    fn ignores(&self, annotations: &str) -> Problem {
        let cause = Cause::new(format!("the backups of claim {} ignore {annotations}", self.title))
            .because("the value on the claim or its namespace cannot be read, so the cluster's setting applies")
            .mend("set coracle.dev/backup to \"true\" or \"false\", and coracle.dev/backup-schedule to a cron schedule such as \"0 4 * * *\"");
        self.problem(Code::BackupSettingIgnored, Severity::Act, cause)
    }
}

fn command(rest: &str, namespace: &str) -> String {
    match namespace {
        "default" => format!("coracle {rest}"),
        namespace => format!("coracle {rest} -n {namespace}"),
    }
}

fn annotation<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object.field(["metadata", "annotations", name]).as_str()
}

fn has_ended(job: &Value) -> bool {
    let ends = ["Complete", "Failed"].map(|end| text(condition(job, end), "/status"));
    ends.contains(&"True")
}

fn owns(schedule: &Value, job: &Value) -> bool {
    text(job, "/metadata/ownerReferences/0/uid") == text(schedule, "/metadata/uid")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_failed_backup_names_its_claim_and_the_command() {
        let schedule = json!({"metadata": {"name": "backup-c", "namespace": "n", "annotations": {BACKUP_OF: "c"}}});
        let explained = |job: &Value| {
            let object = name_of("CronJob", job);
            let failed = Problem::new(
                Code::JobFailed,
                Severity::Act,
                object,
                Cause::new("it has failed"),
            );
            json!(explain_failed_job(
                failed,
                std::slice::from_ref(&schedule),
                &Unstarted::new(),
                0
            ))
            .to_string()
        };
        assert!(explained(&schedule).contains("coracle volume backup c -n n"));
        assert!(!explained(&json!({"metadata": {"name": "other"}})).contains("volume backup"));
    }

    #[test]
    fn a_schedule_must_succeed_again_in_time() {
        let running = [json!({"metadata": {"ownerReferences": [{"uid": "1"}]}})];
        #[rustfmt::skip]
    let table = [
        // The hour of the second day is 24. A backup is due at 27.
        (27, "", "", ""),
        (3, "", "", ""),
        (-9000, "", "", "BackupOverdue Act"),
        (29, "", "", "BackupOverdue Act"),
        (5, "", "never", "BackupOverdue Act"),
        (29, "", "queued", ""),
        (34, "", "queued", "BackupOverdue Act"),
        (5, "", BACKUP_IGNORES, "BackupSettingIgnored Act"),
        (29, "", "running", ""),
        (52, "", "running", "BackupOverdue Act"),
        (29, "", "suspended", "BackupOverdue Watch"),
        (5, "no-volume", "", "BackupWaits Watch"),
        (29, "no-volume", "", "BackupWaits Act"),
        (5, "new-volume", "", "BackupWaits Act"),
        (5, "empty-volume", "", "BackupWaits Act"),
        (5, "forked", "", "BackupWaits Act"),
        (5, "unconfirmed", "", "BackupWaits Watch"),
        (29, "unconfirmed", "", "BackupWaits Act"),
        (5, "", "damaged", "BackupDamaged Act"),
        (5, "", BACKUP_LACKS, "BackupIncomplete Act"),
        (29, "", BACKUP_ON_SAME_DISK, "BackupOnSameDisk Act"),
    ];
        for (hour, wait, state, expected) in table {
            let times = if state == "never" {
                "0 3 31 2 *"
            } else {
                "0 3 * * *"
            };
            let damaged = (state == "damaged").then_some("job");
            let schedule = json!({
                "metadata": {"uid": "1", "annotations": {BACKUP_OF: "c", BACKUP_WAITS: wait, BACKUP_DAMAGED: damaged, state: "/srv"}},
                "spec": {"schedule": times, "timeZone": "UTC", "suspend": state == "suspended"},
                "status": {"lastSuccessfulTime": "1970-01-01T03:05:00Z"},
            });
            let jobs: &[Value] = if state == "running" { &running } else { &[] };
            let found: Vec<String> =
                backup_problems(&schedule, jobs, state == "queued", hour * 3600)
                    .iter()
                    .map(|problem| format!("{} {:?}", problem.code, problem.severity))
                    .collect();
            assert_eq!(found.concat(), expected, "{hour} {wait} {state}");
        }
    }

    #[test]
    fn the_clusters_schedules_name_their_claims_and_fail_as_one() {
        let schedules: Vec<Value> = (0..100).map(|number| json!({
        "metadata": {"name": format!("cluster-backup-{number}"), "namespace": "kube-system", "creationTimestamp": "1970-01-01T00:00:00Z",
            "annotations": {BACKUP_OF: format!("c{number}"), coracle_object::storage::CLAIM_NAMESPACE: "home"}},
        "spec": {"schedule": "0 3 * * *"},
    })).collect();
        let overdue = |schedule| backup_problems(schedule, &[], false, 200_000);

        let merged = merge_alike(schedules.iter().flat_map(overdue).collect(), &schedules);
        assert_eq!(merged.len(), 1);
        assert_eq!(merged[0].backup_of.len(), 100);
        let text = json!(merged).to_string();
        for part in [
            "claim home/c0",
            "coracle volume backup c0 -n home",
            "100 claims",
            "and 90 more",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
