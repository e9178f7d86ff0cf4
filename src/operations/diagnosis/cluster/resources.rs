//! The kinds that the API serves, and their paths.

use crate::gather::fetch;
use crate::problem::ObjectName;
use coracle_client::{Client, ClientError, object_path};
use coracle_object::json_fields::{boolean, list, text};
use coracle_object_status::kinds::is_known;
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resource {
    pub api_version: String,
    pub plural: String,
    pub kind: String,
}

impl Resource {
    pub fn new(api_version: &str, plural: &str, kind: &str) -> Resource {
        Resource {
            api_version: api_version.to_owned(),
            plural: plural.to_owned(),
            kind: kind.to_owned(),
        }
    }

    /// The kind as commands name it. Several add-ons have a `Backup`, so a custom kind needs its group.
    pub fn kind_name(&self) -> String {
        let kind = self.kind.to_lowercase();
        match self.api_version.split_once('/') {
            Some((group, _)) if !is_known(&self.api_version, &self.kind) => {
                format!("{kind}.{group}")
            }
            _ => kind,
        }
    }

    /// The path of one object, or of all.
    pub fn path(&self, object: Option<&ObjectName>) -> String {
        let namespace = object
            .map(|object| &*object.namespace)
            .filter(|name| !name.is_empty());
        self.path_of(namespace, object.map(|object| &*object.name))
    }

    /// The path of all objects, or of those in one namespace.
    pub fn collection(&self, namespace: Option<&str>) -> String {
        self.path_of(namespace, None)
    }

    fn path_of(&self, namespace: Option<&str>, name: Option<&str>) -> String {
        let (group, version) = self
            .api_version
            .split_once('/')
            .unwrap_or(("", &self.api_version));
        object_path(group, version, &self.plural, namespace, name, None)
    }
}

#[derive(Debug)]
pub struct Served {
    pub resource: Resource,
    pub is_namespaced: bool,
}

/// Asks once for each group and version.
#[derive(Debug, Default)]
pub struct Discovery(BTreeMap<String, Vec<Served>>);

impl Discovery {
    pub async fn served(
        &mut self,
        client: &Client,
        api_version: &str,
    ) -> Result<&[Served], ClientError> {
        if !self.0.contains_key(api_version) {
            let root = if api_version.contains('/') {
                "apis"
            } else {
                "api"
            };
            let answer = match fetch(client, &format!("/{root}/{api_version}"), &[]).await {
                Err(error) if error.is_not_found() => return Ok(&[]),
                answer => answer?,
            };

            let entries = list(&answer, "/resources").iter();
            let served = entries
                .filter(|entry| !text(entry, "/name").contains('/'))
                .map(|entry| Served {
                    resource: Resource::new(
                        api_version,
                        text(entry, "/name"),
                        text(entry, "/kind"),
                    ),
                    is_namespaced: boolean(entry, "/namespaced"),
                });
            self.0.insert(api_version.to_owned(), served.collect());
        }
        Ok(self.0.get(api_version).map_or(&[], Vec::as_slice))
    }
}
