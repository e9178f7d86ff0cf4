//! The Jobs that look at a project's direct binds on their node, and move them there from the restored claim.
//!
//! Their pods have the board's directories, so they run in `kube-system`, where the project's users cannot enter them.

use crate::objects::{JOB, NODE, Objects};
use crate::projects::terms_for;
use crate::repository::system_job;
use anyhow::{Context, bail, ensure};
use coracle_object::conditions::has_condition;
use coracle_records::claim_backup::object_name;
use coracle_records::claim_helper::binds::{INSPECT, PLACE, REPLACE, Target};
use coracle_records::claim_helper::{BUILT_IN_IMAGE, HELPER_VERB};
use coracle_records::compose;
use coracle_records::compose_binds::{DirectBind, DirectBinds};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Where a Job has the claim, and the board's directories.
const CLAIM_PATH: &str = "/data";
const HOST_PATH: &str = "/host";
/// A new leader can still read the result.
const KEPT_SECONDS: u32 = 600;

pub struct Survey {
    /// Its sources have no links, so that the data reaches the disk that a link leads to.
    pub resolved: DirectBinds,
    /// The writable binds whose present files a restore would replace.
    pub with_files: Vec<String>,
}

/// Fails if a bind cannot be replaced.
pub async fn survey(
    objects: Objects<'_>,
    mut record: DirectBinds,
) -> Result<Survey, anyhow::Error> {
    let node = objects.get(NODE, &record.node).await?;
    ensure!(
        has_condition(&node, "Ready"),
        "node {} has the project's direct binds, and is not ready. If that board is lost, remove it with `coracle node remove`",
        record.node
    );

    // A service can turn a path inside its bind into a link to anywhere. The outer bind brings that path back.
    let writable: Vec<DirectBind> = (record.binds.iter().filter(|bind| !bind.is_read_only))
        .cloned()
        .collect();
    record
        .binds
        .retain(|bind| !writable.iter().any(|outer| is_inside(bind, outer)));

    let jobs = objects.system();
    let name = object_name("inspect-binds", objects.namespace);
    let job = json!({"metadata": {"name": name}, "spec": inspection_spec(&record)});
    jobs.delete(JOB, &name).await?;
    let output = jobs.finish(&jobs.create(JOB, &job).await?).await;
    jobs.discard(JOB, &name).await?;
    let targets: Vec<Target> = last_line(&name, &output?)?;
    ensure!(
        targets.len() == record.binds.len(),
        "job {name} has left out a bind"
    );

    let mut with_files = Vec::new();
    for (bind, target) in record.binds.iter_mut().zip(targets) {
        // Another program may write to one that the project only reads, so that stays if it has files.
        let stays = bind.is_read_only && target.has_files;
        if let Some(obstacle) = target.obstacle.filter(|_| !stays) {
            bail!("{obstacle}");
        }
        if target.has_files && !stays {
            with_files.push(bind.source.clone());
        }
        bind.source = target.path;
    }
    Ok(Survey {
        resolved: record,
        with_files,
    })
}

fn is_inside(bind: &DirectBind, outer: &DirectBind) -> bool {
    bind.claim_path != outer.claim_path
        && Path::new(&bind.claim_path).starts_with(&outer.claim_path)
}

pub(crate) fn last_line<T: DeserializeOwned>(job: &str, output: &str) -> Result<T, anyhow::Error> {
    serde_json::from_str(output.lines().last().unwrap_or_default())
        .with_context(|| format!("job {job} says: {output:.300}"))
}

/// A link may lead anywhere, so it reads the whole board.
fn inspection_spec(record: &DirectBinds) -> Value {
    let volumes = json!([{"name": "host", "hostPath": {"path": "/"}}]);
    let mounts = json!([{"name": "host", "mountPath": HOST_PATH, "readOnly": true}]);
    job_spec(record, &[INSPECT, HOST_PATH], volumes, mounts)
}

/// With `replaces`, present files are moved aside.
pub(crate) fn placement_job(
    namespace: &str,
    name: &str,
    record: &DirectBinds,
    replaces: bool,
) -> Value {
    let parent = common_parent(record).display().to_string();
    let volumes = json!([
        {"name": "data", "persistentVolumeClaim": {"claimName": compose::CLAIM}},
        {"name": "host", "hostPath": {"path": parent, "type": "DirectoryOrCreate"}},
    ]);
    let mounts = json!([
        {"name": "data", "mountPath": CLAIM_PATH},
        {"name": "host", "mountPath": format!("{HOST_PATH}{parent}")},
    ]);

    let step = if replaces { REPLACE } else { PLACE };
    let spec = job_spec(record, &[step, CLAIM_PATH, HOST_PATH], volumes, mounts);
    system_job(namespace, name, spec)
}

/// The binds are the step's last argument.
fn job_spec(record: &DirectBinds, step: &[&str], volumes: Value, mounts: Value) -> Value {
    // The kubelet would expand `$(NAME)`.
    let binds = json!(record.binds).to_string().replace('$', "$$");
    let command = [&["/coracle", HELPER_VERB], step, &[&binds]].concat();
    let required = json!({"nodeSelectorTerms": terms_for(&record.node)});

    json!({"backoffLimit": 0, "ttlSecondsAfterFinished": KEPT_SECONDS, "template": {"spec": {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "automountServiceAccountToken": false,
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}},
        "tolerations": [{"operator": "Exists", "effect": "NoSchedule"}],
        "volumes": volumes,
        "containers": [{
            "name": "binds",
            "image": BUILT_IN_IMAGE,
            "imagePullPolicy": "Never",
            "command": command,
            "volumeMounts": mounts,
        }],
    }}})
}

/// The deepest directory that has all binds inside it.
fn common_parent(record: &DirectBinds) -> PathBuf {
    let mut parents = record
        .binds
        .iter()
        .filter_map(|bind| Path::new(&bind.source).parent());
    let mut common = parents.next().unwrap_or(Path::new("/")).to_owned();
    for parent in parents {
        while !parent.starts_with(&common) && common.pop() {}
    }
    common
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_job_gets_no_more_of_the_board_than_it_needs() {
        for (sources, expected) in [
            ("/srv/app/db", "/srv/app"),
            ("/srv/app/db/wal /srv/app/db", "/srv/app"),
            ("/srv/app/db /srv/apple/db", "/srv"),
            ("/srv/app/db /data", "/"),
        ] {
            let binds = sources
                .split(' ')
                .map(|source| json!({"source": source, "claimPath": "", "isFile": false}));
            let record =
                serde_json::from_value(json!({"binds": binds.collect::<Vec<_>>()})).unwrap();
            assert_eq!(common_parent(&record), Path::new(expected));
        }
    }
}
