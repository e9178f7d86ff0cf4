//! Notices that another load balancer, such as MetalLB, serves a Service.
//!
//! Only changes that this leader sees count. An address that it merely finds may come from a controller that was
//! uninstalled, and one that still runs writes it again.

use super::{is_api_address, is_left_to_rival, is_ours};
use crate::action::Target;
use crate::cluster_state::{Change, Diff, Key};
use coracle_records::contention::{UNKNOWN_MANAGER, is_own_manager};
use k8s_openapi::Resource;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};
use std::collections::BTreeMap;

/// The other controller's field manager for each Service, until the Service's annotation has it.
#[derive(Debug, Default)]
pub struct Rivals(BTreeMap<Key, String>);

impl Rivals {
    pub fn of(&self, service: &Key) -> Option<&str> {
        self.0.get(service).map(String::as_str)
    }

    pub fn observe(&mut self, change: &Change) {
        match change {
            Change::Service(diff) => self.observe_service(diff),
            // The pool may have been `none`.
            Change::Pool(_) => self.0.clear(),
            _ => {}
        }
    }

    /// Notes that somebody keeps undoing this object's status, as MetalLB does while it has no address to give.
    pub fn observe_contested_status(&mut self, target: &Target) {
        if target.kind == Service::KIND {
            self.0
                .entry(target.key())
                .or_insert_with(|| UNKNOWN_MANAGER.to_owned());
        }
    }

    fn observe_service(&mut self, diff: &Diff<Service>) {
        let Some(key) = diff.key() else {
            return;
        };
        let served = diff.new.as_deref().filter(|service| may_give_way(service));
        let (Some(old), Some(new)) = (diff.old.as_deref(), served) else {
            self.0.remove(&key);
            return;
        };

        if !addresses(old).eq(addresses(new))
            && let Some(manager) = foreign_manager(new)
        {
            self.0.insert(key, manager.to_owned());
        }
    }
}

pub fn may_give_way(service: &Service) -> bool {
    is_ours(service) && !is_api_address(service) && !is_left_to_rival(service)
}

fn addresses(service: &Service) -> impl Iterator<Item = &String> {
    let status = service
        .status
        .as_ref()
        .and_then(|status| status.load_balancer.as_ref());
    let entries = status
        .into_iter()
        .flat_map(|status| status.ingress.iter().flatten());
    entries.filter_map(|LoadBalancerIngress { ip, hostname, .. }| ip.as_ref().or(hostname.as_ref()))
}

fn foreign_manager(service: &Service) -> Option<&str> {
    service
        .metadata
        .managed_fields
        .iter()
        .flatten()
        .find_map(|entry| {
            let fields = &entry.fields_v1.as_ref()?.0;
            fields
                .get("f:status")?
                .get("f:loadBalancer")?
                .get("f:ingress")?;
            entry
                .manager
                .as_deref()
                .filter(|name| !is_own_manager(name))
        })
}
