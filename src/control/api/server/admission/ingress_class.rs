//! Keeps a class of the built-in ingress while sites rely on its protections. Without the class, a broader
//! route, a class that takes over its name, or a recreated class would serve those sites to everybody.

use crate::Api;
use crate::kinds::Kind;
use crate::status::{ApiError, ApiResult};
use crate::stored::decode_stored;
use coracle_client::back_off::BackOff;
use coracle_client::{Client, PatchType};
use coracle_ingress_rules::annotations::protections;
use coracle_ingress_rules::classes::{CLASS, CONTROLLER, serving_class};
use coracle_ingress_rules::gateway;
use coracle_object::json_fields::{FieldsMut, list, text};
use coracle_store::Store;
use k8s_openapi::api::networking::v1::IngressClass;
use serde_json::{Value, json};
use std::time::Duration;

/// Keeps a deleted class until no Ingress relies on its protections.
/// - On: IngressClass (finalizer)
/// - Set by: The API server
/// - Section: Names that Coracle sets
const FINALIZER: &str = "coracle.dev/ingress-protection";
const CHUNK_ROWS: usize = 16;
/// The keys of Ingresses and of their classes begin with it.
const COMMON_PREFIX: &str = "ingress";
/// Changes within this time are checked together.
const BATCH_DELAY: Duration = Duration::from_millis(100);

impl Api {
    /// Gives a class that is being deleted its finalizer, if it needs one.
    pub(crate) fn hold_ingress_class(&self, kind: &Kind, class: &mut Value) -> ApiResult<()> {
        let refusal = match (kind.group, kind.plural) {
            ("networking.k8s.io", "ingressclasses") if has_protections(class) => {
                refuse_recreated(kind.kind, class, CLASS)
            }
            (gateway::GROUP, "gatewayclasses") => refuse_recreated_gateway_class(class),
            _ => return Ok(()),
        };
        if let Some(why) = refusal {
            return Err(ApiError::forbidden(why).with_details(kind, text(class, "/metadata/name")));
        }

        let mut finalizers = list(class, "/metadata/finalizers").to_vec();
        if !finalizers.contains(&FINALIZER.into()) && is_needed(&self.inner.store, class)? {
            finalizers.push(FINALIZER.into());
            class.set(["metadata", "finalizers"], finalizers);
        }
        Ok(())
    }

    /// Removes the finalizer from classes that protect nothing any more. Runs on the leader, and never returns.
    pub async fn release_ingress_classes(self, client: Client) {
        let store = &self.inner.store;
        let mut back_off = BackOff::default();
        loop {
            let changes = store.watch(COMMON_PREFIX, store.revision());
            match (changes, release_unneeded(store, &client).await) {
                (Ok(mut changes), Ok(())) => {
                    back_off.reset();
                    let _ = changes.next().await;
                    tokio::time::sleep(BATCH_DELAY).await;
                }
                (_, released) => {
                    tracing::debug!(?released, "cannot check deleted IngressClasses yet");
                    tokio::time::sleep(back_off.next_pause()).await;
                }
            }
        }
    }
}

/// Any other GatewayClass takes its Gateways out of service when it goes.
pub(super) fn refuse_recreated_gateway_class(class: &Value) -> Option<String> {
    refuse_recreated(gateway::Kind::GatewayClass.name(), class, gateway::CLASS)
        .filter(|_| text(class, "/spec/controllerName") == gateway::CONTROLLER)
}

/// Why the class cannot be deleted. `recreated` is the name of the class that servers create.
fn refuse_recreated(kind: &str, class: &Value, recreated: &str) -> Option<String> {
    let (name, protections) = (text(class, "/metadata/name"), protections(class));
    (name == recreated && !protections.is_empty()).then(|| {
        format!(
            "{kind} {name} cannot be deleted: a server would recreate it without its protections. To give up the protections, run `kubectl annotate {} {name} {}-`",
            kind.to_ascii_lowercase(),
            protections.join("- ")
        )
    })
}

async fn release_unneeded(store: &Store, client: &Client) -> ApiResult<()> {
    for class in all_classes(store)? {
        let all = list(&class, "/metadata/finalizers");
        let others: Vec<_> = all.iter().filter(|name| **name != FINALIZER).collect();
        if others.len() == all.len() || is_needed(store, &class)? {
            continue;
        }

        let version = text(&class, "/metadata/resourceVersion");
        let patch = json!({"metadata": {"resourceVersion": version, "finalizers": others}});
        let name = text(&class, "/metadata/name");
        let patched = client.patch::<IngressClass>(None, name, None, PatchType::Merge, &patch);
        patched
            .await
            .map_err(|error| ApiError::internal(error.to_string()))?;
    }
    Ok(())
}

pub(super) fn all_classes(store: &Store) -> ApiResult<Vec<Value>> {
    let mut classes = Vec::new();
    for class in store.scan("ingressclasses.networking.k8s.io/", CHUNK_ROWS) {
        classes.push(decode_stored(&class?.json)?);
    }
    Ok(classes)
}

fn has_protections(class: &Value) -> bool {
    text(class, "/spec/controller") == CONTROLLER && !protections(class).is_empty()
}

/// Whether the class protects an Ingress.
fn is_needed(store: &Store, class: &Value) -> ApiResult<bool> {
    if !has_protections(class) {
        return Ok(false);
    }

    let name = text(class, "/metadata/name");
    let classes = all_classes(store)?;
    for stored in store.scan("ingresses.networking.k8s.io/", CHUNK_ROWS) {
        let ingress: Value = decode_stored(&stored?.json)?;
        if serving_class(&ingress, classes.iter())
            .is_some_and(|class| text(class, "/metadata/name") == name)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
