//! The orders of the Compose verbs, with what only the project's files say.

use super::context::names_in;
use super::deployed::Deployed;
use super::options::{Remembered, TranslateArgs};
use crate::operation;
use coracle_applications::end_deletion_jobs;
use coracle_applications::lifecycle::finish_stops;
use coracle_applications::workload::Workload;
use coracle_compose::Project;
use coracle_compose::names::{object_name, volume_name, volume_path};
use coracle_compose::translate::{BindMode, relative_binds};
use coracle_object::json_fields::{Fields, list, text};
use coracle_orders::Subject;
use coracle_orders::application::{Compose, File, Order, Verb};
use std::collections::BTreeSet;
use std::path::Path;

/// Of the sources' paths, so that the order has room for them.
const SOURCES_BYTES_MAX: usize = 384 << 10;

/// The project's name is added to `options`, and so is its file unless they have one.
pub fn order(deployed: &Deployed, verb: Verb, services: &[String], mut options: Compose) -> Order {
    options.file = options.file.or_else(|| deployed.file.as_ref().map(file));
    Order {
        names: services.to_vec(),
        ..for_all(deployed, verb, options)
    }
}

pub async fn carry_out(deployed: &Deployed, order: Order) -> Result<(), anyhow::Error> {
    operation::carry_out(&deployed.session, order.into()).await
}

/// The order for all services, whatever the file enables.
pub fn for_all(deployed: &Deployed, verb: Verb, options: Compose) -> Order {
    let compose = Compose {
        project: deployed.name.clone(),
        ..options
    };
    Order {
        compose: Some(compose),
        ..Order::new(&deployed.namespace_name, verb, Vec::new())
    }
}

/// The order for exactly these workloads, whatever the file enables. `None`: there are none.
pub fn for_workloads(deployed: &Deployed, verb: Verb, workloads: &[Workload]) -> Option<Order> {
    let services: Vec<String> = workloads
        .iter()
        .flat_map(Workload::services)
        .cloned()
        .collect();
    (!services.is_empty()).then(|| order(deployed, verb, &services, Compose::default()))
}

/// The last word counts, so an operation that still stops or removes the `selected` services ends here.
pub async fn take_over(
    deployed: &Deployed,
    named: &[String],
    selected: &[String],
) -> Result<(), anyhow::Error> {
    let mut workloads = deployed.workloads().await?;
    workloads.retain(|workload| {
        named.is_empty() || workload.services().any(|name| selected.contains(name))
    });
    let names: Vec<&str> = workloads.iter().map(Workload::name).collect();

    // A removal may have deleted their Deployments already.
    let mut scope = BTreeSet::new();
    if !named.is_empty() {
        scope.extend(names.iter().map(|name| (*name).to_owned()));
        scope.extend(selected.iter().map(|service| object_name(service)));
    }
    let subject = Subject::application(&deployed.namespace_name);
    operation::cancel_all(&deployed.session, |other| other.concerns(&subject, &scope)).await?;
    end_deletions(deployed).await?;
    finish_stops(deployed, &names).await
}

/// Call it before anything writes to the project's claim.
pub async fn end_deletions(deployed: &Deployed) -> Result<(), anyhow::Error> {
    let subject = Subject::application(&deployed.namespace_name);
    operation::cancel_all(&deployed.session, |other| {
        other.deletes_data && other.subject == subject
    })
    .await?;
    end_deletion_jobs(deployed).await
}

pub fn file(project: &Project) -> File {
    let enabled = names_in(project, "services");
    let followed = |service: &String| {
        let needed = project.model.field(["services", service, "depends_on"]);
        let needed = needed.as_object().into_iter().flatten();
        let followed = needed.filter(|(_, options)| options.field("restart") == true);
        (
            service.clone(),
            followed.map(|(name, _)| name.clone()).collect(),
        )
    };

    let keys = names_in(project, "volumes");
    File {
        restarts_with: enabled.iter().map(followed).collect(),
        enabled: enabled.into_iter().collect(),
        disabled: project.disabled_services.keys().cloned().collect(),
        volumes: keys
            .iter()
            .filter_map(|key| path_of_volume(project, key))
            .collect(),
        sources: BTreeSet::new(),
    }
}

fn path_of_volume(project: &Project, key: &str) -> Option<String> {
    let volume = project.model.field(["volumes", key]);
    let name = volume_name(&project.name, text(volume, "/name"));
    name.filter(|_| volume.field("external") != true)
        .map(volume_path)
}

/// The paths of the named volumes that only these services have, in any profile.
pub fn own_volumes(project: &Project, services: &[String]) -> Vec<String> {
    let enabled = project
        .model
        .field("services")
        .as_object()
        .into_iter()
        .flatten();
    let (mut own, mut of_others) = (BTreeSet::new(), BTreeSet::new());
    for (name, service) in enabled.chain(&project.disabled_services) {
        let mounts = list(service, "/volumes")
            .iter()
            .filter(|mount| text(mount, "/type") == "volume");
        let paths = mounts.filter_map(|mount| path_of_volume(project, text(mount, "/source")));
        if services.contains(name) {
            own.extend(paths);
        } else {
            of_others.extend(paths);
        }
    }
    own.difference(&of_others).cloned().collect()
}

/// See [`File::sources`]. A file that cannot be read is no source, so its copy stays.
pub fn sources(deployed: &Deployed, project: &Project) -> Result<BTreeSet<String>, anyhow::Error> {
    let options =
        (Remembered::read(deployed)?.with(&TranslateArgs::default(), project)).options_for_all();
    let mut sources = BTreeSet::new();
    if options.binds == Some(BindMode::Direct) {
        return Ok(sources);
    }

    let mut bytes = 0;
    for bind in relative_binds(project, &options) {
        let entries = walkdir::WalkDir::new(&bind.source).follow_links(true);
        for entry in entries
            .into_iter()
            .flatten()
            .filter(|entry| entry.file_type().is_file())
        {
            let inside = entry.path().strip_prefix(&bind.source)?;
            let path: std::path::PathBuf = Path::new(&bind.claim_path)
                .join(inside)
                .components()
                .collect();
            let path = path.display().to_string();

            bytes += path.len() + 3;
            anyhow::ensure!(
                bytes <= SOURCES_BYTES_MAX,
                "the copied binds have too many files to tell their copies from data, so nothing was changed: \
                 --binds deletes the whole claim, which can be brought back for seven days"
            );
            sources.insert(path);
        }
    }
    Ok(sources)
}
