//! Asks the API what a release would change, and whether it would be accepted.

use super::error::SiteError;
use super::plan::{Identity, Survey, Wanted, is_same, is_skipped, must_be_replaced};
use super::state::State;
use super::{adoption, claims, inventory, node_ports, projects, removal, versions};
use coracle_channel::channel::Release;
use coracle_channel::pod_specs::template;
use coracle_channel::stopped_rollouts;
use coracle_client::{Client, ClientError};
use coracle_manifests::compose::change::SPARE_NAMESPACE;
use coracle_manifests::dependencies;
use coracle_manifests::manifest::{ObjectId, RELEASE};
use coracle_manifests::objects::{Needed, ObjectError, Objects};
use coracle_object::json_fields::{FieldsMut, present, text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Stands in for the name of an object that is replaced.
const SPARE_NAME: &str = "coracle-release-dry-run";

pub async fn survey(
    client: &Client,
    state: &State,
    release: &Release,
    values: &BTreeMap<String, String>,
    mut objects: Vec<Value>,
) -> Result<Survey, SiteError> {
    let projects = projects::plan(
        client,
        state,
        projects::run_name(state, release, values),
        &mut objects,
    )
    .await?;

    let with_owners = client.clone().with_managed_fields();
    let mut api = Objects::new(&with_owners, RELEASE);
    let mut survey = Survey {
        listed: inventory::read(client).await?.status.objects,
        projects,
        ..Survey::default()
    };
    let ids: Vec<ObjectId> = objects.iter().map(ObjectId::of).collect();

    let in_folders = inventory::of_folders(client).await?;
    let staying: BTreeSet<Identity> = ids.iter().chain(&in_folders).map(Identity::of).collect();
    let mut leaving = survey.listed.clone();
    leaving.retain(|id| !staying.contains(&Identity::of(id)));
    let needed = Box::pin(dependencies::hold(client, RELEASE, &leaving)).await?;
    for id in leaving.iter().filter(|id| !needed.contains(id)) {
        survey.dropped.extend(api.get(id).await?);
    }
    claims::spare_owners(client, &mut survey.dropped).await?;

    let mut changed: Vec<ObjectId> = survey.dropped.iter().map(ObjectId::of).collect();
    let mut errors = Vec::new();
    for (mut object, id) in objects.into_iter().zip(&ids) {
        let live = versions::get_in_any(client, &mut api, id).await?;
        if let Some(live) = &live {
            claims::keep_size(&mut object, live);
            versions::keep_stored(&mut object, live);
        }

        let mut wanted = Wanted {
            object,
            live,
            predicted: None,
        };
        if !is_skipped(state, release, &wanted.object, wanted.live.as_ref()) {
            match predict(client, &mut api, &wanted, &ids).await {
                Ok(predicted) => {
                    if wanted
                        .live
                        .as_ref()
                        .zip(predicted.as_ref())
                        .is_none_or(|(live, predicted)| !is_same(live, predicted))
                    {
                        changed.push(id.clone());
                    }
                    wanted.predicted = predicted;
                }
                Err(error) => errors.push((wanted.object.clone(), error)),
            }
        }
        survey.wanted.push(wanted);
    }

    let moving = mark_moving_ports(&mut survey.wanted);
    errors.retain(|(object, error)| {
        let awaits_port =
            error.is_final && node_ports::of(object).any(|port| moving.contains(&port));
        !awaits_port && !may_be_resolved(object, error, &changed, &ids, &staying)
    });
    match errors
        .into_iter()
        .map(|(_, error)| error)
        .min_by_key(|error| !is_refusal(error))
    {
        Some(error) => Err(SiteError::DryRun {
            is_final: is_refusal(&error),
            message: error.message,
        }),
        None => survey
            .wanted
            .iter()
            .find_map(stopped_rollout)
            .map_or(Ok(survey), Err),
    }
}

/// Returns the node ports that change their Service. Their holders count as changed, so that a rollback restores them.
fn mark_moving_ports(all: &mut [Wanted]) -> BTreeSet<i64> {
    let requested = all
        .iter()
        .flat_map(|wanted| node_ports::of(&wanted.object))
        .collect();
    let mut moving = BTreeSet::new();
    for wanted in all {
        if let Some(live) = &wanted.live {
            let ports = node_ports::moving(live, &wanted.object, &requested);
            wanted.predicted.take_if(|_| !ports.is_empty());
            moving.extend(ports);
        }
    }
    moving
}

fn stopped_rollout(wanted: &Wanted) -> Option<SiteError> {
    let live = wanted.live.as_ref()?;
    let predicted = wanted.predicted.as_ref()?;
    let cause = stopped_rollouts::cause(predicted, &wanted.object)?;
    (template(live) != template(predicted)).then(|| SiteError::RolloutStopped {
        workload: ObjectId::of(live).to_string(),
        cause,
    })
}

fn is_refusal(error: &ObjectError) -> bool {
    error.is_final || error.needs.is_some() || matches!(error.code, Some(403 | 413))
}

/// `None`: only a stand-in could be checked.
async fn predict(
    client: &Client,
    api: &mut Objects<'_>,
    wanted: &Wanted,
    ids: &[ObjectId],
) -> Result<Option<Value>, ObjectError> {
    let mut object = wanted.object.clone();
    if let Some(live) = &wanted.live {
        if must_be_replaced(live, &object) {
            object.set(["metadata", "name"], SPARE_NAME);
            return api
                .dry_run(object)
                .await
                .map(|_| None)
                .map_err(|error| ObjectError {
                    message: error.message.replace(SPARE_NAME, &ObjectId::of(live).name),
                    ..error
                });
        }
        if present(live, "/metadata/deletionTimestamp") {
            return Err(ObjectError::waiting(
                &ObjectId::of(live),
                removal::finalizers(live)
                    .as_deref()
                    .unwrap_or("is being deleted"),
            ));
        }
    }

    let result = api.dry_run(object.clone()).await;
    if let Err(ObjectError {
        needs: Some(needed @ Needed::Namespace(namespace)),
        ..
    }) = &result
        && ids.iter().any(|id| needed.is(id))
    {
        object.set(["metadata", "namespace"], SPARE_NAMESPACE);
        return match api.dry_run(object).await {
            Err(error) if error.is_final => Err(ObjectError {
                message: error.message.replace(SPARE_NAMESPACE, namespace),
                ..error
            }),
            _ => Ok(None),
        };
    }

    let id = ObjectId::of(&object);
    let failed = |error: ClientError| ObjectError::about(&id, &object, &error);
    if result
        .as_ref()
        .is_err_and(|error| adoption::may_be_merge_error(&id, error))
        && let Some(path) = api.path(&id).await.map_err(failed)?
        && let Some(replaced) = adoption::replace_spec(client, &path, &object, true)
            .await
            .map_err(failed)?
    {
        return Ok(Some(replaced));
    }
    result.map(Some)
}

/// Whether another change of the same release may remove the error's cause. Then the trial decides.
fn may_be_resolved(
    object: &Value,
    error: &ObjectError,
    changed: &[ObjectId],
    all: &[ObjectId],
    staying: &BTreeSet<Identity>,
) -> bool {
    let id = ObjectId::of(object);
    let definition = Needed::Definition(id.group().to_owned());
    let is_admission = |other: &ObjectId| other.group() == "admissionregistration.k8s.io";
    let is_removed = |other: &ObjectId| !staying.contains(&Identity::of(other));

    // The release may mend its own webhook.
    let is_outage = error.code.is_some_and(|code| code >= 500);
    is_outage && all.iter().any(is_admission)
        || changed.iter().any(|other| match other.kind.as_str() {
            _ if definition.is(other) || is_admission(other) => true,
            "ResourceQuota" | "LimitRange" | "StorageClass" => error.code == Some(403),
            "ServiceAccount" | "PriorityClass" | "RuntimeClass" | "Namespace"
                if id.kind == "Pod" =>
            {
                error.code == Some(403)
            }
            // A Service may free node ports or a load balancer of a quota.
            "Service"
                if id.kind == "Service"
                    && error.code == Some(403)
                    && matches!(text(object, "/spec/type"), "NodePort" | "LoadBalancer") =>
            {
                true
            }
            // A renamed object frees its share of a quota, and a Service its ports.
            kind => {
                kind == id.kind
                    && (kind == "Service" || error.code == Some(403))
                    && is_removed(other)
            }
        })
}
