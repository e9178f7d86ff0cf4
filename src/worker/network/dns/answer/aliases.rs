//! Further names of Services, from their annotation: `ALIAS.NAMESPACE.svc.cluster.local`. Pure.

use super::{Records, address_record, service_addresses};
use crate::catalog::View;
use crate::dns::names::DOMAIN;
use hickory_proto::rr::Name;
use std::collections::BTreeSet;

/// The addresses of all Services with this alias. `name` is in the cluster's domain.
pub(super) fn find(name: &Name, view: &View) -> Option<Records> {
    let mut labels = name.iter().rev().skip(DOMAIN.split('.').count());
    if !labels.next()?.eq_ignore_ascii_case(b"svc") {
        return None;
    }
    let namespace = std::str::from_utf8(labels.next()?)
        .ok()?
        .to_ascii_lowercase();
    let mut services = view.with_aliases(&namespace).peekable();
    services.peek()?;

    let labels: Vec<&[u8]> = labels.rev().collect();
    let alias = String::from_utf8(labels.join(&b'.'))
        .ok()?
        .to_ascii_lowercase();
    // A Service keeps its name while it has no endpoints.
    if view.service(&namespace, &alias).is_some() {
        return None;
    }

    let addresses: BTreeSet<_> = services
        .filter(|service| service.aliases.iter().any(|own| **own == *alias))
        .flat_map(service_addresses)
        .collect();
    let records: Vec<_> = addresses
        .into_iter()
        .map(|address| address_record(name, address))
        .collect();
    (!records.is_empty()).then(|| records.into())
}
