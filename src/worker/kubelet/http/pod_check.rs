//! Says whether this node could start the pod of a Compose service, before its predecessor stops. Starts nothing.

use super::info::answer;
use super::{HttpError, Server, covered_files};
use crate::resources::admit;
use crate::spec::build::sandbox_spec;
use crate::spec::resources::container_resources;
use crate::spec::{ConfigError, compose, containers, security};
use crate::sync::context::Context;
use crate::volumes::host_path;
use ::http::Response;
use axum::body::Body;
use axum::extract::State;
use coracle_oci::ImageConfig;
use coracle_records::compose::NodeCheck;
use coracle_runtime::{ContainerTrial, apparmor};
use k8s_openapi::api::core::v1::{Container, Pod};
use serde_json::json;
use std::path::Path;

/// The API's limit for an object.
const POD_BYTES_MAX: usize = 3 << 20;

pub async fn check(State(server): State<Server>, body: Body) -> Result<Response<Body>, HttpError> {
    let invalid = |why: String| HttpError::bad_request(format!("invalid pod: {why}"));
    let body = axum::body::to_bytes(body, POD_BYTES_MAX).await;
    let body = body.map_err(|error| invalid(error.to_string()))?;
    let pod: Pod = serde_json::from_slice(&body).map_err(|error| invalid(error.to_string()))?;

    let checked = coracle_containment::spawn_blocking(move || {
        covered_files::find(&server.ctx, &pod).map(|covered| NodeCheck {
            refusal: try_pod(&server.ctx, &pod).err().map(|error| error.0),
            covered,
        })
    });
    let checked = checked
        .await
        .map_err(|error| HttpError::internal(error.to_string()))?;
    let check = checked.map_err(|error| HttpError::internal(error.to_string()))?;
    Ok(answer(&json!(check)))
}

fn try_pod(ctx: &Context, pod: &Pod) -> Result<(), ConfigError> {
    check_labels(ctx, pod)?;
    check_host_paths(pod)?;
    admit::security::admit(pod, &ctx.policy).map_err(|failure| ConfigError(failure.message))?;
    compose::check_ipv6(&compose::pod_options(pod)?, &ctx.facts)?;

    let sandbox = sandbox_spec(pod, &ctx.facts.name, String::new()).map_err(ConfigError)?;
    let trials = containers(pod).map(|(_, container)| trial_of(ctx, pod, container));
    let trials = trials.collect::<Result<Vec<_>, _>>()?;
    coracle_runtime::try_pod(&sandbox, &trials).map_err(ConfigError)
}

/// Compares only the labels that the node sets itself, such as its architecture.
fn check_labels(ctx: &Context, pod: &Pod) -> Result<(), ConfigError> {
    let selector = pod.spec.iter().flat_map(|spec| &spec.node_selector);
    for (key, wanted) in selector.flatten() {
        if let Some(own) = ctx.labels.get(key).filter(|own| *own != wanted) {
            return Err(ConfigError(format!(
                "its `platform` needs {key}={wanted}, but the node has {own}; remove that key to run the node's own image"
            )));
        }
    }
    Ok(())
}

/// Only those that must exist, because the others would be created.
fn check_host_paths(pod: &Pod) -> Result<(), ConfigError> {
    let volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    for source in volumes.filter_map(|volume| volume.host_path.as_ref()) {
        if let Some(kind @ ("Directory" | "File")) = source.type_.as_deref() {
            host_path::prepare(Path::new(&source.path), kind)
                .map_err(|error| ConfigError(error.to_string()))?;
        }
    }
    Ok(())
}

fn trial_of(
    ctx: &Context,
    pod: &Pod,
    container: &Container,
) -> Result<ContainerTrial, ConfigError> {
    check_profile(container)?;
    let options = compose::options(pod, &container.name)?.unwrap_or_default();
    let mut resources = container_resources(pod, container, ctx.facts.memory_capacity_bytes);
    compose::extend_resources(&mut resources, &options);

    Ok(ContainerTrial {
        security: security::security(pod, container, &ImageConfig::default(), &ctx.policy)?,
        resources,
        rlimits: compose::rlimits(&options).collect(),
        devices: compose::devices(pod, &options)?,
    })
}

fn check_profile(container: &Container) -> Result<(), ConfigError> {
    let context = container.security_context.as_ref();
    let profile = context.and_then(|context| context.app_armor_profile.as_ref());
    let Some(name) = profile.and_then(|profile| profile.localhost_profile.as_ref()) else {
        return Ok(());
    };
    match apparmor::is_loaded(name) {
        Ok(true) => Ok(()),
        Ok(false) => Err(ConfigError(format!(
            "the AppArmor profile {name} is not loaded; load it with `apparmor_parser`"
        ))),
        Err(error) => Err(ConfigError(format!(
            "cannot look for the AppArmor profile {name}: {error}"
        ))),
    }
}
