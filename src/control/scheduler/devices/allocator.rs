//! Finds devices for claims on one node, by a search that takes back its choices when a later request fails. Pure.

use super::DeviceCache;
use super::inventory::{Device, amount, devices, tolerates};
use crate::pod_and_node_info::NodeInfo;
use coracle_cel::UnaryProgram;
use coracle_object::formatted_quantity::FormattedQuantity;
use coracle_object::json_fields::{Fields, FieldsMut, boolean, integer, list, map, text};
use coracle_object::quantity::Quantity;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Choices that are tried for one pod on one node. Constraints can make the search exponential.
const STEPS_MAX: usize = 20_000;
/// Upstream's limit for one claim.
const RESULTS_MAX: usize = 32;
/// For all claims of a pod. It limits the depth of the search.
const CHOICES_MAX: usize = 128;

type Capacity<'a> = BTreeMap<&'a str, i128>;

/// A request of a claim, with its alternatives in order.
pub struct Wanted<'a> {
    claim: usize,
    alternatives: Vec<Alternative<'a>>,
}

struct Alternative<'a> {
    /// `request`, or `request/alternative`.
    name: String,
    spec: &'a Value,
    class: &'a Value,
    /// The devices that its selectors choose, on any node, with what it would consume of each.
    devices: Vec<(usize, Capacity<'a>)>,
}

impl Alternative<'_> {
    /// Whether a constraint or a configuration applies to it.
    fn is_named_by(&self, owner: &Value) -> bool {
        let names = list(owner, "/requests");
        names.is_empty()
            || names
                .iter()
                .any(|name| *name == self.name || name.as_str() == self.name.split('/').next())
    }
}

pub struct Allocator<'a> {
    devices: Vec<Device<'a>>,
    /// The devices that claims hold, with what each consumes of a shared one.
    held: Vec<(usize, Capacity<'a>)>,
}

struct Choice<'s, 'a> {
    claim: usize,
    alternative: &'s Alternative<'a>,
    device: &'s Device<'a>,
    taken: &'s (usize, Capacity<'a>),
}

struct Search<'s, 'a> {
    allocator: &'s Allocator<'a>,
    claims: &'s [&'a Value],
    is_reached: Vec<bool>,
    chosen: Vec<Choice<'s, 'a>>,
    steps: usize,
}

impl<'a> Allocator<'a> {
    pub fn new(cache: &'a DeviceCache) -> Allocator<'a> {
        let devices = devices(cache);
        let numbers: BTreeMap<_, _> = devices
            .iter()
            .enumerate()
            .map(|(number, device)| ((device.driver, device.pool, device.name), number))
            .collect();
        let results = |claim| list(claim, "/status/allocation/devices/results");
        let claims = cache.claims.objects().iter().map(|(key, claim)| {
            cache
                .written
                .get(key)
                .filter(|_| results(claim).is_empty())
                .unwrap_or(claim)
        });
        let held = claims
            .flat_map(results)
            .filter(|result| !boolean(result, "/adminAccess"))
            .filter_map(|result| {
                let number = numbers.get(&(
                    text(result, "/driver"),
                    text(result, "/pool"),
                    text(result, "/device"),
                ))?;
                Some((
                    *number,
                    map(result, "/consumedCapacity")
                        .iter()
                        .map(|(name, taken)| (name.as_str(), amount(taken)))
                        .collect(),
                ))
            });
        Allocator {
            held: held.collect(),
            devices,
        }
    }

    /// Fails if a class is missing or a selector fails, as upstream does.
    pub fn requests(
        &self,
        cache: &'a DeviceCache,
        claims: &[&'a Value],
    ) -> Result<Vec<Wanted<'a>>, String> {
        let mut all = Vec::new();
        for (claim, object) in claims.iter().enumerate() {
            for request in list(object, "/spec/devices/requests") {
                let name = text(request, "/name");
                let others = list(request, "/firstAvailable")
                    .iter()
                    .map(|spec| (format!("{name}/{}", text(spec, "/name")), spec));
                let specs = request
                    .get("exactly")
                    .map(|spec| (name.to_owned(), spec))
                    .into_iter()
                    .chain(others);
                let alternatives = specs
                    .map(|(name, spec)| self.alternative(cache, name, spec))
                    .collect::<Result<_, _>>();
                all.push(Wanted {
                    claim,
                    alternatives: alternatives.map_err(|why| {
                        format!(
                            "claim {}, request {name}: {why}",
                            text(object, "/metadata/name")
                        )
                    })?,
                });
            }
        }
        Ok(all)
    }

    fn alternative(
        &self,
        cache: &'a DeviceCache,
        name: String,
        spec: &'a Value,
    ) -> Result<Alternative<'a>, String> {
        let class_name = text(spec, "/deviceClassName");
        let class = &cache
            .classes
            .objects()
            .get(&(String::new(), class_name.to_owned()))
            .ok_or_else(|| format!("device class {class_name} does not exist"))?["spec"];
        let mut matching: Vec<(usize, &Device<'a>)> = self.devices.iter().enumerate().collect();
        for selector in list(class, "/selectors")
            .iter()
            .chain(list(spec, "/selectors"))
        {
            let program = UnaryProgram::condition("device", text(selector, "/cel/expression"))?;
            for (number, device) in std::mem::take(&mut matching) {
                if program
                    .matches_device(device.driver, device.spec)
                    .map_err(|why| format!("a selector fails on device {}: {why}", device.name))?
                {
                    matching.push((number, device));
                }
            }
        }
        let devices = matching
            .into_iter()
            .filter_map(|(number, device)| Some((number, consumption(device, spec)?)))
            .collect();
        Ok(Alternative {
            name,
            spec,
            class,
            devices,
        })
    }

    /// One `status.allocation` for each of `claims`.
    pub fn allocate(
        &self,
        wanted: &[Wanted<'a>],
        claims: &[&'a Value],
        node: &NodeInfo,
    ) -> Result<Vec<Value>, String> {
        let is_reached = self
            .devices
            .iter()
            .map(|device| device.is_reached_from(node))
            .collect();
        let mut search = Search {
            allocator: self,
            claims,
            is_reached,
            chosen: Vec::new(),
            steps: 0,
        };
        if !search.fill(wanted) {
            return Err(if search.steps > STEPS_MAX {
                "the claims allow too many combinations of devices"
            } else {
                "cannot allocate all claims"
            }
            .to_owned());
        }
        let of_claim = |(number, claim): (usize, &&Value)| {
            allocation(
                claim,
                &search
                    .chosen
                    .iter()
                    .filter(|choice| choice.claim == number)
                    .collect::<Vec<_>>(),
                node,
            )
        };
        Ok(claims.iter().enumerate().map(of_claim).collect())
    }
}

/// What a request consumes of a shared device, and nothing of another. `None`: the device is too small for it.
fn consumption<'a>(device: &Device<'a>, request: &Value) -> Option<Capacity<'a>> {
    let asked = map(request, "/capacity/requests");
    for (name, wanted) in asked {
        device
            .entry("capacity", name)
            .filter(|own| amount(&own["value"]) >= amount(wanted))?;
    }
    let mut consumed = Capacity::new();
    for (name, own) in map(device.spec, "/capacity")
        .iter()
        .filter(|_| device.is_shared())
    {
        let policy = &own["requestPolicy"];
        let wanted = asked
            .iter()
            .find(|(asked, _)| device.short_name(asked) == device.short_name(name))
            .map(|(_, wanted)| amount(wanted));
        let rounded = match (
            wanted,
            policy.get("validRange"),
            list(policy, "/validValues"),
        ) {
            (None, ..) => amount(
                policy
                    .get("default")
                    .filter(|default| !default.is_null())
                    .unwrap_or(&own["value"]),
            ),
            (Some(wanted), Some(range), _) => {
                let (least, step) = (amount(&range["min"]), amount(&range["step"]).max(1));
                let rounded = least.saturating_add(
                    ((wanted - least).max(0).saturating_add(step - 1) / step).saturating_mul(step),
                );
                Some(rounded).filter(|rounded| {
                    range.get("max").is_none_or(|most| *rounded <= amount(most))
                })?
            }
            (Some(wanted), None, []) => wanted,
            (Some(wanted), None, values) => values
                .iter()
                .map(amount)
                .filter(|value| *value >= wanted)
                .min()?,
        };
        consumed.insert(name, rounded.max(0));
    }
    Some(consumed)
}

impl<'s, 'a> Search<'s, 'a> {
    fn fill(&mut self, wanted: &'s [Wanted<'a>]) -> bool {
        let Some((request, rest)) = wanted.split_first() else {
            return true;
        };
        request.alternatives.iter().any(|alternative| {
            let candidates: Vec<_> = alternative
                .devices
                .iter()
                .filter(|(number, _)| self.is_reached.get(*number) == Some(&true))
                .collect();
            let count = match text(alternative.spec, "/allocationMode") {
                "All" => candidates.len().max(1),
                _ => usize::try_from(integer(alternative.spec, "/count")).unwrap_or(usize::MAX),
            };
            let has = self
                .chosen
                .iter()
                .filter(|choice| choice.claim == request.claim)
                .count();
            count <= (RESULTS_MAX - has).min(CHOICES_MAX - self.chosen.len())
                && self.pick((request.claim, alternative), &candidates, count, rest)
        })
    }

    /// Chooses `count` of `candidates`, and then devices for the `rest`.
    fn pick(
        &mut self,
        (claim, alternative): (usize, &'s Alternative<'a>),
        mut candidates: &[&'s (usize, Capacity<'a>)],
        count: usize,
        rest: &'s [Wanted<'a>],
    ) -> bool {
        if count == 0 {
            return self.fill(rest);
        }
        while let Some((taken, later)) = candidates
            .split_first()
            .filter(|_| candidates.len() >= count && self.steps <= STEPS_MAX)
        {
            (candidates, self.steps) = (later, self.steps + 1);
            let choice = self.allocator.devices.get(taken.0).map(|device| Choice {
                claim,
                alternative,
                device,
                taken,
            });
            if let Some(choice) =
                choice.filter(|choice| self.is_free(choice) && self.meets_constraints(choice))
            {
                self.chosen.push(choice);
                if self.pick((claim, alternative), later, count - 1, rest) {
                    return true;
                }
                self.chosen.pop();
            }
        }
        false
    }

    fn is_free(&self, choice: &Choice<'s, 'a>) -> bool {
        let (device, (number, consumed), request) =
            (choice.device, choice.taken, choice.alternative.spec);
        if !device.taints.iter().all(|taint| {
            taint["effect"] == "None"
                || list(request, "/tolerations")
                    .iter()
                    .any(|one| tolerates(one, taint))
        }) {
            return false;
        }
        if boolean(request, "/adminAccess") {
            return true;
        }
        let chosen = self
            .chosen
            .iter()
            .filter(|other| !boolean(other.alternative.spec, "/adminAccess"));
        let held = self
            .allocator
            .held
            .iter()
            .chain(chosen.map(|other| other.taken));
        let shares: Vec<&Capacity<'a>> = held
            .clone()
            .filter(|(other, _)| other == number)
            .map(|(_, consumed)| consumed)
            .collect();
        let fits = |(name, taken): (&&str, &i128)| {
            shares
                .iter()
                .filter_map(|share| share.get(name))
                .fold(*taken, |sum, more| sum.saturating_add(*more))
                <= amount(device.spec.field(["capacity", *name, "value"]))
        };
        if !consumed.iter().all(fits) {
            return false;
        }
        if !shares.is_empty() || device.counters.is_empty() {
            return shares.is_empty() || device.is_shared();
        }
        let used: BTreeSet<usize> = held.map(|(other, _)| *other).collect();
        let neighbours = used
            .iter()
            .filter_map(|other| self.allocator.devices.get(*other))
            .filter(|other| (other.driver, other.pool) == (device.driver, device.pool));
        device.counters.iter().all(|(counter, taken, total)| {
            let others = neighbours
                .clone()
                .flat_map(|other| &other.counters)
                .filter(|(other, ..)| other == counter);
            others.fold(*taken, |sum, (_, more, _)| sum.saturating_add(*more)) <= *total
        })
    }

    fn meets_constraints(&self, choice: &Choice<'s, 'a>) -> bool {
        let constraints = self
            .claims
            .get(choice.claim)
            .map_or(&[][..], |claim| list(claim, "/spec/devices/constraints"));
        constraints
            .iter()
            .filter(|constraint| choice.alternative.is_named_by(constraint))
            .all(|constraint| {
                let must_match = constraint.get("matchAttribute").is_some();
                let name = text(
                    constraint,
                    if must_match {
                        "/matchAttribute"
                    } else {
                        "/distinctAttribute"
                    },
                );
                let own = choice.device.entry("attributes", name);
                let mut others = self.chosen.iter().filter(|other| {
                    other.claim == choice.claim && other.alternative.is_named_by(constraint)
                });
                own.is_some()
                    && others
                        .all(|other| (other.device.entry("attributes", name) == own) == must_match)
            })
    }
}

fn allocation(claim: &Value, chosen: &[&Choice<'_, '_>], node: &NodeInfo) -> Value {
    let (mut results, mut config, mut term) = (Vec::new(), Vec::new(), json!({}));
    for (
        number,
        Choice {
            alternative,
            device,
            taken,
            ..
        },
    ) in chosen.iter().enumerate()
    {
        let mut result = json!({
            "request": alternative.name, "driver": device.driver, "pool": device.pool, "device": device.name,
            "adminAccess": alternative.spec["adminAccess"], "tolerations": alternative.spec["tolerations"],
            "bindingConditions": device.spec["bindingConditions"], "bindingFailureConditions": device.spec["bindingFailureConditions"],
        });
        if device.is_shared() {
            // A UUID that no other share has: the claim's, with the result's number at its end.
            result.set(
                "shareID",
                format!(
                    "{}{number:02x}",
                    text(claim, "/metadata/uid").get(..34).unwrap_or_default()
                ),
            );
            for (name, nano) in &taken.1 {
                let binary = text(device.spec.field(["capacity", *name]), "/value").ends_with('i');
                result.set(
                    ["consumedCapacity", *name],
                    FormattedQuantity {
                        quantity: Quantity { nano: *nano },
                        binary,
                    }
                    .to_string(),
                );
            }
        }
        results.push(result);
        let of_class = list(alternative.class, "/config").iter().map(|one| json!({"source": "FromClass", "requests": [alternative.name], "opaque": one["opaque"]}));
        config.extend(of_class.filter(|_| {
            number
                .checked_sub(1)
                .and_then(|before| chosen.get(before))
                .is_none_or(|before| before.alternative.name != alternative.name)
        }));
        for field in ["matchExpressions", "matchFields"] {
            let mut all = list(term.field(field), "").to_vec();
            let more: Vec<Value> = list(
                device.place,
                &format!("/nodeSelector/nodeSelectorTerms/0/{field}"),
            )
            .iter()
            .filter(|one| !all.contains(one))
            .cloned()
            .collect();
            all.extend(more);
            if !all.is_empty() {
                term.set(field, all);
            }
        }
    }
    let own = list(claim, "/spec/devices/config").iter().filter(|one| {
        chosen
            .iter()
            .any(|choice| choice.alternative.is_named_by(one))
    });
    config.extend(own.map(
        |one| json!({"source": "FromClaim", "requests": one["requests"], "opaque": one["opaque"]}),
    ));
    if chosen.iter().any(|choice| {
        choice.device.place.get("nodeName").is_some() || boolean(choice.device.spec, "/bindsToNode")
    }) {
        term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node.name]}]});
    }
    let mut allocation = json!({"devices": {"results": results, "config": config}});
    if term != json!({}) {
        allocation.set("nodeSelector", json!({"nodeSelectorTerms": [term]}));
    }
    allocation
}
