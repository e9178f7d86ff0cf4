//! Compares the objects of Compose projects with the cluster before any of them is applied.

use crate::manifest::ObjectId;
use crate::objects::{ObjectError, Objects};
use coracle_client::{Client, ListParams};
use coracle_compose::existing::{fit, holds_data};
use coracle_object::json_fields::{Fields, present, text};
use coracle_records::compose::{POD_OPTIONS, PodOptions, UP_OPTIONS};
use coracle_records::compose_state::{ProjectRecord, RECORD};
use serde::de::IgnoredAny;
use serde_json::Value;
use std::collections::BTreeSet;

/// Fits namespaces and claims to the existing ones, and returns warnings. Objects of no project cause no request.
///
/// Fails if one of them is foreign, if another project has the name of a volume, or if nothing says which node has a project's host paths.
pub async fn fit_to_cluster(
    client: &Client,
    objects: &mut [Value],
) -> Result<Vec<String>, ObjectError> {
    let mut api = Objects::new(client, "");
    let mut warnings = Vec::new();
    let mut without_node = BTreeSet::new();
    for object in objects.iter_mut().filter(|object| holds_data(object)) {
        let id = ObjectId::of(object);
        let live = api
            .get(&id)
            .await
            .map_err(|error| ObjectError::new(&id, &error))?;
        if let Some(live) = &live {
            let unchanged = fit(object, live)
                .map_err(|foreign| ObjectError::refused(&id, &foreign.to_string()))?;
            check_no_flags(&id, live)?;
            warnings.extend(unchanged.map(|unchanged| unchanged.to_string()));
        }
        if id.kind == "Namespace" && !live.as_ref().is_some_and(has_recorded_node) {
            without_node.insert(id.name);
        }
    }

    for object in &*objects {
        if without_node.contains(text(object, "/metadata/namespace"))
            && let Some(path) = path_without_node(object)
        {
            check_single_node(client, &ObjectId::of(object), &path).await?;
            break;
        }
    }
    super::check_volume_names(client, objects).await?;
    Ok(warnings)
}

/// Without the flags that `compose up` remembers, the services would look for their data in another place.
fn check_no_flags(id: &ObjectId, live: &Value) -> Result<(), ObjectError> {
    let Some(flags) = live.field(["metadata", "annotations", UP_OPTIONS]).as_str() else {
        return Ok(());
    };
    let why = format!(
        "`coracle compose up` has started the project with {flags}; put these options into `x-coracle`, then run `kubectl annotate namespace {} {UP_OPTIONS}-`",
        id.name
    );
    Err(ObjectError::refused(id, &why))
}

fn has_recorded_node(namespace: &Value) -> bool {
    let record = namespace
        .field(["metadata", "annotations", RECORD])
        .as_str();
    ProjectRecord::parse(record).is_ok_and(|record| record.node.is_some())
}

/// The host's path that pins a Deployment's project, unless the project names its node.
pub(super) fn path_without_node(object: &Value) -> Option<String> {
    let template = object.field(["spec", "template"]);
    let options = template
        .field(["metadata", "annotations", POD_OPTIONS])
        .as_str()?;
    let path = PodOptions::parse(options).ok()?.pinned_by?;
    (!present(template, "/spec/affinity/nodeAffinity")).then_some(path)
}

/// With several nodes, the scheduler could choose one on which the path is an empty directory.
async fn check_single_node(client: &Client, id: &ObjectId, path: &str) -> Result<(), ObjectError> {
    let client = client.clone().with_metadata_only();
    let listed = client
        .list_at::<IgnoredAny>("/api/v1/nodes", &ListParams::default())
        .await;
    let (nodes, _) = listed.map_err(|error| ObjectError::new(id, &error))?;
    if nodes.len() <= 1 {
        return Ok(());
    }

    let why = format!(
        "the project uses {path} of its host, and the cluster has several nodes; add `x-coracle: {{node: NAME}}` to the Compose file"
    );
    Err(ObjectError::refused(id, &why))
}
