//! What a change takes away from an application, whether it has manifests or a Compose file: workloads, ports, routes and data.

use super::{name, options};
use crate::existing::project_of;
use crate::names::is_bind_path;
use coracle_object::json_fields::{Fields, boolean, integer, list, text};
use coracle_paths::posix;
use coracle_records::compose_runs::{ONE_SHOT, ROLE};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    Workload(String),
    /// A published port, or a route of an Ingress.
    Entrance(String),
    /// The mount has another source.
    Moved(Mount, Place),
    /// Nothing mounts the place any more.
    Unmounted(Mount, Place),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mount {
    namespace: String,
    /// A Compose service, or a container of a workload.
    owner: String,
    target: String,
}

/// Where a mount has its data.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    Claim {
        namespace: String,
        name: String,
        path: String,
        is_of_project: bool,
    },
    Host(String),
}

struct Source {
    /// `None`: it keeps nothing.
    place: Option<Place>,
    is_read_only: bool,
}

impl fmt::Display for Loss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Loss::Workload(workload) => write!(formatter, "{workload} is deleted."),
            Loss::Entrance(entrance) => write!(formatter, "{entrance} is no longer served."),
            Loss::Moved(Mount { owner, target, .. }, place) => write!(
                formatter,
                "{target} of {owner} gets another source. Its present data stays at {place}."
            ),
            Loss::Unmounted(Mount { owner, target, .. }, place) => write!(
                formatter,
                "{target} of {owner} is no longer mounted. Its data stays at {place}."
            ),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Host(path) => write!(formatter, "{path} on the board"),
            Place::Claim {
                path,
                is_of_project: true,
                ..
            } if is_bind_path(path) => write!(
                formatter,
                "{path} in the claim; `--claim-path` with the bind's path keeps it mounted"
            ),
            Place::Claim {
                path,
                is_of_project: true,
                ..
            } => write!(formatter, "{path} in the claim"),
            Place::Claim { name, path, .. } => write!(formatter, "/{path} in the claim {name}"),
        }
    }
}

pub fn between<'a>(
    before: impl IntoIterator<Item = &'a Value>,
    after: impl IntoIterator<Item = &'a Value>,
) -> Vec<Loss> {
    let (before, after) = (Offers::of(before), Offers::of(after));
    let mut losses: Vec<Loss> = (before.workloads.difference(&after.workloads))
        .cloned()
        .map(Loss::Workload)
        .collect();
    let entrances = before.entrances.difference(&after.entrances);
    losses.extend(entrances.cloned().map(Loss::Entrance));

    let mounted: BTreeSet<&Place> = after.mounts.values().flat_map(|new| &new.place).collect();
    for (mount, old) in before.mounts {
        let Some(place) = old.place else { continue };
        match after.mounts.get(&mount) {
            Some(new) if new.place.as_ref() != Some(&place) => {
                losses.push(Loss::Moved(mount, place));
            }
            None if !old.is_read_only && !mounted.contains(&place) => {
                losses.push(Loss::Unmounted(mount, place));
            }
            _ => {}
        }
    }
    losses
}

#[derive(Default)]
struct Offers {
    workloads: BTreeSet<String>,
    entrances: BTreeSet<String>,
    mounts: BTreeMap<Mount, Source>,
}

fn namespace(object: &Value) -> &str {
    Some(text(object, "/metadata/namespace"))
        .filter(|name| !name.is_empty())
        .unwrap_or("default")
}

fn title(object: &Value) -> String {
    format!(
        "{} {}/{}",
        text(object, "/kind"),
        namespace(object),
        name(object)
    )
}

fn is_custom(object: &Value) -> bool {
    let (group, _) = text(object, "/apiVersion")
        .split_once('/')
        .unwrap_or_default();
    group.contains('.') && !group.ends_with(".k8s.io")
}

impl Offers {
    fn of<'a>(objects: impl IntoIterator<Item = &'a Value>) -> Offers {
        let mut offers = Offers::default();
        for object in objects {
            match text(object, "/kind") {
                "Service" => offers.add_service(object),
                "Ingress" => offers.add_ingress(object),
                "Pod" => offers.add_workload(object, object),
                "CronJob" => offers.add_workload(
                    object,
                    object.field(["spec", "jobTemplate", "spec", "template"]),
                ),
                "Deployment"
                | "StatefulSet"
                | "DaemonSet"
                | "ReplicaSet"
                | "ReplicationController" => {
                    offers.add_workload(object, object.field(["spec", "template"]));
                }
                // An operator may run a database for it.
                _ if is_custom(object) => offers.workloads.extend([title(object)]),
                _ => {}
            }
        }
        offers
    }

    fn add_port(&mut self, port: &Value, number: i64) {
        let protocol = Some(text(port, "/protocol")).filter(|name| !name.is_empty());
        let protocol = protocol.unwrap_or("TCP").to_lowercase();
        if number > 0 {
            self.entrances.insert(format!("Port {number}/{protocol}"));
        }
    }

    fn add_service(&mut self, service: &Value) {
        for port in list(service, "/spec/ports") {
            self.add_port(port, integer(port, "/nodePort"));
            if text(service, "/spec/type") == "LoadBalancer" {
                self.add_port(port, integer(port, "/port"));
            }
        }
    }

    fn add_ingress(&mut self, ingress: &Value) {
        for rule in list(ingress, "/spec/rules") {
            for path in list(rule, "/http/paths") {
                let route = format!("The route {}{}", text(rule, "/host"), text(path, "/path"));
                self.entrances.insert(route);
            }
        }
    }

    fn add_workload(&mut self, workload: &Value, template: &Value) {
        let services = options(workload).containers;
        // A service may move into the pod of another, and one-shots come and go as Jobs do.
        if services.is_empty() {
            self.workloads.insert(title(workload));
        } else if workload.field(["metadata", "annotations", ROLE]) != ONE_SHOT {
            let titles = services
                .values()
                .map(|one| format!("Service {} of project {}", one.service, namespace(workload)));
            self.workloads.extend(titles);
        }

        let sidecars = list(template, "/spec/initContainers").iter();
        for container in sidecars.chain(list(template, "/spec/containers")) {
            for port in list(container, "/ports") {
                self.add_port(port, integer(port, "/hostPort"));
            }

            let owner = match services.get(text(container, "/name")) {
                Some(options) => format!("service {}", options.service),
                None => format!(
                    "container {} in {}",
                    text(container, "/name"),
                    title(workload)
                ),
            };
            for mount in list(container, "/volumeMounts") {
                let key = Mount {
                    namespace: namespace(workload).to_owned(),
                    owner: owner.clone(),
                    target: text(mount, "/mountPath").to_owned(),
                };
                let source = Source {
                    place: place(workload, template, mount),
                    is_read_only: boolean(mount, "/readOnly"),
                };
                self.mounts.insert(key, source);
            }
        }
    }
}

fn place(workload: &Value, template: &Value, mount: &Value) -> Option<Place> {
    let (volume_name, path) = (text(mount, "/name"), text(mount, "/subPath"));
    let claim = |name: String| Place::Claim {
        namespace: namespace(workload).to_owned(),
        name,
        path: path.to_owned(),
        is_of_project: project_of(workload).is_some(),
    };

    let mut templates = list(workload, "/spec/volumeClaimTemplates").iter();
    if templates.any(|claim| name(claim) == volume_name) {
        return Some(claim(format!("{volume_name}-{}-0", name(workload))));
    }
    let mut volumes = list(template, "/spec/volumes").iter();
    let volume = volumes.find(|volume| text(volume, "/name") == volume_name)?;
    match (
        text(volume, "/persistentVolumeClaim/claimName"),
        text(volume, "/hostPath/path"),
    ) {
        ("", "") => None,
        ("", root) => Some(Place::Host(posix::join(root, path))),
        (name, _) => Some(claim(name.to_owned())),
    }
}
