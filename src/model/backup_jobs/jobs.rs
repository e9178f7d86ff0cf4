//! The Jobs that run restic. Each claim has a repository of its own, so no backup waits for another one's lock.

use crate::migration::{FORMER_EXIT_CODES, UNMARKED_SCRIPTS};
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_object::storage::INSPECTS_VOLUME;
use coracle_records::claim_backup::{
    EXIT_NO_SPACE, FINAL_EXIT_CODES, PAUSE_SECONDS, PAUSING_CONTAINER, schedule_name,
};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::{Value, json};

const COMMON: &str = include_str!("scripts/common.sh");
const REPOSITORY: &str = include_str!("scripts/repository.sh");
const DRAFT: [&str; 3] = [REPOSITORY, "open_and_list", r#"run_step draft "$@""#];
const SAVE: [&str; 1] = [r#"run_step save "$@""#];
const PRUNE: [&str; 1] = [r#"run_step prune "$@""#];
const INSPECT: [&str; 3] = [REPOSITORY, "open_repository", "run_step inspect"];
const COMPARE_DISKS: [&str; 2] = [
    r#"[ "${UNMOUNTED+set}" ] || fail 1 "Upgrade node $NODE first: its release cannot tell which disk has $DIRECTORY.""#,
    "run_step compare-disks",
];
const CREATE: [&str; 3] = [REPOSITORY, "MAY_CREATE=yes", "open_repository"];
const LIST: [&str; 2] = [REPOSITORY, include_str!("scripts/list.sh")];
/// restic's exit code 10 means that there is no repository. A missing bucket counts as that only here, where it may be created.
const PROBE: [&str; 4] = [
    "NO_BUCKET_CODE=10",
    "trap '[ $? != 10 ] || { echo missing; exit 0; }' EXIT",
    REPOSITORY,
    include_str!("scripts/list.sh"),
];
const RESTORE: [&str; 2] = [REPOSITORY, include_str!("scripts/restore.sh")];
/// A backup's containers: where each is in the Job's `spec`, and its script.
const STEPS: [(&str, &[&str]); 3] = [
    ("/template/spec/initContainers/0", &DRAFT),
    ("/template/spec/initContainers/1", &SAVE),
    ("/template/spec/containers/0", &PRUNE),
];

const FIRST_LINE: &str = "# Coracle keeps this script up to date. To edit it, remove this line.\n";

/// The variable that lets a backup create its repository.
pub const MAY_CREATE: &str = "MAY_CREATE";
const REPOSITORY_VOLUME: &str = "repository";

/// A scheduled backup that hangs fails before the next day's.
const DEADLINE_SECONDS: u32 = 23 * 3600;

/// What a pod needs to open the repository of one claim, besides a Secret with restic's variables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repository {
    pub image: String,
    /// The node's directory, unless the repository is on a server.
    pub directory: Option<String>,
}

impl Repository {
    /// The repository that a backup's Job uses.
    pub fn of_job(job_spec: &Value) -> Repository {
        let pod = job_spec.field(["template", "spec"]);
        let mut volumes = list(pod, "/volumes").iter();
        let directory = volumes.find(|volume| text(volume, "/name") == REPOSITORY_VOLUME);

        Repository {
            image: text(pod, "/containers/0/image").to_owned(),
            directory: directory.map(|volume| text(volume, "/hostPath/path").to_owned()),
        }
    }

    /// The `spec` of a claim's scheduled Jobs. `keep`: restic's `--keep-*` options.
    pub fn backup_job(&self, claim: &str, keep: &[String], pause_seconds: u64) -> Value {
        let secret = schedule_name(claim);
        let containers = vec![
            self.container("draft", &DRAFT, &[], &secret),
            self.container("save", &SAVE, &[], &secret),
            self.container("prune", &PRUNE, keep, &secret),
        ];

        let mut spec = self.job(containers, Some(claim_volume("data", claim, true)));
        spec.set("backoffLimit", 2);
        spec.set("activeDeadlineSeconds", DEADLINE_SECONDS);
        spec.set("podFailurePolicy", failure_policy(&FINAL_EXIT_CODES));
        spec.set(
            ["template", "metadata", "annotations"],
            json!({PAUSING_CONTAINER: "save", PAUSE_SECONDS: pause_seconds.to_string()}),
        );
        tolerate_cordon(spec)
    }

    /// The `spec` of a Job that fills a claim. `snapshot`: a backup's ID.
    pub fn restore_job(&self, secret: &str, snapshot: &str, claim: &str) -> Value {
        let container = self.container("restore", &RESTORE, &[snapshot.to_owned()], secret);
        let mut spec = self.job(vec![container], Some(claim_volume("data", claim, false)));
        spec.set("podFailurePolicy", failure_policy(&[EXIT_NO_SPACE]));
        spec
    }

    /// The `spec` of a Job that opens the repository, and creates it if it is missing.
    pub fn create_job(&self, secret: &str) -> Value {
        tolerate_cordon(self.job(vec![self.container("open", &CREATE, &[], secret)], None))
    }

    /// The `spec` of a Job that prints restic's list of snapshots, as one line of JSON.
    pub fn list_job(&self, secret: &str) -> Value {
        self.reading_job(self.container("list", &LIST, &[], secret), None)
    }

    /// Like [`Self::list_job`], but it prints the line `missing` if there is no repository.
    pub fn probe_job(&self, secret: &str) -> Value {
        self.reading_job(self.container("list", &PROBE, &[], secret), None)
    }

    /// The `spec` of a Job that prints where the directory is: `unmounted POINT`, `in-memory`, `same-disk` as the claim's data, or `other-disk`.
    pub fn disk_job(&self, secret: &str, claim: &PersistentVolumeClaim) -> Value {
        let name = claim.metadata.name.as_deref().unwrap_or_default();
        let container = self.container("compare", &COMPARE_DISKS, &[], secret);
        let mut spec = self.reading_job(container, Some(claim_volume("data", name, true)));
        super::binds::mount(&mut spec, claim);
        spec
    }

    /// Makes a stored Job use this repository, and keeps what a person has added to it.
    pub fn apply(&self, job_spec: &mut Value) {
        let old = Repository::of_job(job_spec);
        let with = |items: &[Value], added: Option<Value>| -> Vec<Value> {
            let others = items
                .iter()
                .filter(|item| text(item, "/name") != REPOSITORY_VOLUME);
            others.cloned().chain(added).collect()
        };
        let has_moved = old.directory != self.directory;

        for (step, _) in STEPS {
            let Some(container) = job_spec.pointer_mut(step) else {
                continue;
            };
            if old.image != self.image {
                container.set("image", self.image.as_str());
            }
            if has_moved {
                let mount = self.volume().as_ref().map(volume_mount);
                let mounts = with(list(container, "/volumeMounts"), mount);
                container.set("volumeMounts", mounts);
            }
        }
        if has_moved {
            let volumes = with(list(job_spec, "/template/spec/volumes"), self.volume());
            job_spec.set(["template", "spec", "volumes"], volumes);
            remove_variable(job_spec, "DIRECTORY");
            self.name_place(job_spec);
        }
    }

    /// It must exist: otherwise a disk that is not mounted would fill the card.
    fn volume(&self) -> Option<Value> {
        let path = self.directory.as_ref()?;
        Some(json!({"name": REPOSITORY_VOLUME, "hostPath": {"path": path, "type": "Directory"}}))
    }

    fn reading_job(&self, container: Value, claim: Option<Value>) -> Value {
        let mut spec = self.job(vec![container], claim);
        spec.set(["template", "metadata", "annotations", INSPECTS_VOLUME], "");
        tolerate_cordon(spec)
    }

    fn container(&self, name: &str, parts: &[&str], arguments: &[String], secret: &str) -> Value {
        let mut container = container(name, &self.image, &script(parts), arguments);
        container.set("envFrom", json!([{"secretRef": {"name": secret}}]));

        // The last two save memory, for a little more time.
        for (name, value) in [
            ("RESTIC_CACHE_DIR", "/cache"),
            ("TMPDIR", "/cache"),
            ("GOGC", "20"),
            ("GOMAXPROCS", "2"),
        ] {
            put_container_variable(&mut container, &json!({"name": name, "value": value}));
        }
        container
    }

    fn job(&self, containers: Vec<Value>, claim: Option<Value>) -> Value {
        let mut volumes = vec![json!({"name": "cache", "emptyDir": {}})];
        volumes.extend(self.volume());
        volumes.extend(claim);
        let mut spec = job_spec(containers, &volumes);
        self.name_place(&mut spec);
        spec
    }

    /// Lets the scripts' errors name the node and its directory.
    fn name_place(&self, job_spec: &mut Value) {
        let field = json!({"apiVersion": "v1", "fieldPath": "spec.nodeName"});
        put_variable(
            job_spec,
            &json!({"name": "NODE", "valueFrom": {"fieldRef": field}}),
        );
        if let Some(directory) = &self.directory {
            set_variable(job_spec, "DIRECTORY", directory);
        }
    }
}

/// From the `spec` of a claim's backup, that of a Job that compares the claim with its backups. It runs no hooks and pauses nothing.
pub fn inspection_job(backup: &Value) -> Value {
    let mut pod = backup.field(["template", "spec"]).clone();
    let mut container = list(&pod, "/initContainers")
        .first()
        .cloned()
        .unwrap_or_default();
    container.set("name", "inspect");
    container.set("command", json!(["sh", "-ec", script(&INSPECT), "inspect"]));
    pod.set("initContainers", Value::Null);
    pod.set("containers", json!([container]));

    json!({"backoffLimit": 0, "template": {"metadata": {"annotations": {INSPECTS_VOLUME: ""}}, "spec": pod}})
}

/// The pod has to run where the claim is in use, also on a cordoned node.
fn tolerate_cordon(mut spec: Value) -> Value {
    spec.set(
        ["template", "spec", "tolerations"],
        json!([{"operator": "Exists", "effect": "NoSchedule"}]),
    );
    spec
}

fn failure_policy(codes: &[i32]) -> Value {
    json!({"rules": [{"action": "FailJob", "onExitCodes": {"operator": "In", "values": codes}}]})
}

/// Comments are left out, because each Job and pod stores the text.
fn script(parts: &[&str]) -> String {
    let lines = [COMMON].iter().chain(parts).flat_map(|part| part.lines());
    let code = lines.filter(|line| !line.is_empty() && !line.trim_start().starts_with('#'));
    code.fold(FIRST_LINE.to_owned(), |script, line| script + line + "\n")
}

/// Gives the `spec` of a backup's Job this release's scripts, unless a person has edited one of them.
pub(super) fn update_scripts(job_spec: &mut Value) {
    let policy = job_spec.field("podFailurePolicy");
    let is_former = FORMER_EXIT_CODES
        .iter()
        .any(|codes| *policy == failure_policy(codes));
    if policy.is_null() || is_former {
        job_spec.set("podFailurePolicy", failure_policy(&FINAL_EXIT_CODES));
    }

    let is_ours = STEPS.iter().all(|(step, _)| {
        let script = text(job_spec, &format!("{step}/command/2"));
        script.starts_with(FIRST_LINE) || UNMARKED_SCRIPTS.contains(&script)
    });
    if !is_ours {
        return;
    }

    for (step, parts) in STEPS {
        if let Some(stored) = job_spec.pointer_mut(&format!("{step}/command/2")) {
            *stored = script(parts).into();
        }
    }
    Repository::of_job(job_spec).name_place(job_spec);
}

/// Sets a variable in all containers of a Job.
pub fn set_variable(job_spec: &mut Value, name: &str, value: &str) {
    put_variable(job_spec, &json!({"name": name, "value": value}));
}

/// Makes all containers of a backup take restic's variables from this Secret.
pub fn use_secret(job_spec: &mut Value, secret: &str) {
    for (step, _) in STEPS {
        if let Some(container) = job_spec.pointer_mut(step) {
            container.set("envFrom", json!([{"secretRef": {"name": secret}}]));
        }
    }
}

/// The same for a user's text, in which the kubelet would otherwise replace `$(NAME)` with a credential.
pub fn set_text(job_spec: &mut Value, name: &str, text: &str) {
    set_variable(job_spec, name, &text.replace('$', "$$"));
}

pub fn remove_variable(job_spec: &mut Value, name: &str) {
    for (step, _) in STEPS {
        if let Some(Value::Array(variables)) = job_spec.pointer_mut(&format!("{step}/env")) {
            variables.retain(|variable| text(variable, "/name") != name);
        }
    }
}

/// Returns the value that [`set_variable`] has set.
pub fn variable<'a>(job_spec: &'a Value, name: &str) -> Option<&'a str> {
    let mut variables = list(job_spec, "/template/spec/containers/0/env").iter();
    let found = variables.find(|variable| text(variable, "/name") == name)?;
    found.field("value").as_str()
}

fn put_variable(job_spec: &mut Value, variable: &Value) {
    for (step, _) in STEPS {
        if let Some(container) = job_spec.pointer_mut(step) {
            put_container_variable(container, variable);
        }
    }
}

fn put_container_variable(container: &mut Value, variable: &Value) {
    let mut variables = list(container, "/env").to_vec();
    let name = text(variable, "/name");

    match variables.iter_mut().find(|old| text(old, "/name") == name) {
        Some(old) => old.clone_from(variable),
        None => variables.push(variable.clone()),
    }
    container.set("env", variables);
}

/// The script gets the arguments as `$@`, so they stay text.
pub fn container(name: &str, image: &str, script: &str, arguments: &[String]) -> Value {
    let arguments: Vec<String> = arguments
        .iter()
        .map(|argument| argument.replace('$', "$$"))
        .collect();
    json!({"name": name, "image": image, "command": ["sh", "-ec", script, name], "args": arguments, "terminationMessagePolicy": "FallbackToLogsOnError"})
}

pub fn claim_volume(name: &str, claim: &str, is_read_only: bool) -> Value {
    json!({"name": name, "persistentVolumeClaim": {"claimName": claim, "readOnly": is_read_only}})
}

fn volume_mount(volume: &Value) -> Value {
    let name = text(volume, "/name");
    json!({"name": name, "mountPath": format!("/{name}")})
}

/// The `spec` of a Job that runs the containers one after the other, once. Each has every volume at `/NAME`.
pub fn job_spec(mut containers: Vec<Value>, volumes: &[Value]) -> Value {
    let mounts: Vec<Value> = volumes.iter().map(volume_mount).collect();
    for container in &mut containers {
        container.set("volumeMounts", mounts.clone());
    }

    let last = containers.pop();
    json!({"backoffLimit": 0, "template": {"spec": {
        "restartPolicy": "Never", "automountServiceAccountToken": false, "enableServiceLinks": false, "terminationGracePeriodSeconds": 5,
        "initContainers": containers, "containers": [last], "volumes": volumes,
    }}})
}
