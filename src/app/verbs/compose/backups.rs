//! What the backup of a project's claim has besides the claim, and what it lacks.

use super::deployed::{Deployed, label};
use crate::volume::job::{self, Objects};
use coracle_applications::workload::Workload;
use coracle_compose::translate::{RelativeBind, is_portable};
use coracle_kubectl::connect::Session;
use coracle_object::json_fields::{list, text};
use coracle_records::compose::{CLAIM, PROJECT};
use coracle_records::compose_binds::{DIRECT_BINDS, DirectBind, DirectBinds};
use coracle_restores::projects::recorded;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The paths of the board and the NFS exports that the services mount. Devices and paths such as `/etc/localtime` do not count.
pub fn outside_claim(workloads: &[Workload]) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for workload in workloads {
        let mounts = || {
            workload
                .containers
                .iter()
                .flat_map(|container| list(&container.spec, "/volumeMounts"))
        };
        for volume in list(&workload.deployment, "/spec/template/spec/volumes") {
            if mounts().all(|mount| text(mount, "/name") != text(volume, "/name")) {
                continue;
            }
            match (text(volume, "/hostPath/path"), text(volume, "/nfs/server")) {
                ("", "") => {}
                ("", server) => paths.extend([format!("{server}:{}", text(volume, "/nfs/path"))]),
                (path, _) if is_portable(Path::new(path)) => {}
                (path, _) => paths.extend([path.to_owned()]),
            }
        }
    }
    paths
}

/// The direct binds that a backup can include. `in_claim` are the paths of the claim that services mount.
fn coverable(mut binds: Vec<RelativeBind>, in_claim: &[&str]) -> Vec<DirectBind> {
    let describe = |bind: RelativeBind| {
        let kind = bind.source.metadata().ok().map(|found| found.file_type());
        // Its mount would hide that data from the backup.
        let hides = in_claim
            .iter()
            .any(|path| Path::new(path).starts_with(&bind.claim_path));
        (!hides && kind.is_none_or(|kind| kind.is_file() || kind.is_dir())).then(|| DirectBind {
            source: bind.source.to_string_lossy().into_owned(),
            claim_path: bind.claim_path,
            is_file: kind.is_some_and(|kind| kind.is_file()),
            is_read_only: !bind.is_writable,
        })
    };
    binds.sort_by_key(|bind| (bind.claim_path.clone(), !bind.is_writable));
    binds.dedup_by(|later, first| later.claim_path == first.claim_path);
    binds.into_iter().filter_map(describe).collect()
}

pub fn as_relative(bind: &DirectBind) -> RelativeBind {
    RelativeBind {
        source: PathBuf::from(&bind.source),
        claim_path: bind.claim_path.clone(),
        is_writable: !bind.is_read_only,
    }
}

/// Tells the backups about the direct binds that deployed services mount. `binds` are those of the file's enabled services.
pub async fn record(
    deployed: &Deployed,
    node: &str,
    mut binds: Vec<RelativeBind>,
) -> Result<(), anyhow::Error> {
    let claim = deployed.objects().get(job::CLAIM, CLAIM).await?;
    let old = recorded(&deployed.read_namespace().await?.unwrap_or_default())?;
    let in_backups = recorded(&claim).unwrap_or_default();
    if binds.is_empty() && old.binds.is_empty() && in_backups.binds.is_empty() {
        return Ok(());
    }

    let workloads = deployed.workloads().await?;
    let mounted = outside_claim(&workloads);
    let mut of_others: Vec<RelativeBind> = old.binds.iter().map(as_relative).collect();
    of_others.retain(|other| binds.iter().all(|bind| bind.source != other.source));
    binds.extend(of_others);
    binds.retain(|bind| mounted.iter().any(|path| Path::new(path) == bind.source));

    let mounts = workloads
        .iter()
        .flat_map(|workload| &workload.containers)
        .flat_map(|container| list(&container.spec, "/volumeMounts"));
    let in_claim: Vec<&str> = mounts
        .filter(|mount| text(mount, "/name") == CLAIM)
        .map(|mount| text(mount, "/subPath"))
        .collect();
    let new = DirectBinds {
        node: node.to_owned(),
        binds: coverable(binds, &in_claim),
    };
    if new != old {
        deployed
            .annotate_namespace(DIRECT_BINDS, Some(json!(new).to_string()))
            .await?;
    }
    if new != in_backups {
        let patch = json!({"metadata": {"annotations": {DIRECT_BINDS: json!(new).to_string()}}});
        deployed.objects().patch(job::CLAIM, CLAIM, &patch).await?;
    }
    Ok(())
}

/// Says which mounts outside the claim its backup has, and which it lacks.
pub async fn print_coverage(deployed: &Deployed, claim: &Value) -> Result<(), anyhow::Error> {
    let record = recorded(claim)?;
    let binds: Vec<_> = record.outermost().collect();
    let mut left_out = outside_claim(&deployed.workloads().await?);
    left_out.retain(|path| {
        !binds
            .iter()
            .any(|bind| Path::new(path).starts_with(&bind.source))
    });

    if !binds.is_empty() {
        let sources: Vec<&str> = binds.iter().map(|bind| bind.source.as_str()).collect();
        println!(
            "A backup of the claim includes the direct binds {}.",
            sources.join(", ")
        );
    }
    if !left_out.is_empty() {
        println!(
            "A backup of the claim leaves out {}.",
            Vec::from_iter(left_out).join(", ")
        );
    }
    Ok(())
}

/// The writable mounts that a backup lacks without the owner's consent. It is empty if there are none.
pub async fn lacking_mounts(deployed: &Deployed, claim: &Value) -> Result<String, anyhow::Error> {
    let namespace = deployed.namespace.as_ref().unwrap_or(&Value::Null);
    let deployments = deployed.list(job::DEPLOYMENT).await?;
    Ok(coracle_backup_jobs::coverage::lacking_mounts(
        claim,
        namespace,
        &deployments,
    ))
}

/// The project that has this claim, if any.
pub async fn project_of(
    objects: Objects<'_>,
    claim: &Value,
) -> Result<Option<Deployed>, anyhow::Error> {
    let project = label(claim, PROJECT);
    if project.is_empty() || text(claim, "/metadata/name") != CLAIM {
        return Ok(None);
    }
    let session = Session {
        client: objects.client.clone(),
        namespace: objects.namespace.to_owned(),
        namespace_explicit: true,
        certificate_authority: None,
    };
    Deployed::in_session(session, project).await.map(Some)
}

#[cfg(test)]
mod tests {
    use super::super::changes::workloads;
    use super::*;
    use coracle_compose::translate::{BindMode, TranslateOptions, relative_binds, translate};
    use coracle_compose::{LoadOptions, Memory, load};

    #[test]
    fn a_backup_has_each_direct_bind_that_hides_nothing() {
        let volumes = "['./a:/a:ro', './a/b:/b:ro', './a/b:/b2', './c:/c', './c/db:/db', '/srv:/srv', '/etc/localtime:/t', 'db:/n']";
        let yaml = format!(
            "services: {{web: {{image: x, devices: [/dev/ttyS0], volumes: {volumes}}}}}\nvolumes: {{db: }}"
        );
        let files = Memory::default().with("/app/compose.yaml", yaml.as_str());
        let project = load(
            &LoadOptions {
                working_directory: "/app".into(),
                ..LoadOptions::default()
            },
            &files,
        )
        .unwrap();
        let options = TranslateOptions {
            binds: Some(BindMode::Direct),
            claim_paths: vec!["./c/db".into()],
            ..TranslateOptions::default()
        };

        let workloads = workloads(&translate(&project, &options, &files).unwrap().objects).unwrap();
        assert_eq!(
            Vec::from_iter(outside_claim(&workloads)),
            ["/app/a", "/app/a/b", "/app/c", "/srv"]
        );
        let covered = coverable(
            relative_binds(&project, &options),
            &["project/c/db", "volumes/db"],
        );
        assert_eq!(
            json!(covered),
            json!([
                {"source": "/app/a", "claimPath": "project/a", "isFile": false, "isReadOnly": true},
                {"source": "/app/a/b", "claimPath": "project/a/b", "isFile": false},
            ])
        );
        let record = DirectBinds {
            node: String::new(),
            binds: covered,
        };
        assert_eq!(record.outermost().count(), 1);
    }
}
