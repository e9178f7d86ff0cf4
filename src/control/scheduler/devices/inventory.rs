//! The devices that drivers offer, read from their ResourceSlices.

use super::DeviceCache;
use crate::pod_and_node_info::NodeInfo;
use coracle_object::json_fields::{Fields, boolean, integer, list, map, text};
use coracle_object::node_selector;
use coracle_object::quantity::Quantity;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Debug)]
pub struct Device<'a> {
    pub driver: &'a str,
    pub pool: &'a str,
    pub name: &'a str,
    pub spec: &'a Value,
    /// The slice's spec or the device: whichever says which nodes reach it.
    pub place: &'a Value,
    pub taints: Vec<&'a Value>,
    /// What it takes of its pool's shared counters: their set and name, the amount, and how much there is.
    pub counters: Vec<((&'a str, &'a str), i128, i128)>,
}

pub fn amount(text: &Value) -> i128 {
    text.as_str()
        .and_then(|text| Quantity::parse(text).ok())
        .map_or(0, |quantity| quantity.nano)
}

/// The devices of the newest generation of each pool, if all its slices are there.
pub fn devices(cache: &DeviceCache) -> Vec<Device<'_>> {
    let mut pools: BTreeMap<(&str, &str), Vec<&Value>> = BTreeMap::new();
    for spec in cache.slices.objects().values().map(|slice| &slice["spec"]) {
        pools
            .entry((text(spec, "/driver"), text(spec, "/pool/name")))
            .or_default()
            .push(spec);
    }
    let mut all = Vec::new();
    for ((driver, pool), mut slices) in pools {
        let newest = slices
            .iter()
            .map(|slice| integer(slice, "/pool/generation"))
            .max();
        slices.retain(|slice| Some(integer(slice, "/pool/generation")) == newest);
        if slices
            .iter()
            .any(|slice| *slice.field(["pool", "resourceSliceCount"]) != slices.len())
        {
            continue;
        }
        let sets: BTreeMap<&str, &Value> = slices
            .iter()
            .flat_map(|slice| list(slice, "/sharedCounters"))
            .map(|set| (text(set, "/name"), set))
            .collect();
        for (slice, spec) in slices.iter().flat_map(|slice| {
            list(slice, "/devices")
                .iter()
                .map(move |spec| (*slice, spec))
        }) {
            let name = text(spec, "/name");
            let selects = |selector: &Value| {
                selector.is_object()
                    && [("driver", driver), ("pool", pool), ("device", name)]
                        .iter()
                        .all(|(field, own)| selector.get(field).is_none_or(|wanted| wanted == own))
            };
            let rules = cache
                .taint_rules
                .objects()
                .values()
                .filter(|rule| selects(rule.field(["spec", "deviceSelector"])));
            let mut counters = Vec::new();
            for consumed in list(spec, "/consumesCounters") {
                let set = text(consumed, "/counterSet");
                for (counter, taken) in map(consumed, "/counters") {
                    let total = sets.get(set).map_or(0, |set| {
                        amount(set.field(["counters", counter.as_str(), "value"]))
                    });
                    counters.push(((set, counter.as_str()), amount(&taken["value"]), total));
                }
            }
            let place = if boolean(slice, "/perDeviceNodeSelection") {
                spec
            } else {
                slice
            };
            let taints = list(spec, "/taints")
                .iter()
                .chain(rules.map(|rule| rule.field(["spec", "taint"])))
                .collect();
            all.push(Device {
                driver,
                pool,
                name,
                spec,
                place,
                taints,
                counters,
            });
        }
    }
    all
}

pub fn selects(selector: &Value, node: &NodeInfo) -> bool {
    Deserialize::deserialize(selector)
        .is_ok_and(|selector| node_selector::matches(&selector, &node.name, &node.labels))
}

pub fn tolerates(toleration: &Value, taint: &Value) -> bool {
    let matches = |field: &str| toleration[field].is_null() || toleration[field] == taint[field];
    matches("key")
        && matches("effect")
        && (toleration["operator"] == "Exists" || toleration["value"] == taint["value"])
}

impl<'a> Device<'a> {
    /// Whether the result of an allocation names this device.
    pub fn is(&self, result: &Value) -> bool {
        result["device"] == self.name
            && result["pool"] == self.pool
            && result["driver"] == self.driver
    }

    pub fn is_reached_from(&self, node: &NodeInfo) -> bool {
        boolean(self.place, "/allNodes")
            || self.place["nodeName"] == node.name
            || self
                .place
                .get("nodeSelector")
                .is_some_and(|selector| selects(selector, node))
    }

    pub fn is_shared(&self) -> bool {
        boolean(self.spec, "/allowMultipleAllocations")
    }

    /// Names in the driver's own domain may lack it.
    pub fn short_name<'n>(&self, name: &'n str) -> &'n str {
        name.strip_prefix(self.driver)
            .and_then(|rest| rest.strip_prefix('/'))
            .unwrap_or(name)
    }

    /// The entry of `attributes` or `capacity` with this name.
    pub fn entry(&self, field: &str, name: &str) -> Option<&'a Value> {
        map(&self.spec[field], "")
            .iter()
            .find(|(own, _)| self.short_name(own) == self.short_name(name))
            .map(|(_, value)| value)
    }
}
