//! Refuses mounts that would show a service other files than under Docker.

use super::mounts::{Mount, Source};
use super::setting::Setting;
use crate::Project;
use coracle_object::json_fields::{Fields, list, map, text};
use coracle_paths::posix;

pub fn check(extension: &Setting, mounts: &[Mount]) {
    check_separated_binds(mounts);

    // A mistyped path would leave the data in the wrong place.
    let keys = ["claim_paths", "host_paths"];
    for entry in keys.iter().flat_map(|key| extension.get(key).children()) {
        if !has_bind_near(entry.project(), entry.text()) {
            entry.refuse(format!(
                "no service mounts {}; correct the path, or remove it",
                entry.text()
            ));
        }
    }
}

/// Whether a service of any profile has a bind at, above or below the path.
pub fn has_bind_near(project: &Project, path: &str) -> bool {
    let enabled = map(&project.model, "/services").values();
    let binds = enabled
        .chain(project.disabled_services.values())
        .flat_map(|service| list(service, "/volumes"))
        .filter(|volume| volume.field("type") == "bind")
        .map(|bind| text(bind, "/source"));
    let volumes = map(&project.model, "/volumes").values();
    // An NFS export is known by its path on the server.
    let devices = volumes
        .map(|volume| text(volume, "/driver_opts/device"))
        .map(|device| device.rsplit_once(':').map_or(device, |(_, path)| path));

    let listed = project.resolve(path);
    binds
        .chain(devices.filter(|device| device.starts_with('/')))
        .map(|source| project.resolve(source))
        .any(|source| source.starts_with(&listed) || listed.starts_with(source))
}

/// Under Docker, a bind shows the files of the binds below it. A backup container relies on that.
fn check_separated_binds(mounts: &[Mount]) {
    let binds = || {
        mounts
            .iter()
            .filter_map(|mount| Some((mount, mount.bind_path()?)))
    };
    for (outer, outer_path) in binds().filter(|(_, path)| path.parent().is_some()) {
        for (inner, path) in binds().filter(|(inner, _)| is_separated(outer, inner)) {
            let Ok(below) = path.strip_prefix(outer_path) else {
                continue;
            };
            let expected = posix::join(&outer.target, &below.to_string_lossy());
            let own_targets: Vec<&str> = binds()
                .filter(|(own, own_path)| own.service == outer.service && *own_path == path)
                .map(|(own, _)| own.target.as_str())
                .collect();

            let problem = format!(
                "does not show what {} has at {}, which is stored elsewhere",
                inner.service, inner.target
            );
            if own_targets.is_empty() {
                outer.entry.refuse(format!(
                    "{problem}; add a bind of that source at {expected}"
                ));
            } else if !own_targets.contains(&expected.as_str()) {
                outer.entry.warn(problem);
            }
        }
    }
}

fn is_separated(outer: &Mount, inner: &Mount) -> bool {
    // Such a copy equals its source.
    let is_plain_copy = inner.read_only && matches!(inner.source, Source::Project { .. });
    match (outer.claim_path(), inner.claim_path()) {
        _ if is_plain_copy => false,
        (Some(outer), Some(inner)) => !posix::starts_with(inner, outer),
        (outer, inner) => outer != inner,
    }
}
