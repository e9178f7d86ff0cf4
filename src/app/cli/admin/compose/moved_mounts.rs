//! Finds the mounts that an `up` takes away from their data.

use super::containers::Workload;
use coracle_compose::names::is_bind_path;
use coracle_object::json_fields::{list, text};
use coracle_records::compose::CLAIM;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

#[derive(PartialEq)]
enum Place<'a> {
    Claim(&'a str),
    Host(PathBuf),
    Other,
}

pub fn warnings(live: &[Workload], wanted: &[Workload]) -> Vec<String> {
    let live = places(live);
    let mut warnings = Vec::new();
    for ((service, target), new) in places(wanted) {
        let place = match live.get(&(service, target)).filter(|old| **old != new) {
            Some(Place::Claim(path)) if is_bind_path(path) => {
                format!("{path} in the claim; `--claim-path` with the bind's path keeps it mounted")
            }
            Some(Place::Claim(path)) => format!("{path} in the claim"),
            Some(Place::Host(path)) => format!("{} on the board", path.display()),
            Some(Place::Other) | None => continue,
        };
        warnings.push(format!(
            "{target} of service {service} gets another source. Its present data stays at {place}."
        ));
    }
    warnings
}

/// By service and path in the container.
fn places(workloads: &[Workload]) -> BTreeMap<(&str, &str), Place<'_>> {
    let mut places = BTreeMap::new();
    for workload in workloads {
        let volumes = list(&workload.deployment, "/spec/template/spec/volumes");
        for container in &workload.containers {
            for mount in list(&container.spec, "/volumeMounts") {
                let (name, path) = (text(mount, "/name"), text(mount, "/subPath"));
                let volume = volumes.iter().find(|volume| text(volume, "/name") == name);
                let place = match volume.map_or("", |volume| text(volume, "/hostPath/path")) {
                    "" if name == CLAIM => Place::Claim(path),
                    "" => Place::Other,
                    root => Place::Host(Path::new(root).join(path).components().collect()),
                };
                places.insert(
                    (container.service.as_str(), text(mount, "/mountPath")),
                    place,
                );
            }
        }
    }
    places
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_compose::translate::{TranslateOptions, translate};
    use coracle_compose::{LoadOptions, Memory, load};

    fn mounting(mount: &str) -> [Workload; 1] {
        let yaml = format!("services: {{web: {{image: x, volumes: ['{mount}']}}}}");
        let files = Memory::default()
            .with("/app/compose.yaml", yaml.as_str())
            .with("/app/www/index.html", "a");
        let options = LoadOptions {
            working_directory: "/app".into(),
            ..LoadOptions::default()
        };
        let project = load(&options, &files).unwrap();
        let mut translation = translate(&project, &TranslateOptions::default(), &files).unwrap();
        [Workload::new(translation.objects.pop().unwrap(), &[]).unwrap()]
    }

    #[test]
    fn a_mount_that_leaves_its_data_says_where_that_stays() {
        let change = |old, new| warnings(&mounting(old), &mounting(new)).concat();

        assert!(
            change("./www:/w", "./www:/w:ro").contains("project/www in the claim; `--claim-path`")
        );
        assert!(change("/w", "./www:/w").ends_with("in the claim."));
        assert!(change("/srv/a:/w", "/srv/b:/w").ends_with("/srv/a on the board."));
        assert_eq!(change("/srv/a:/w", "/srv/a:/w:ro"), "");
        assert_eq!(change("./www:/w:ro", "./www:/w"), "");
    }
}
