//! Gives the Compose projects of a release their [plan](coracle_compose::plan). The trial then writes the objects like any others.

use super::error::SiteError;
use super::state::{Attempt, State};
use coracle_channel::channel::Release;
use coracle_channel::pod_specs::checksum;
use coracle_client::Client;
use coracle_compose::plan::{Request, Survey, is_planned};
use coracle_manifests::compose::change::new_run;
use coracle_manifests::compose::preflight::{Outcome, Preflight};
use coracle_manifests::compose::{by_namespace, fit_to_cluster};
use coracle_manifests::manifest::{ObjectId, RELEASE};
use coracle_manifests::objects::Objects;
use coracle_object::json_fields::text;
use coracle_records::compose_runs::ROLLBACK_PREFIX;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The nodes have the images already.
const PREFLIGHT_WAIT: Duration = Duration::from_mins(2);
const RUN_DIGITS: usize = 12;

/// The release waits, because the cause can be removed at the site.
fn blocked(message: String) -> SiteError {
    SiteError::DryRun {
        message,
        is_final: false,
    }
}

/// Fits the objects to the live projects, and names the runs of their one-shots.
pub async fn plan(
    client: &Client,
    state: &State,
    run: String,
    objects: &mut [Value],
) -> Result<Vec<Survey>, SiteError> {
    let fitted = fit_to_cluster(client, objects).await;
    for warning in fitted.map_err(|error| blocked(error.message))? {
        tracing::warn!("release: {warning}");
    }

    let mut api = Objects::new(client, RELEASE);
    // Each attempt gives a new service the same template, so that a hotfix repeats no one-shot of the undone release.
    let seed = checksum(&json!(["compose", state.site_key]));
    let mut surveys = Vec::new();
    for (namespace, parts) in by_namespace(objects) {
        // The release's own dry run judges the refused objects.
        let found = api.survey(namespace, false, parts, &seed).await?;
        if let Some(error) = found.refused_pods.into_iter().next() {
            return Err(SiteError::DryRun {
                message: error.message,
                is_final: error.is_final,
            });
        }
        for warning in found.warnings {
            tracing::warn!("release: {warning}");
        }
        surveys.push(found.survey);
    }

    let request = Request {
        run,
        ..Request::default()
    };
    for wanted in surveys.iter().flat_map(|survey| &survey.wanted) {
        let id = ObjectId::of(&wanted.object);
        if matches!(id.kind.as_str(), "Deployment" | "Secret")
            && let Some(object) = objects.iter_mut().find(|object| ObjectId::of(object) == id)
        {
            *object = wanted.marked(&request);
        }
    }
    Ok(surveys)
}

/// Names the run of the one-shots that an attempt changes.
pub fn run_name(state: &State, release: &Release, values: &BTreeMap<String, String>) -> String {
    let is_running = |running: &&Attempt| running.release.serial == release.serial;
    if state
        .running
        .as_ref()
        .filter(is_running)
        .is_some_and(|running| running.values != *values)
    {
        return new_run();
    }
    if state.kept.contains(&release.serial) {
        return format!("{ROLLBACK_PREFIX}{}", new_run());
    }

    // All attempts to leave the running release have the same name, so a hotfix repeats no one-shot of the undone one.
    let running = state
        .running
        .as_ref()
        .map(|running| (running.release.serial, &running.values));
    let mut name = checksum(&json!([state.site_key, running]));
    name.truncate(RUN_DIGITS);
    name
}

/// `dropped`: the live objects that the release deletes. Going back to a kept release restores its files in any case.
pub async fn preflight(
    client: &Client,
    surveys: Vec<Survey>,
    dropped: &[Value],
    is_rollback: bool,
) -> Result<(), SiteError> {
    let mut passed = Vec::new();
    for mut survey in surveys {
        let namespace = |object: &Value| text(object, "/metadata/namespace").to_owned();
        let own = survey
            .wanted
            .first()
            .map(|wanted| namespace(&wanted.object));
        let removed = dropped
            .iter()
            .filter(|old| is_planned(old) && Some(namespace(old)) == own);
        survey.removed = removed.cloned().collect();

        let preflight = Preflight::new(client, &survey, !is_rollback).await?;
        match preflight.wait(PREFLIGHT_WAIT).await? {
            Outcome::Passed => {}
            Outcome::Unchecked(warning) => tracing::warn!("release: {warning}"),
            Outcome::Pending => {
                return Err(blocked(
                    "a project's node has not checked its new images and files yet".to_owned(),
                ));
            }
            Outcome::Failed(why) => return Err(blocked(why)),
        }
        passed.push(preflight);
    }

    for preflight in passed {
        preflight.discard().await?;
    }
    Ok(())
}
