//! The objects that the rules read: from the store in a trial, and from the API while the previous release runs.

use super::name_of;
use anyhow::Context;
use coracle_client::{Client, ListParams};
use coracle_helm_charts::chart::CHARTS;
use coracle_store::{Key, Store};
use serde_json::Value;
use std::collections::BTreeMap;

const CHUNK_ROWS: usize = 16;

/// The store's name of each kind, its path in the API, and a selector for large kinds.
#[rustfmt::skip]
const COLLECTIONS: [(&str, &str, Option<&str>); 12] = [
    ("nodes", "/api/v1/nodes", None),
    ("pods", "/api/v1/pods", None),
    ("services", "/api/v1/services", None),
    ("persistentvolumes", "/api/v1/persistentvolumes", None),
    ("persistentvolumeclaims", "/api/v1/persistentvolumeclaims", None),
    ("configmaps", "/api/v1/namespaces/kube-system/configmaps", None),
    ("deployments.apps", "/apis/apps/v1/deployments", None),
    ("cronjobs.batch", "/apis/batch/v1/cronjobs", None),
    ("ingresses.networking.k8s.io", "/apis/networking.k8s.io/v1/ingresses", None),
    ("ingressclasses.networking.k8s.io", "/apis/networking.k8s.io/v1/ingressclasses", None),
    ("helmcharts.helm.cattle.io", CHARTS, None),
    ("customresourcedefinitions.apiextensions.k8s.io", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
        Some("metadata.name=serverstransports.traefik.io")),
];

type Scan<'a> = Box<dyn Iterator<Item = Result<Value, anyhow::Error>> + 'a>;

/// Objects by their keys in the store.
pub trait Objects {
    /// Null if the object does not exist.
    fn read(&self, key: &str) -> Result<Value, anyhow::Error>;

    fn scan<'a>(&'a self, prefix: &'a str) -> Scan<'a>;
}

impl Objects for Store {
    fn read(&self, key: &str) -> Result<Value, anyhow::Error> {
        match self.get(&Key(key.to_owned()))? {
            Some(stored) => Ok(serde_json::from_slice(&stored.json)?),
            None => Ok(Value::Null),
        }
    }

    fn scan<'a>(&'a self, prefix: &'a str) -> Scan<'a> {
        let rows = Store::scan(self, prefix, CHUNK_ROWS);
        Box::new(rows.map(|stored| Ok(serde_json::from_slice(&stored?.json)?)))
    }
}

/// The objects of [`COLLECTIONS`].
#[derive(Default)]
pub struct Listed(BTreeMap<String, Value>);

impl Listed {
    pub async fn fetch(client: &Client) -> Result<Listed, anyhow::Error> {
        let mut listed = Listed::default();
        for (kind, path, selector) in COLLECTIONS {
            let params = ListParams {
                field_selector: selector.map(str::to_owned),
                ..ListParams::default()
            };
            match client.list_at(path, &params).await {
                Ok((items, _)) => listed.add(kind, items),
                // A cluster need not have this definition.
                Err(error) if path == CHARTS && error.is_not_found() => {}
                Err(error) => return Err(error).with_context(|| format!("cannot list {kind}")),
            }
        }
        Ok(listed)
    }

    pub fn add(&mut self, kind: &str, items: Vec<Value>) {
        for item in items {
            self.0.insert(format!("{kind}/{}", name_of(&item)), item);
        }
    }
}

impl Objects for Listed {
    fn read(&self, key: &str) -> Result<Value, anyhow::Error> {
        Ok(self.0.get(key).cloned().unwrap_or_default())
    }

    fn scan<'a>(&'a self, prefix: &'a str) -> Scan<'a> {
        let found = self
            .0
            .iter()
            .filter(move |(key, _)| key.starts_with(prefix));
        Box::new(found.map(|(_, object)| Ok(object.clone())))
    }
}
