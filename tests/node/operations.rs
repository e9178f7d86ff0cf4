//! Who may order an operation, and how one is cancelled, replaced and reported. `tests/cluster` kills its leader.

use crate::busybox::IMAGE;
use crate::common::background::Background;
use crate::common::{CommandResult, coracle, eventually, seen, wait_for_output};
use crate::{namespace, shared};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;

tests![
    an_operation_needs_the_rights_of_its_steps_until_its_end,
    ctrl_c_saves_the_data_and_the_last_word_counts,
    a_stop_holds_against_an_autoscaler,
    of_two_accepted_orders_only_one_begins,
    a_deletion_yields_only_to_those_who_may_and_spares_data_in_use,
];

fn call(line: &str) -> CommandResult {
    shared().coracle(&line.split(' ').collect::<Vec<_>>())
}

fn start(line: &str) -> Background {
    let mut command = coracle();
    command.env("KUBECONFIG", shared().kubeconfig());
    Background::start(command.args(line.split(' ')))
}

/// `web` depends on `db`, and does not end while it is held.
struct Project {
    name: &'static str,
    directory: TempDir,
}

impl Project {
    fn up(name: &'static str) -> Project {
        let script =
            "trap 'while [ -e /s/hold ]; do sleep 0.1; done; exit' TERM; sleep 9999 & wait";
        let directory = tempfile::tempdir().expect("temporary directory");
        let file = json!({"name": name, "volumes": {"data": {}}, "services": {
            "db": {"image": IMAGE, "command": "sleep 9999", "init": true, "restart": "always", "volumes": ["data:/data"]},
            "web": {
                "image": IMAGE, "command": ["sh", "-c", script], "restart": "always", "stop_grace_period": "5m",
                "volumes": [format!("{}:/s", directory.path().display())], "depends_on": ["db"],
            },
        }});
        fs::write(directory.path().join("compose.yaml"), file.to_string()).expect("Compose file");

        let project = Project { name, directory };
        call(&project.line("up --wait")).must();
        project
    }

    fn line(&self, rest: &str) -> String {
        format!(
            "compose -f {}/compose.yaml {rest}",
            self.directory.path().display()
        )
    }

    /// Returns the command and its operation's ID when `web` has been told to stop.
    fn begin(&self, rest: &str) -> (Background, String) {
        fs::write(self.directory.path().join("hold"), "").expect("hold");
        let command = start(&self.line(rest));
        wait_for_output(|| call(&self.line("ps -a")), &["Stopping"]);
        let id = self.operations()[0]["id"].as_str().expect("ID").to_owned();
        (command, id)
    }

    fn release(&self) {
        fs::remove_file(self.directory.path().join("hold")).expect("hold");
    }

    fn operations(&self) -> Vec<Value> {
        let listed = call("operation ls -o json").must().stdout;
        let mut all: Vec<Value> = serde_json::from_str(&listed).expect("JSON");
        all.retain(|operation| operation["subject"]["name"] == self.name);
        all
    }

    fn replicas(&self) -> String {
        shared().value(self.name, "deployments", "{.items[*].spec.replicas}")
    }
}

fn an_operation_needs_the_rights_of_its_steps_until_its_end() {
    let project = Project::up("operation-rights");
    let grant = |user: &str, role: &str| {
        call(&format!(
            "-n operation-rights create rolebinding {user} --clusterrole {role} --user {user}"
        ))
        .must();
    };
    grant("viewer", "view");
    grant("editor", "edit");
    call("-n operation-rights rollout restart deployment/db").must();
    call("-n operation-rights rollout status deployment/db").must();

    for verb in [
        "stop", "start", "restart", "kill", "down", "down -v", "rm -sf",
    ] {
        call(&project.line(&format!("{verb} --as viewer")))
            .must_fail_with("a step of this operation");
    }
    call("app undo operation-rights db --as viewer").must_fail_with("cannot patch deployments");
    call("app update operation-rights --as editor").must_fail_with("a step of this operation");
    call("app stop operation-rights --as stranger").must_fail_with("forbidden");
    call("-n kube-system create secret generic coracle-operation-1")
        .must_fail_with("only a server records");
    assert!(project.operations().is_empty());

    let (command, id) = project.begin("stop --as editor");
    drop(command);
    call(&format!("operation cancel {id} --as viewer")).must_fail_with("there is no operation");
    call("-n operation-rights delete rolebinding editor").must();
    wait_for_output(|| call("status"), &["stop of operation-rights has failed"]);
    project.release();
    call(&format!("operation follow {id}")).must_fail_with("\"editor\" cannot");
    assert!(!call("status").stdout.contains("stop of operation-rights"));
    assert!(eventually(|| seen(project.replicas()) == "1 0"));
    call(&project.line("down -v")).must();
}

fn ctrl_c_saves_the_data_and_the_last_word_counts() {
    let project = Project::up("operation-slips");
    call(&project.line("exec db touch /data/rows")).must();

    let (mut command, _) = project.begin("down -v");
    kill(Pid::from_raw(command.0.id().cast_signed()), Signal::SIGINT).expect("signal");
    assert_eq!(command.0.wait().expect("end").code(), Some(130));
    project.release();
    assert!(project.operations().is_empty());
    call(&project.line("up --wait")).must();
    call(&project.line("exec db ls /data/rows")).must();

    // Both find `web` on its way down, and must not take that for its start.
    for later in ["start", "up -d"] {
        let (mut stop, _) = project.begin("stop");
        let mut command = start(&project.line(later));
        assert!(!stop.0.wait().expect("end").success());
        project.release();
        assert!(command.0.wait().expect("end").success(), "{later}");
        assert_eq!(project.replicas(), "1 1", "{later}");
    }

    // A hang-up is no cancellation.
    let (command, id) = project.begin("down -v");
    kill(Pid::from_raw(command.0.id().cast_signed()), Signal::SIGHUP).expect("signal");
    project.release();
    call(&format!("operation follow {id}")).must_say("Deleted claim operation-slips/data.");
}

fn a_stop_holds_against_an_autoscaler() {
    let node = namespace("operation-autoscaler");
    let at = "-n operation-autoscaler";
    call(&format!(
        "{at} create deployment web --image coracle.local/hello"
    ))
    .must();
    call(&format!("{at} set env deployment/web A=1")).must();
    call(&format!("{at} rollout status deployment/web")).must();
    call(&format!("{at} autoscale deployment web --min 2 --max 3")).must();
    node.wait_for(
        "operation-autoscaler",
        "deployment/web",
        "{.status.readyReplicas}",
        "2",
    );

    call("app stop operation-autoscaler --dry-run").must_say("keep their volumes: web.");
    assert_eq!(
        node.value("operation-autoscaler", "deployment/web", "{.spec.replicas}"),
        "2"
    );
    call("app stop operation-autoscaler").must();
    assert_eq!(call(&format!("{at} get pods -o name")).must().stdout, "");
    wait_for_output(
        || call(&format!("{at} describe hpa web")),
        &["ScalingDisabled"],
    );
    assert_eq!(
        node.value("operation-autoscaler", "deployment/web", "{.spec.replicas}"),
        "0"
    );

    call("app undo operation-autoscaler web").must();
    call("app start operation-autoscaler").must();
    assert_eq!(
        node.value(
            "operation-autoscaler",
            "deployment/web",
            "{.status.readyReplicas}"
        ),
        "2"
    );
    call("app restart operation-autoscaler nobody").must_fail_with("has no workload nobody");
}

fn a_deletion_yields_only_to_those_who_may_and_spares_data_in_use() {
    let project = Project::up("operation-late");
    for line in [
        "create deployment other --image coracle.local/hello",
        "create role other --verb patch --resource deployments --resource-name other",
        "create rolebinding other --role other --user ann",
        "create rolebinding view --clusterrole view --user ann",
    ] {
        call(&format!("-n operation-late {line}")).must();
    }
    call(&project.line("exec db touch /data/rows")).must();

    // An order without steps is not one for all workloads.
    let (mut stop, _) = project.begin("stop web");
    call("app start operation-late other").must();
    project.release();
    assert!(stop.0.wait().expect("end").success());
    call(&project.line("start")).must();

    let (command, id) = project.begin("down -v");
    drop(command);
    call("app restart operation-late other --as ann").must_fail_with("another user's removal");
    shared().apply(
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "reader", "namespace": project.name}, "spec": {
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}],
            "containers": [{"name": "c", "image": "coracle.local/hello", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
        }})
        .to_string(),
    );
    project.release();
    call(&format!("operation follow {id}")).must_fail_with("so its data stays");

    call(&project.line("up --wait")).must();
    call(&project.line("exec db ls /data/rows")).must();
    call("delete namespace operation-late --wait=false").must();
}

/// The records are those of two servers that have accepted their orders at the same moment.
fn of_two_accepted_orders_only_one_begins() {
    let subject = json!({"kind": "Namespace", "namespace": "", "name": "simultaneous"});
    let now = jiff::Timestamp::now();
    let steps = json!({"application": {"namespace": "default", "project": "", "run": "", "time": now, "steps": []}});
    for (id, state, task) in [
        ("first", "running", Value::Null),
        ("second", "waiting", steps),
    ] {
        let header = json!({"title": format!("{id} order"), "subject": subject, "scope": [], "isExclusive": true, "deletesData": false, "rights": []});
        let user = json!({"name": "ann", "groups": ["system:masters"], "uid": "", "extra": {}});
        let request = json!({"header": header, "user": user, "ordered": now.as_second(), "generation": "", "replaces": []});
        let record = json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": {"name": format!("coracle-operation-{id}"), "namespace": "kube-system", "labels": {"coracle.dev/operation": ""}},
            "stringData": {"request": request.to_string(), "task": task.to_string(), "status": json!({"state": state}).to_string()},
        });
        let create = [
            "create",
            "-f-",
            "--as=system:coracle:operations",
            "--as-group=system:masters",
        ];
        shared().kubectl_input(&create, &record.to_string()).must();
    }

    call("operation follow second").must_fail_with("the first order has begun first");
    call("delete -n kube-system secret coracle-operation-first").must();
}
