//! A lock in a Lease of `kube-system`. Its users decide when another holder counts as gone.

use coracle_client::stored::{self, NAMESPACE};
use coracle_client::{Client, ClientError, DeleteParams, optional};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};

pub struct LeaseLock {
    client: Client,
    name: &'static str,
}

impl LeaseLock {
    pub fn new(client: &Client, name: &'static str) -> LeaseLock {
        let client = client.clone();
        LeaseLock { client, name }
    }

    pub async fn read(&self) -> Result<Lease, ClientError> {
        self.client.get(Some(NAMESPACE), self.name).await
    }

    /// Takes or renews the lock. It fails with a conflict unless the Lease is still as `seen`, so only one rival wins.
    pub async fn take(&self, spec: LeaseSpec, seen: Option<&Lease>) -> Result<(), ClientError> {
        let mut lease = Lease::default();
        lease.metadata.name = Some(self.name.to_owned());
        lease.metadata.namespace = Some(NAMESPACE.to_owned());
        lease.metadata.resource_version =
            seen.and_then(|seen| seen.metadata.resource_version.clone());
        lease.spec = Some(spec);
        stored::write(&self.client, &lease).await.map(drop)
    }

    pub async fn release(&self) -> Result<(), ClientError> {
        let params = DeleteParams::default();
        let deleting = self
            .client
            .delete::<Lease>(Some(NAMESPACE), self.name, &params);
        optional(deleting.await).map(drop)
    }
}
