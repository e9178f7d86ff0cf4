//! `/etc/resolv.conf` of a pod.
//! <https://kubernetes.io/docs/concepts/services-networking/dns-pod-service/#pod-s-dns-policy>

use super::compose::is_service;
use super::hostname::host_network;
use k8s_openapi::api::core::v1::{Pod, PodDNSConfigOption};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::IpAddr;

/// The cluster's domain.
const DOMAIN: &str = "cluster.local";
/// Names with fewer dots are tried with the search domains first, such as `web.shop.svc`.
const NDOTS: &str = "ndots:5";
/// Limits of the C library and upstream; further entries are dropped.
const NAMESERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;
const SEARCH_BYTES_MAX: usize = 2048;

/// The contents of a pod's `resolv.conf`.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct ResolvConf {
    nameservers: Vec<String>,
    searches: Vec<String>,
    options: Vec<String>,
    /// Upstream's event messages about dropped entries.
    pub omitted: Vec<String>,
}

/// `host` is the node's own resolv.conf, `cluster` the address of the cluster's DNS.
pub fn resolv_conf(pod: &Pod, host: &str, cluster: IpAddr) -> ResolvConf {
    let spec = pod.spec.as_ref();
    let policy = spec.and_then(|s| s.dns_policy.as_deref());
    let mut resolver = match policy {
        Some("None") => ResolvConf::default(),
        Some("ClusterFirstWithHostNet") => ResolvConf::of_cluster(pod, host, cluster),
        _ if host_network(pod) => ResolvConf::parse(host),
        Some("Default") => ResolvConf::parse(host).without_loopback(cluster),
        _ => ResolvConf::of_cluster(pod, host, cluster),
    };
    if let Some(config) = spec.and_then(|s| s.dns_config.as_ref()) {
        // Docker's `dns_search` replaces the host's domains.
        if is_service(pod) && config.searches.is_some() {
            resolver.searches.retain(|domain| domain.ends_with(DOMAIN));
        }
        resolver
            .nameservers
            .extend(config.nameservers.iter().flatten().cloned());
        resolver
            .searches
            .extend(config.searches.iter().flatten().cloned());
        resolver.set_options(config.options.as_deref().unwrap_or_default());
    }
    resolver.apply_limits();
    resolver
}

impl ResolvConf {
    /// Parses resolv.conf(5): nameservers add up; for other options the last line wins.
    fn parse(text: &str) -> ResolvConf {
        let mut resolver = ResolvConf::default();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            let field = words.next();
            let words = words.map(str::to_owned);
            match field {
                Some("nameserver") => resolver.nameservers.extend(words.take(1)),
                Some("search" | "domain") => resolver.searches = words.collect(),
                Some("options") => resolver.options = words.collect(),
                _ => {}
            }
        }
        resolver
    }

    /// A pod's loopback is not the host's. The cluster's DNS forwards to the resolver there.
    fn without_loopback(mut self, cluster: IpAddr) -> ResolvConf {
        for server in &mut self.nameservers {
            if server
                .parse::<IpAddr>()
                .is_ok_and(|address| address.is_loopback())
            {
                *server = cluster.to_string();
            }
        }
        self
    }

    fn of_cluster(pod: &Pod, host: &str, cluster: IpAddr) -> ResolvConf {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let own = [
            format!("{namespace}.svc.{DOMAIN}"),
            format!("svc.{DOMAIN}"),
            DOMAIN.to_owned(),
        ];
        ResolvConf {
            nameservers: vec![cluster.to_string()],
            searches: own
                .into_iter()
                .chain(ResolvConf::parse(host).searches)
                .collect(),
            options: vec![NDOTS.to_owned()],
            omitted: Vec::new(),
        }
    }

    /// Adds options; each replaces earlier ones of the same name.
    fn set_options(&mut self, options: &[PodDNSConfigOption]) {
        let mut names = BTreeSet::new();
        let mut added = Vec::new();
        for option in options.iter().rev() {
            let Some(name) = option.name.as_deref().filter(|name| names.insert(*name)) else {
                continue;
            };
            added.push(match option.value.as_deref() {
                Some(value) if !value.is_empty() => format!("{name}:{value}"),
                _ => name.to_owned(),
            });
        }
        self.options.retain(|known| {
            !known
                .split(':')
                .next()
                .is_some_and(|name| names.contains(name))
        });
        self.options.extend(added.into_iter().rev());
    }

    /// Removes duplicates and entries beyond the limits.
    fn apply_limits(&mut self) {
        for list in [&mut self.nameservers, &mut self.searches] {
            let mut seen = BTreeSet::new();
            list.retain(|item| seen.insert(item.clone()));
        }
        if self.nameservers.len() > NAMESERVERS_MAX {
            self.nameservers.truncate(NAMESERVERS_MAX);
            self.omitted.push(format!(
                "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: {}",
                self.nameservers.join(" ")
            ));
        }
        let found = self.searches.len();
        self.searches.truncate(SEARCHES_MAX);
        while self.searches.join(" ").len() > SEARCH_BYTES_MAX {
            self.searches.pop();
        }
        if self.searches.len() < found {
            self.omitted.push(format!(
                "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: {}",
                self.searches.join(" ")
            ));
        }
    }

    /// Formats the file.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for server in &self.nameservers {
            let _ = writeln!(text, "nameserver {server}");
        }
        for (field, values) in [("search", &self.searches), ("options", &self.options)] {
            if !values.is_empty() {
                let _ = writeln!(text, "{field} {}", values.join(" "));
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::string_slice)]
    use super::*;
    use serde_json::{Value, json};

    const HOST: &str = "# host\nnameserver 192.168.1.1\nsearch lan\noptions timeout:1\n";
    const CLUSTER: &str = "nameserver 10.43.0.10\nsearch shop.svc.cluster.local svc.cluster.local cluster.local lan\n\
        options ndots:5\n";

    fn of(spec: &Value) -> ResolvConf {
        let mut object = json!({"containers": []});
        json_patch::merge(&mut object, spec);
        let metadata = json!({"name": "web-0", "namespace": "shop"});
        let pod = serde_json::from_value(json!({"metadata": metadata, "spec": object})).unwrap();
        resolv_conf(&pod, HOST, "10.43.0.10".parse().unwrap())
    }

    #[test]
    fn the_file_by_policy() {
        let config = json!({"nameservers": ["1.1.1.1"], "searches": ["a.b", "lan"], "options": [{"name": "timeout", "value": "5"}]});
        for (spec, expected) in [
            (json!({}), CLUSTER),
            (json!({"dnsPolicy": "ClusterFirst"}), CLUSTER),
            (
                json!({"dnsPolicy": "ClusterFirst", "hostNetwork": true}),
                &HOST[7..],
            ),
            (
                json!({"dnsPolicy": "ClusterFirstWithHostNet", "hostNetwork": true}),
                CLUSTER,
            ),
            (json!({"dnsPolicy": "Default"}), &HOST[7..]),
            (json!({"dnsPolicy": "None"}), ""),
            (
                json!({"dnsPolicy": "None", "dnsConfig": config}),
                "nameserver 1.1.1.1\nsearch a.b lan\noptions timeout:5\n",
            ),
            (
                json!({"dnsPolicy": "Default", "dnsConfig": config}),
                "nameserver 192.168.1.1\nnameserver 1.1.1.1\nsearch lan a.b\noptions timeout:5\n",
            ),
            (
                json!({"dnsConfig": {"options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}]}}),
                &CLUSTER.replace("ndots:5", "ndots:2 edns0"),
            ),
        ] {
            assert_eq!(of(&spec).text(), expected, "{spec}");
        }
    }

    #[test]
    fn the_domains_of_a_compose_service_replace_those_of_the_host() {
        let annotations = json!({coracle_records::compose::POD_OPTIONS: "{}"});
        let pod = json!({
            "metadata": {"namespace": "shop", "annotations": annotations},
            "spec": {"containers": [], "dnsConfig": {"searches": ["office"]}},
        });
        let pod = serde_json::from_value(pod).unwrap();
        let text = resolv_conf(&pod, HOST, "10.43.0.10".parse().unwrap()).text();
        assert_eq!(text, CLUSTER.replace(" lan", " office"));
    }

    #[test]
    fn entries_beyond_the_limits_are_dropped_and_reported() {
        let servers: Vec<_> = (1..6).map(|number| format!("10.0.0.{number}")).collect();
        let many: Vec<_> = (0..40).map(|number| format!("{number}.example")).collect();
        let full = of(&json!({"dnsConfig": {"nameservers": servers, "searches": many}}));
        assert_eq!((full.nameservers.len(), full.searches.len()), (3, 32));
        assert!(full.omitted[0].ends_with("line is: 10.43.0.10 10.0.0.1 10.0.0.2"));
        assert!(full.omitted[1].starts_with("Search Line limits were exceeded"));
        let long: Vec<_> = (10..20)
            .map(|n| format!("{n}{}", "a".repeat(238)))
            .collect();
        let full = of(&json!({"dnsConfig": {"searches": long}}));
        assert_eq!(full.searches.len(), 12);
        assert_eq!(full.omitted.len(), 1);
    }

    proptest::proptest! {
        #[test]
        fn any_file_of_the_host_gives_one_within_the_limits(
            host in "(nameserver |search |options |\n| |\\PC){0,200}",
        ) {
            let mut resolver = ResolvConf::parse(&host);
            resolver.apply_limits();
            let written = ResolvConf::parse(&resolver.text());
            proptest::prop_assert!(written.nameservers.len() <= NAMESERVERS_MAX);
            proptest::prop_assert_eq!(written.searches, resolver.searches);
        }
    }
}
