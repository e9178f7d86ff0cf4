//! Puts the request into the restored store, and the place where the repository is now.

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_records::cluster_backup::{ACCESS, NAME, NAMESPACE, ORDER, Order};
use coracle_records::cluster_restore::{self, REQUEST, Request};
use coracle_snapshots::Amendments;
use coracle_verbs::volume::backup::{ClusterPlace, Place};
use serde_json::Value;
use std::path::Path;

/// What the command needs of a snapshot.
#[derive(Default)]
pub struct Contents {
    pub nodes: Vec<String>,
    revision: u64,
    /// The ConfigMap and the Secret of the cluster's backups.
    order: Value,
    access: Value,
}

fn store_key(resource: &str, name: &str) -> String {
    format!("{resource}/{NAMESPACE}/{name}")
}

impl Contents {
    pub fn read(snapshot: &Path) -> Result<Contents, anyhow::Error> {
        let [order_key, access_key] = ["configmaps", "secrets"].map(|kind| store_key(kind, NAME));
        let mut contents = Contents::default();
        let (head, _) = coracle_snapshots::inspect(snapshot, None, |key, json| {
            if let Some(name) = key.strip_prefix("nodes/") {
                contents.nodes.push(name.to_owned());
            } else if key == order_key {
                contents.order = serde_json::from_slice(json)?;
            } else if key == access_key {
                contents.access = serde_json::from_slice(json)?;
            }
            Ok::<(), anyhow::Error>(())
        })?;

        contents.revision = head.revision;
        Ok(contents)
    }

    fn order(&self) -> Result<Order, anyhow::Error> {
        let order = serde_json::from_str(text(self.order.field(["data", ORDER]), ""));
        order.context("the snapshot has no order of backups; choose another with --snapshot")
    }

    /// The options have opened the repository, so they count. restic's image stays unless they name one.
    pub fn place(
        &self,
        options: &Place,
        opened: ClusterPlace,
    ) -> Result<ClusterPlace, anyhow::Error> {
        if options.image.is_some() {
            return Ok(opened);
        }
        Ok(ClusterPlace {
            image: self.order()?.image,
            ..opened
        })
    }

    pub fn amend(
        &self,
        amendments: &mut Amendments<'_>,
        place: &ClusterPlace,
        request: &Request,
    ) -> Result<(), anyhow::Error> {
        let order = Order {
            place: place.name(),
            image: place.image.clone(),
            ..self.order()?
        };
        let mut record = self.order.clone();
        record.set(["data", ORDER], serde_json::to_string(&order)?);
        let mut secret = self.access.clone();
        let access = serde_json::to_vec(&place.access)?;
        secret.set(["data", ACCESS], STANDARD.encode(access));

        let replaced = &mut amendments.replaced;
        replaced.insert(store_key("configmaps", NAME), serde_json::to_vec(&record)?);
        replaced.insert(store_key("secrets", NAME), serde_json::to_vec(&secret)?);

        let data = [(REQUEST.to_owned(), serde_json::to_string(request)?)].into();
        let name = (NAMESPACE, cluster_restore::NAME);
        amendments.add_config_map(name, &data, self.revision, rand::random());
        Ok(())
    }
}
