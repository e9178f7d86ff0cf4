//! Refuses to delete a CustomResourceDefinition while its objects protect the built-in ingress's routes. They would go
//! with it, and the routes would be served to everybody.

use super::ingress_class::refuse_recreated_gateway_class;
use crate::Api;
use crate::kinds::Kind;
use crate::status::{ApiError, ApiResult};
use crate::stored::decode_stored;
use coracle_ingress_rules::gateway::objects::Labels;
use coracle_ingress_rules::gateway::{
    self, Cluster, ForeignPolicy, Resource, may_define_foreign_policies, resolve,
};
use coracle_object::json_fields::{Fields, present, text};
use coracle_store::Store;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

const CHUNK_ROWS: usize = 16;

impl Api {
    /// `kind` is that of definitions.
    pub(crate) async fn check_definition_deletion(
        &self,
        kind: &'static Kind,
        definition: &Value,
    ) -> ApiResult<()> {
        if present(definition, "/metadata/deletionTimestamp") {
            return Ok(());
        }

        let name = text(definition, "/metadata/name");
        let store = self.inner.store.clone();
        let refusal = if name == gateway::Kind::GatewayClass.definition() {
            guarded_class(&store, name)?
        } else if may_define_foreign_policies(name) {
            let resource = name.to_owned();
            let policy_kind = text(definition, "/spec/names/kind").to_owned();
            let search = move || closed_route(&store, &resource, &policy_kind);
            let found = coracle_containment::spawn_blocking(search).await;
            found.map_err(|error| ApiError::internal(error.to_string()))??
        } else {
            None
        };

        refusal.map_or(Ok(()), |why| {
            let message = format!("{} {name} cannot be deleted, because {why}", kind.kind);
            Err(ApiError::forbidden(message).with_details(kind, name))
        })
    }
}

/// `resource` is a plural with its group, like the name of a definition.
fn objects(store: &Store, resource: &str) -> impl Iterator<Item = ApiResult<Value>> {
    let all = store.scan(&format!("{resource}/"), CHUNK_ROWS);
    all.map(|stored| decode_stored(&stored?.json))
}

/// Explains why one of the classes cannot be deleted.
fn guarded_class(store: &Store, resource: &str) -> ApiResult<Option<String>> {
    for class in objects(store, resource) {
        if let Some(why) = refuse_recreated_gateway_class(&class?) {
            return Ok(Some(why));
        }
    }
    Ok(None)
}

/// Explains which route one of the policies closes.
fn closed_route(store: &Store, resource: &str, policy_kind: &str) -> ApiResult<Option<String>> {
    let mut cluster = Cluster::default();
    for policy in objects(store, resource) {
        let policy = policy?;
        // A deleted policy may wait for a controller that is gone.
        if !present(&policy, "/metadata/deletionTimestamp")
            && let Some(policy) = ForeignPolicy::parse(policy_kind, &policy)
        {
            let policy = Resource::ForeignPolicy(policy);
            cluster.resources.push(Arc::new(policy));
        }
    }
    if cluster.resources.is_empty() {
        return Ok(None);
    }

    let parents = [gateway::Kind::GatewayClass, gateway::Kind::Gateway];
    for kind in parents.into_iter().chain(gateway::Kind::ROUTES) {
        for object in objects(store, &kind.definition()) {
            let parsed = Resource::parse(kind, &object?);
            cluster.resources.push(Arc::new(parsed));
        }
    }
    // Listeners admit routes by these labels.
    for namespace in objects(store, "namespaces") {
        let namespace = namespace?;
        let labels = Labels::deserialize(namespace.field(["metadata", "labels"]));
        cluster.namespaces.insert(
            text(&namespace, "/metadata/name").to_owned(),
            Arc::new(labels.unwrap_or_default()),
        );
    }

    let first = resolve(&cluster).closed_by_policies.pop_first();
    Ok(first.map(|((kind, route), why)| format!("that would open {} {route}: {why}", kind.name())))
}
