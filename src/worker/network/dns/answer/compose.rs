//! Answers a Compose service as Docker does: by its networks, and also for names without a domain. Pure.

use super::service_addresses;
use crate::catalog::{ServiceEndpoints, View};
use crate::dns::names::DOMAIN;
use coracle_records::compose_network::Memberships;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The Compose service that has sent a question.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asker {
    pub namespace: String,
    /// The name of its headless Service.
    pub service: String,
}

/// `name` is in lower case, without its last dot. `None`: the usual rules apply. Without addresses, the name does not exist.
pub fn addresses(name: &str, asker: &Asker, view: &View) -> Option<BTreeSet<IpAddr>> {
    let namespace = asker.namespace.as_str();
    let searched = name.strip_suffix(&format!(".{namespace}.svc.{DOMAIN}"));
    let short = searched.unwrap_or(name);
    let all = |services: Vec<&ServiceEndpoints>| {
        services.into_iter().flat_map(service_addresses).collect()
    };

    // A Service that a person has added wins over aliases.
    let by_long_name = by_long_name(short, namespace, view);
    let is_added = view
        .service(namespace, short)
        .is_some_and(|service| service.memberships.is_none());
    let own = view
        .service(namespace, &asker.service)
        .and_then(|service| service.memberships.as_deref());
    if let Some(own) = own.filter(|_| !is_added) {
        let neighbours = neighbours(short, namespace, own, view);
        if !neighbours.is_empty() {
            let seen = |service| addresses_for(service, namespace, own);
            return Some(neighbours.into_iter().flat_map(seen).collect());
        }
        // The others are on networks that it cannot reach.
        let has_networks = |service: &&ServiceEndpoints| {
            service
                .memberships
                .as_ref()
                .is_some_and(|its| !its.networks.is_empty())
        };
        if !own.networks.is_empty()
            && !by_long_name.is_empty()
            && by_long_name.iter().all(has_networks)
        {
            return searched.map(|_| BTreeSet::new());
        }
    }
    if searched.is_some() {
        return None;
    }

    let of_project = short
        .split_once('.')
        .and_then(|(service, project)| view.service(project, service));
    let of_project = of_project.filter(|service| !service.aliases.is_empty());
    let found = if by_long_name.is_empty() {
        vec![of_project?.as_ref()]
    } else {
        by_long_name
    };
    Some(all(found))
}

/// A fixed address takes the place of the pod's IPv4 address, for the project's services on that network.
fn addresses_for(service: &ServiceEndpoints, namespace: &str, own: &Memberships) -> Vec<IpAddr> {
    let networks = service.memberships.iter().flat_map(|its| &its.networks);
    let fixed = networks
        .filter(|(name, _)| {
            &*service.namespace == namespace
                && own.networks.get(*name).is_some_and(|ours| ours.has_subnet)
        })
        .find_map(|(_, network)| network.address);

    let addresses = service_addresses(service).into_iter();
    let replaced = |address: IpAddr| {
        fixed
            .filter(|_| address.is_ipv4())
            .map_or(address, IpAddr::V4)
    };
    addresses.map(replaced).collect()
}

/// Whether all of its networks are internal. Its questions could carry data out of them.
pub fn is_internal(asker: &Asker, view: &View) -> bool {
    let service = view.service(&asker.namespace, &asker.service);
    let own = service.and_then(|service| service.memberships.as_deref());
    own.is_some_and(|own| {
        !own.networks.is_empty() && own.networks.values().all(|network| network.is_internal)
    })
}

/// The Services that `NAME.NAMESPACE.svc` leads to.
fn by_long_name<'a>(name: &str, namespace: &str, view: &'a View) -> Vec<&'a ServiceEndpoints> {
    let has_alias =
        |service: &&ServiceEndpoints| service.aliases.iter().any(|alias| **alias == *name);
    match view.service(namespace, name) {
        Some(service) => vec![service],
        None => view.in_namespace(namespace).filter(has_alias).collect(),
    }
}

/// The services of this name on the asker's networks. Another project's count only if its own has none, and only for names without a
/// dot, so that no project can take a name of the internet from another.
fn neighbours<'a>(
    name: &str,
    namespace: &str,
    own: &Memberships,
    view: &'a View,
) -> Vec<&'a ServiceEndpoints> {
    if let Some(target) = own.links.get(name) {
        return Vec::from_iter(view.service(namespace, target).map(AsRef::as_ref));
    }
    let has_name = |service: &&ServiceEndpoints| {
        let mut networks = service.memberships.iter().flat_map(|its| &its.networks);
        networks.any(|(network, theirs)| {
            let is_joined = own.networks.get(network).is_some_and(|ours| {
                &*service.namespace == namespace || ours.is_shared && theirs.is_shared
            });
            is_joined && theirs.names.contains(name)
        })
    };

    let in_project: Vec<_> = view.in_namespace(namespace).filter(has_name).collect();
    if !in_project.is_empty() || name.contains('.') {
        return in_project;
    }
    view.services()
        .iter()
        .map(AsRef::as_ref)
        .filter(has_name)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_records::compose::ALIASES;
    use coracle_records::compose_network::NETWORKS;
    use serde_json::{Value, json};
    use std::sync::Arc;

    fn service(
        number: u8,
        namespace: &str,
        name: &str,
        memberships: &Value,
    ) -> Arc<ServiceEndpoints> {
        let mut annotations = json!({ALIASES: format!("{namespace}-{name}-1")});
        if !memberships.is_null() {
            annotations[NETWORKS] = memberships.to_string().into();
        }
        let metadata = json!({"namespace": namespace, "name": name, "annotations": annotations});
        let service =
            json!({"metadata": metadata, "spec": {"clusterIP": format!("10.43.0.{number}")}});
        Arc::new(ServiceEndpoints {
            service: Arc::new(serde_json::from_value(service).unwrap()),
            slices: Box::default(),
        })
    }

    #[test]
    fn a_service_finds_only_its_neighbours() {
        let on = |network: &str, is_shared: bool, names: &[&str]| json!({"networks": {network: {"isShared": is_shared, "names": names}}});
        let mut proxy = on("x", false, &["proxy"]);
        proxy["networks"]["web"] = json!({"isShared": true, "names": ["proxy"]});
        proxy["links"] = json!({"linked": "db-y"});
        let view = View::new([
            service(1, "home", "proxy", &proxy),
            service(2, "home", "db-x", &on("x", false, &["db-x", "db"])),
            service(3, "home", "db-y", &on("y", false, &["db-y", "db"])),
            service(4, "home", "on-host", &json!({})),
            service(
                5,
                "vault",
                "vault",
                &on("web", true, &["vault", "db", "example.com"]),
            ),
            service(6, "other", "intruder", &on("x", true, &["intruder"])),
            service(7, "old", "app", &Value::Null),
            service(8, "old", "db", &Value::Null),
        ]);

        for (namespace, asker, name, expected) in [
            ("home", "proxy", "db", Some("2")),
            ("home", "db-y", "db.home.svc.cluster.local", Some("3")),
            ("home", "proxy", "linked", Some("3")),
            ("home", "db-x", "linked", None),
            ("home", "proxy", "db-y", None),
            ("home", "proxy", "db-y.home.svc.cluster.local", Some("")),
            ("home", "proxy", "on-host", Some("4")),
            ("home", "proxy", "vault", Some("5")),
            ("home", "db-x", "vault", None),
            ("home", "proxy", "vault.vault", Some("5")),
            ("home", "proxy", "example.com", None),
            ("home", "proxy", "intruder", None),
            ("old", "app", "db", Some("8")),
            ("old", "app", "old-db-1", Some("8")),
            ("old", "app", "db.old.svc.cluster.local", None),
        ] {
            let asker = Asker {
                namespace: namespace.to_owned(),
                service: asker.to_owned(),
            };
            let found = addresses(name, &asker, &view);
            let found = found.map(|all| {
                all.iter()
                    .map(ToString::to_string)
                    .collect::<String>()
                    .replace("10.43.0.", "")
            });
            assert_eq!(found.as_deref(), expected, "{asker:?} {name}");
        }
    }
}
