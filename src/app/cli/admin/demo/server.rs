//! The demo's connection to its API server.

use super::objects::NAMESPACE;
use super::print_line;
use anyhow::Context;
use coracle_client::Client;
use coracle_client::https::HttpsTransport;
use coracle_client::kubeconfig::{self, Sources};
use coracle_kubectl::connect::Session;
use coracle_kubectl::discovery::{Discovery, Resource};
use coracle_kubectl::object_ref::ObjectRef;
use coracle_kubectl::verbs::apply::Target;
use coracle_kubectl::verbs::write_args::{Validate, WriteArgs};
use coracle_object::json_fields;
use serde_json::Value;
use std::path::Path;

pub struct Server {
    pub session: Session,
    discovery: Discovery,
}

impl Server {
    pub async fn connect(kubeconfig: &Path) -> Result<Server, anyhow::Error> {
        let sources = Sources {
            explicit: Some(kubeconfig.to_owned()),
            ..Sources::default()
        };
        let endpoint = kubeconfig::load(&sources, None)?;
        let session = Session {
            certificate_authority: None,
            client: Client::new(HttpsTransport::new(&endpoint)?),
            namespace: NAMESPACE.to_owned(),
            namespace_explicit: false,
        };
        let discovery = Discovery::load(&session.client).await?;
        Ok(Server { session, discovery })
    }

    pub fn resource(&self, object: &Value) -> Result<&Resource, anyhow::Error> {
        let text = |field: &str| object[field].as_str().unwrap_or_default();
        let (version, kind) = (text("apiVersion"), text("kind"));
        let found = self.discovery.by_kind(version, kind);
        found.with_context(|| format!("the server has no {kind} in {version}"))
    }

    /// Applies an object like `coracle apply`, and prints the result.
    pub async fn apply(&self, object: &Value) -> Result<(), anyhow::Error> {
        let reference = ObjectRef {
            resource: self.resource(object)?.clone(),
            namespace: NAMESPACE.to_owned(),
            name: json_fields::text(object, "/metadata/name").to_owned(),
        };
        let target = Target {
            session: &self.session,
            reference: &reference,
            write: &WriteArgs::default(),
            validate: Validate::Strict,
        };
        let label = reference.label();
        let applied = target.apply(object).await;
        let applied = applied.with_context(|| label.clone())?;
        print_line(&format!("{label} {}", applied.done));
        Ok(())
    }
}
