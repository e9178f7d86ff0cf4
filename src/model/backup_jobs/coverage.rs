//! Finds the data of a Compose project that the backups of its claim lack.

use coracle_compose::translate::is_portable;
use coracle_object::json_fields::{Fields, boolean, list, text};
use coracle_records::compose::{CLAIM, PROJECT, UP_OPTIONS};
use coracle_records::compose_binds::{DIRECT_BINDS, DirectBinds, FILE_PATHS, HOST_PATHS};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

/// They have devices and sockets, and no data that outlasts a reboot.
const VOLATILE_PATHS: [&str; 5] = ["/dev", "/sys", "/run", "/var/run", "/tmp/.X11-unix"];

/// The paths that a service can write to, and that are neither in the backups nor in `host_paths`. It is empty if there are none.
///
/// `namespace` and `deployments` are those of the claim.
pub fn lacking_mounts(claim: &Value, namespace: &Value, deployments: &[Value]) -> String {
    let project = claim.field(["metadata", "labels", PROJECT]);
    if project.is_null() || text(claim, "/metadata/name") != CLAIM {
        return String::new();
    }

    // A damaged annotation accounts for no path.
    let direct: DirectBinds =
        serde_json::from_str(annotation(claim, DIRECT_BINDS)).unwrap_or_default();
    let services: Vec<&Value> = deployments
        .iter()
        .filter(|deployment| deployment.field(["metadata", "labels", PROJECT]) == project)
        .collect();
    let volumes = services
        .iter()
        .flat_map(|service| list(service, "/spec/template/spec/volumes"));
    let mounted: Vec<&Path> = volumes
        .map(|volume| Path::new(text(volume, "/hostPath/path")))
        .collect();

    let listed = host_paths(claim, namespace);
    let mut accounted: Vec<&Path> = listed
        .iter()
        .filter_map(|path| in_full(path, &mounted))
        .collect();
    accounted.extend(direct.binds.iter().map(|bind| Path::new(&bind.source)));
    let is_accounted = |path: &Path| accounted.iter().any(|known| path.starts_with(known));

    let mut lacking = BTreeSet::new();
    for volume in services.into_iter().flat_map(writable_volumes) {
        let (on_board, export) = (text(volume, "/hostPath/path"), text(volume, "/nfs/path"));
        if holds_data(Path::new(on_board)) && !is_accounted(Path::new(on_board)) {
            lacking.insert(on_board.to_owned());
        } else if !export.is_empty() && !is_accounted(Path::new(export)) {
            lacking.insert(format!("{export} (NFS)"));
        }
    }
    Vec::from_iter(lacking).join(", ")
}

/// The one directory that a listed path stands for. A relative one that fits several stands for none.
fn in_full<'a>(listed: &'a Path, mounted: &[&'a Path]) -> Option<&'a Path> {
    if listed.is_absolute() {
        return Some(listed);
    }
    let directories = mounted.iter().flat_map(|path| path.ancestors());
    let mut fitting = directories.filter(|directory| directory.ends_with(listed));
    let first = fitting.next()?;
    fitting.all(|other| other == first).then_some(first)
}

fn holds_data(path: &Path) -> bool {
    let is_volatile = VOLATILE_PATHS.iter().any(|prefix| path.starts_with(prefix));
    path.is_absolute() && !is_volatile && !is_portable(path)
}

fn writable_volumes(deployment: &Value) -> impl Iterator<Item = &Value> {
    let pod = deployment.field(["spec", "template", "spec"]);
    list(pod, "/volumes").iter().filter(move |volume| {
        let containers = list(pod, "/initContainers")
            .iter()
            .chain(list(pod, "/containers"));
        containers
            .flat_map(|container| list(container, "/volumeMounts"))
            .any(|mount| {
                text(mount, "/name") == text(volume, "/name") && !boolean(mount, "/readOnly")
            })
    })
}

/// Version 0.4.0 has stored them only on the namespace, as they were written. Only the end of a relative one is known.
fn host_paths(claim: &Value, namespace: &Value) -> Vec<PathBuf> {
    if let Ok(paths) = serde_json::from_str(annotation(claim, HOST_PATHS)) {
        return paths;
    }

    let mut paths = Vec::new();
    for name in [UP_OPTIONS, FILE_PATHS] {
        let record: Value = serde_json::from_str(annotation(namespace, name)).unwrap_or_default();
        for written in list(&record, "/hostPaths").iter().filter_map(Value::as_str) {
            let parts = Path::new(written).components();
            let end =
                parts.skip_while(|part| matches!(part, Component::CurDir | Component::ParentDir));
            paths.push(end.collect::<PathBuf>());
        }
    }
    // An empty end would match every path.
    paths.retain(|path| !path.as_os_str().is_empty());
    paths
}

fn annotation<'a>(object: &'a Value, name: &str) -> &'a str {
    text(object.field(["metadata", "annotations", name]), "")
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_compose::translate::{BindMode, TranslateOptions, translate};
    use coracle_compose::{LoadOptions, Memory, load};
    use serde_json::json;

    /// The claim and the Deployments of a project in `/app`, whose direct bind `./a` is in the backups.
    fn project(host_paths: &str) -> (Value, Vec<Value>) {
        let volumes = "['./a:/a', './media:/m', '/srv/db:/db', '/srv/www:/w:ro', '/run/dbus:/d', '/etc/localtime:/t', 'nas:/n', 'db:/v']";
        let nas = "{driver_opts: {type: nfs, o: addr=nas, device: ':/export'}}";
        let yaml = format!(
            "services: {{web: {{image: x, devices: [/dev/ttyS0], volumes: {volumes}}}}}\n\
             volumes: {{db: , nas: {nas}}}\nx-coracle: {{host_paths: [{host_paths}]}}"
        );
        let files = Memory::default().with("/app/compose.yaml", yaml.as_str());
        let place = LoadOptions {
            working_directory: "/app".into(),
            ..LoadOptions::default()
        };
        let options = TranslateOptions {
            binds: Some(BindMode::Direct),
            ..TranslateOptions::default()
        };
        let project = load(&place, &files).unwrap();
        let objects = translate(&project, &options, &files).unwrap().objects;

        let of_kind = |kind: &'static str| {
            objects
                .iter()
                .filter(move |object| object["kind"] == kind)
                .cloned()
        };
        let mut claim = of_kind("PersistentVolumeClaim").next().unwrap();
        let direct =
            json!({"binds": [{"source": "/app/a", "claimPath": "project/a", "isFile": false}]});
        claim["metadata"]["annotations"][DIRECT_BINDS] = json!(direct.to_string());
        (claim, of_kind("Deployment").collect())
    }

    #[test]
    fn each_writable_mount_is_saved_or_listed() {
        for (host_paths, expected) in [
            ("", "/app/media, /export (NFS), /srv/db"),
            ("./media, /export", "/srv/db"),
            ("./media, /srv, /export", ""),
        ] {
            let (claim, deployments) = project(host_paths);
            assert_eq!(lacking_mounts(&claim, &Value::Null, &deployments), expected);
        }
    }

    #[test]
    fn the_host_paths_of_an_earlier_release_count() {
        let (claim, deployments) = project("");
        let namespace = json!({"metadata": {"annotations": {
            FILE_PATHS: r#"{"hostPaths": ["./media", "."]}"#,
            UP_OPTIONS: r#"{"binds": "direct", "hostPaths": ["/export"]}"#,
        }}});
        assert_eq!(lacking_mounts(&claim, &namespace, &deployments), "/srv/db");

        let mut other = deployments[0].clone();
        for volume in other["spec"]["template"]["spec"]["volumes"]
            .as_array_mut()
            .unwrap()
        {
            if volume["hostPath"]["path"] == "/srv/db" {
                volume["hostPath"]["path"] = json!("/mnt/media/postgres");
            }
        }
        assert_eq!(
            lacking_mounts(&claim, &namespace, &[other]),
            "/app/media, /mnt/media/postgres"
        );
    }
}
