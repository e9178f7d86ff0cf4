//! MetalLB's annotations, with which Services choose addresses and share them. Pure functions.
//! <https://metallb.io/usage/>

use super::addresses::ports;
use k8s_openapi::api::core::v1::Service;
use std::collections::BTreeSet;

/// Charts use both the current domain and the former one.
fn annotation<'a>(service: &'a Service, name: &str) -> Option<&'a str> {
    let all = service.metadata.annotations.as_ref()?;
    let found = ["metallb.io", "metallb.universe.tf"]
        .iter()
        .find_map(|domain| all.get(&format!("{domain}/{name}")));
    found
        .map(|value| value.trim())
        .filter(|value| !value.is_empty())
}

/// The requested addresses, separated by commas.
pub fn requested(service: &Service) -> Option<&str> {
    let of_spec = service
        .spec
        .as_ref()
        .and_then(|spec| spec.load_balancer_ip.as_deref());
    annotation(service, "loadBalancerIPs").or(of_spec.filter(|address| !address.is_empty()))
}

/// Services with the same key want to share an address.
pub fn key(service: &Service) -> Option<&str> {
    annotation(service, "allow-shared-ip")
}

/// Why two Services cannot have the same address; `None`: they can.
pub fn obstacle(one: &Service, other: &Service) -> Option<String> {
    if key(one).is_none() || key(one) != key(other) {
        return Some(
            "to share it, give both the same annotation metallb.io/allow-shared-ip".to_owned(),
        );
    }
    let theirs: BTreeSet<_> = ports(other).collect();
    if let Some((protocol, port)) = ports(one).find(|port| theirs.contains(port)) {
        return Some(format!("both use port {port}/{protocol}"));
    }
    // One node announces the address, so it must be able to serve both.
    let own_pods = |service: &Service| {
        let spec = service
            .spec
            .as_ref()
            .filter(|spec| spec.external_traffic_policy.as_deref() == Some("Local"))?;
        Some((service.metadata.namespace.clone(), spec.selector.clone()))
    };
    (own_pods(one) != own_pods(other)).then(|| {
        "with externalTrafficPolicy Local, both need that policy and the same pods".to_owned()
    })
}
