//! Decides whether the pool has an address to spare for the ingress. Pure.
//!
//! Nobody has asked for that address, so every other Service comes first until the ingress serves a site there.

use super::state::{State, has_our_name};
use coracle_object::json_fields::{Fields, list, text};
use coracle_records::annotations::API_ADDRESS_CLASS;
use coracle_records::annotations::ingress::CHOSEN_ADDRESSES;
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::{AddrParseError, IpAddr};
use std::str::FromStr;

/// The value of `--ingress-address`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AddressChoice {
    Auto,
    None,
    Fixed(Vec<IpAddr>),
}

impl FromStr for AddressChoice {
    type Err = AddrParseError;

    fn from_str(text: &str) -> Result<AddressChoice, AddrParseError> {
        match text {
            "auto" => Ok(AddressChoice::Auto),
            "none" => Ok(AddressChoice::None),
            _ => {
                let addresses = text.split(',').map(|address| address.trim().parse());
                addresses
                    .collect::<Result<_, _>>()
                    .map(AddressChoice::Fixed)
            }
        }
    }
}

/// The addresses that a Service asks for, separated by commas.
pub fn requested(service: &Value) -> Option<&str> {
    let places = [
        service.field(["metadata", "annotations", CHOSEN_ADDRESSES]),
        service.field([
            "metadata",
            "annotations",
            "metallb.universe.tf/loadBalancerIPs",
        ]),
        service.field(["spec", "loadBalancerIP"]),
    ];
    places
        .into_iter()
        .filter_map(Value::as_str)
        .find(|addresses| !addresses.trim().is_empty())
}

fn allocated(service: &Value) -> impl Iterator<Item = IpAddr> {
    let entries = list(service, "/status/loadBalancer/ingress").iter();
    entries.filter_map(|entry| text(entry, "/ip").parse().ok())
}

pub fn has_address(state: &State) -> bool {
    let mut own = state.service().into_iter().flat_map(allocated);
    state
        .pool()
        .is_some_and(|pool| own.any(|address| pool.contains(address)))
}

pub fn has_spare_address(state: &State) -> bool {
    let Some(pool) = state.pool() else {
        return false;
    };
    let in_pool = |service| allocated(service).filter(|address| pool.contains(*address));
    let others = state.services.objects().values().filter(|service| {
        !has_our_name(service)
            && ["", API_ADDRESS_CLASS].contains(&text(service, "/spec/loadBalancerClass"))
    });
    let own: BTreeSet<IpAddr> = state.service().into_iter().flat_map(in_pool).collect();
    let taken: BTreeSet<IpAddr> = others.clone().flat_map(in_pool).collect();

    let mut needed = taken.iter().filter(|address| address.is_ipv4()).count();
    for waiting in others.filter(|service| in_pool(service).next().is_none()) {
        match requested(waiting).map(str::parse) {
            None => {
                needed += usize::from(
                    list(waiting, "/spec/ipFamilies")
                        .iter()
                        .any(|family| family == "IPv4"),
                );
            }
            Some(Ok(AddressChoice::Fixed(wanted))) => {
                let can_get = wanted
                    .iter()
                    .all(|address| pool.contains(*address) && !taken.contains(address));
                // Without an address yet, we could be given the one that it waits for.
                if can_get && (own.is_empty() || wanted.iter().any(|address| own.contains(address)))
                {
                    return false;
                }
            }
            Some(_) => {}
        }
    }
    (needed as u128) < pool.count(true)
}
