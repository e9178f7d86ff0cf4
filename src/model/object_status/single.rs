//! Rules for kinds that have no pods, and for deletions.

use crate::ages::{age, since_change, since_edit, since_transition};
use crate::{Assessment, Context, LONG_STEP_SECONDS, STEP_SECONDS};
use coracle_object::conditions::{condition, has_condition};
use coracle_object::json_fields::{list, text};
use coracle_object::quantity::Quantity;
use serde_json::Value;

pub fn deletion(object: &Value, context: &Context<'_>, now: i64) -> Assessment {
    let message = "it is being deleted, but still exists";
    if context.pods.is_some_and(|pods| pods.in_progress > 0) {
        return Assessment::in_progress(message);
    }

    let waited = age(object, "/metadata/deletionTimestamp", now);
    Assessment::waiting(waited, 2 * STEP_SECONDS, message)
}

pub fn node(node: &Value, _: &Context<'_>, now: i64) -> Assessment {
    match text(condition(node, "Ready"), "/status") {
        "True" => Assessment::current(),
        "" => Assessment::waiting(
            since_transition(node, now),
            STEP_SECONDS,
            "it has not reported yet",
        ),
        _ => Assessment::failed("it is not ready"),
    }
}

pub fn service(service: &Value, context: &Context<'_>, now: i64) -> Assessment {
    if text(service, "/spec/type") == "LoadBalancer" {
        address(service, context, now)
    } else {
        Assessment::current()
    }
}

pub fn address(object: &Value, _: &Context<'_>, now: i64) -> Assessment {
    if list(object, "/status/loadBalancer/ingress").is_empty() {
        Assessment::waiting(since_change(object, now), STEP_SECONDS, "it has no address")
    } else {
        Assessment::current()
    }
}

pub fn claim(claim: &Value, _: &Context<'_>, now: i64) -> Assessment {
    match text(claim, "/status/phase") {
        "Lost" => Assessment::failed("its volume is gone"),
        "Bound" => bound_claim(claim, now),
        // The class may wait for a first pod, which then fails in its place. A provisioner is named once it has to act.
        _ if !text(claim, "/spec/storageClassName").is_empty()
            && text(claim, "/spec/volumeName").is_empty()
            && text(
                claim,
                "/metadata/annotations/volume.kubernetes.io~1storage-provisioner",
            )
            .is_empty() =>
        {
            Assessment::current()
        }
        _ => Assessment::waiting(since_change(claim, now), STEP_SECONDS, "it has no volume"),
    }
}

fn bound_claim(claim: &Value, now: i64) -> Assessment {
    let requested = text(claim, "/spec/resources/requests/storage");
    let size = text(claim, "/status/capacity/storage");
    let is_smaller = match (Quantity::parse(size), Quantity::parse(requested)) {
        (Ok(size), Ok(requested)) => size.value() < requested.value(),
        _ => false,
    };

    // A file system that nobody uses grows when it is next mounted.
    if !is_smaller || has_condition(claim, "FileSystemResizePending") {
        return Assessment::current();
    }
    Assessment::waiting(
        since_edit(claim, now),
        LONG_STEP_SECONDS,
        format!("it has {size} of the requested {requested}"),
    )
}

pub fn manifest(manifest: &Value, _: &Context<'_>, now: i64) -> Assessment {
    let applied = condition(manifest, "Applied");
    let message = text(applied, "/message");
    match text(applied, "/reason") {
        "Applied" => Assessment::current(),
        "Failed" | "InvalidSource" => Assessment::failed(message),
        _ => Assessment::waiting(since_transition(manifest, now), 2 * STEP_SECONDS, message),
    }
}

/// Its Job is judged on its own.
pub fn helm_chart(chart: &Value, _: &Context<'_>, now: i64) -> Assessment {
    if has_condition(chart, "Failed") {
        return Assessment::failed("Helm has failed");
    }

    let is_unmanaged = chart
        .pointer("/metadata/annotations/helmcharts.helm.cattle.io~1unmanaged")
        .is_some();
    if is_unmanaged || !text(chart, "/status/jobName").is_empty() {
        return Assessment::current();
    }
    Assessment::waiting(
        since_change(chart, now),
        STEP_SECONDS,
        "no Job has been created for it",
    )
}
