//! Reads classes, Gateways, routes and policies, as far as the cluster has their definitions and the user the rights.

use super::JUDGED;
use super::objects::{GatewayApi, KnownGateways};
use crate::cluster::resources::Discovery;
use crate::gather::each;
use coracle_client::{Client, ClientError, object_path};
use coracle_ingress_rules::gateway::{GROUP, Kind};

impl GatewayApi {
    /// Returns each failed request, with what it has asked for.
    pub async fn read(
        &mut self,
        client: &Client,
        namespace: Option<&str>,
    ) -> Vec<(&'static str, ClientError)> {
        // A user without rights is refused even for a kind that does not exist, so discovery comes first.
        let mut discovery = Discovery::default();
        let served = match discovery.served(client, &format!("{GROUP}/v1")).await {
            Ok(served) => served,
            Err(error) => return vec![("Gateway API", error)],
        };
        let is_served = |kind: &Kind| served.iter().any(|one| one.resource.kind == kind.name());

        // The time of an object's last edit decides whether its controller is late.
        let client = &client.clone().with_managed_fields();
        self.namespace = namespace.map(str::to_owned);
        let mut errors = Vec::new();
        for kind in JUDGED.into_iter().filter(is_served) {
            let read = match kind {
                Kind::GatewayClass => self.read_classes(client).await,
                Kind::Gateway => self.read_gateways(client, namespace).await,
                _ => self.list(client, kind, namespace).await,
            };
            errors.extend(read.err().map(|error| (kind.plural(), error)));
        }
        errors
    }

    async fn read_classes(&mut self, client: &Client) -> Result<(), ClientError> {
        self.classes.get_or_insert_default();
        let read = self.list(client, Kind::GatewayClass, None).await;
        read.inspect_err(|_| self.classes = None)
    }

    /// Routes attach to the Gateways of other namespaces too, so it reads all if it may.
    async fn read_gateways(
        &mut self,
        client: &Client,
        namespace: Option<&str>,
    ) -> Result<(), ClientError> {
        self.known_gateways = match self.list(client, Kind::Gateway, None).await {
            Ok(()) => KnownGateways::All,
            Err(error) if error.code() == Some(403) && namespace.is_some() => {
                self.list(client, Kind::Gateway, namespace).await?;
                KnownGateways::OfNamespace
            }
            Err(error) => return Err(error),
        };
        Ok(())
    }

    async fn list(
        &mut self,
        client: &Client,
        kind: Kind,
        namespace: Option<&str>,
    ) -> Result<(), ClientError> {
        let path = object_path(GROUP, kind.version(), kind.plural(), namespace, None, None);
        each(client, &path, &mut |object| self.add(kind, &object)).await
    }
}
