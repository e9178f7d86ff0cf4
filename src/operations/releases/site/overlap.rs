//! Decides which dropped objects keep serving until the release's workloads work. No I/O.
//!
//! That is the first stage of a trial. The second stage runs without them, and so shows whether the release needs one.

use super::conflicts;
use super::gateway_routes::{self, is_route};
use super::network_policies::selects;
use super::plan::Plan;
use coracle_channel::pod_specs::{name_of, template};
use coracle_compose::plan::is_planned;
use coracle_diagnosis::problem::ObjectName;
use coracle_manifests::manifest::ObjectId;
use coracle_object::json_fields::{Fields, FieldsMut, boolean, list, map, text};
use serde_json::Value;

/// It marks pods that have started while dropped objects still existed. The trial replaces them.
/// - On: Pod template
/// - Set by: A release; editor
/// - Section: Names that Coracle sets
pub const FIRST_STAGE: &str = "coracle.dev/first-stage";
/// `coracle status` finds the references to these, also of pods that already run.
const REFERENCED_KINDS: [&str; 3] = ["ConfigMap", "Secret", "ServiceAccount"];
/// Other kinds may restrict the new pods, as a quota does, or stand for pods that are unknown here.
const PASSIVE_KINDS: [&str; 9] = [
    "ClusterRole",
    "ClusterRoleBinding",
    "ConfigMap",
    "Ingress",
    "Role",
    "RoleBinding",
    "Secret",
    "Service",
    "ServiceAccount",
];

#[derive(Default)]
pub struct Overlap<'a> {
    /// The dropped objects that stay during the first stage. Without any, there is no such stage.
    pub retained: Vec<&'a Value>,
    pub switches: Vec<Switch<'a>>,
}

/// A Service, an Ingress or a route of the release that takes traffic away from the old pods.
pub struct Switch<'a> {
    pub object: &'a Value,
    /// It is applied when each of these Services selects a ready pod.
    pub backends: Vec<&'a Value>,
    /// The dropped Services that have its address.
    pub replaces: Vec<ObjectId>,
}

fn name(object: &Value) -> ObjectName {
    name_of(&ObjectId::of(object))
}

fn is_kind(object: &Value, kind: &str) -> bool {
    text(object, "/kind") == kind
}

fn is_single(workload: &Value) -> bool {
    text(workload, "/spec/strategy/type") == "Recreate"
}

/// Whether the pods of `old` must be gone before those of the release's workload `new` start, and the other way round.
fn excludes(plan: &Plan, old: &Value, new: &Value) -> bool {
    let both = [old, new];
    let may_be_renamed = || !is_kind(new, "Job") && plan.created.contains(&ObjectId::of(new));

    both.into_iter().all(|object| template(object).is_some())
        && plan.baseline.restarted.contains(&name(new))
        && (conflicts::of_workloads(old, new)
            || both.into_iter().any(is_single) && may_be_renamed())
}

fn dropped(plan: &Plan) -> impl Iterator<Item = &Value> {
    plan.saved
        .iter()
        .filter(|object| plan.removed.contains(&ObjectId::of(object)))
}

/// `None`: the release creates the object, or leaves it as it is.
pub fn before<'a>(plan: &'a Plan, object: &Value) -> Option<&'a Value> {
    plan.saved.iter().find(|saved| name(saved) == name(object))
}

/// The dropped workloads whose pods must be gone before the release is applied.
pub fn predecessors(plan: &Plan) -> Vec<&Value> {
    dropped(plan)
        .filter(|old| plan.objects.iter().any(|new| excludes(plan, old, new)))
        .collect()
}

/// The new workloads whose pods must be gone before a rollback restores the dropped ones.
pub fn successors(plan: &Plan) -> Vec<&Value> {
    let predecessors = predecessors(plan);
    plan.objects
        .iter()
        .filter(|new| predecessors.iter().any(|old| excludes(plan, old, new)))
        .filter(|new| plan.created.contains(&ObjectId::of(new)))
        .collect()
}

/// Other Services are used before their pods are ready, for example to find peers.
fn needs_ready_pods(service: &Value) -> bool {
    is_kind(service, "Service")
        && !map(service, "/spec/selector").is_empty()
        && text(service, "/spec/clusterIP") != "None"
        && !boolean(service, "/spec/publishNotReadyAddresses")
}

/// `route` is an Ingress, or a route of Gateway API.
fn routes_to(route: &Value, service: &Value) -> bool {
    let service = name(service);
    if is_route(route) {
        return gateway_routes::backends(route).any(|backend| backend == service);
    }

    let mut backends = list(route, "/spec/rules")
        .iter()
        .flat_map(|rule| list(rule, "/http/paths"))
        .map(|path| text(path, "/backend/service/name"))
        .chain([text(route, "/spec/defaultBackend/service/name")]);
    service.kind == "Service"
        && service.namespace == name(route).namespace
        && backends.any(|backend| backend == service.name)
}

/// Whether it is a policy or a disruption budget for the pods of `retained`. One that would restrict new pods does not count.
fn guards_only(object: &Value, retained: &[&Value], plan: &Plan) -> bool {
    let selector = match text(object, "/kind") {
        "NetworkPolicy" => object.field(["spec", "podSelector"]),
        "PodDisruptionBudget" => object.field(["spec", "selector"]),
        _ => return false,
    };
    let is_selected = |workload: &Value| {
        name(workload).namespace == name(object).namespace
            && template(workload).is_some_and(|pod| selects(selector, pod))
    };
    retained.iter().copied().any(is_selected) && !plan.objects.iter().any(is_selected)
}

impl<'a> Overlap<'a> {
    /// One for each stage of the trial.
    pub fn stages(plan: &'a Plan) -> Vec<Overlap<'a>> {
        let first = Overlap::of(plan);
        if first.retained.is_empty() {
            vec![first]
        } else {
            vec![first, Overlap::default()]
        }
    }

    pub fn of(plan: &'a Plan) -> Overlap<'a> {
        let predecessors = predecessors(plan);
        let stays_guarded = gateway_routes::stay_guarded(plan);
        let may_stay = |object: &&Value| match template(object) {
            // A second start would repeat a project's one-shots.
            _ if is_planned(object) => false,
            // A renamed CronJob would run twice.
            Some(_) => !is_kind(object, "CronJob") && !predecessors.contains(object),
            None if is_route(object) => stays_guarded(object),
            // A route of the release may get another guard in its place.
            None if gateway_routes::is_policy(object) => true,
            None => {
                PASSIVE_KINDS.contains(&text(object, "/kind"))
                    && coracle_channel::binding::is_built_in(object)
            }
        };

        let mut retained: Vec<&Value> = dropped(plan).filter(may_stay).collect();
        let guards = dropped(plan).filter(|object| guards_only(object, &retained, plan));
        retained.extend(guards.collect::<Vec<_>>());

        let mut overlap = Overlap {
            retained,
            switches: Vec::new(),
        };
        if !overlap.retained.is_empty() {
            overlap.switches = plan
                .objects
                .iter()
                .filter(|object| {
                    !is_route(object) || before(plan, object).is_some_and(&stays_guarded)
                })
                .filter_map(|object| overlap.switch(plan, object))
                .collect();
        }

        let switches = overlap.switches.iter();
        let postponed = switches.filter_map(|switch| before(plan, switch.object));
        let mut old_routes: Vec<&Value> = postponed.chain(overlap.retained.clone()).collect();
        old_routes.retain(|object| is_route(object));
        let dropped: Vec<&Value> = dropped(plan).collect();
        (overlap.retained).extend(gateway_routes::needed_by(&old_routes, &dropped));
        overlap
    }

    fn switch(&self, plan: &'a Plan, object: &'a Value) -> Option<Switch<'a>> {
        if is_kind(object, "Ingress") || is_route(object) {
            let before = before(plan, object)?;
            let backends = plan
                .objects
                .iter()
                .filter(|service| needs_ready_pods(service) && routes_to(object, service));
            return self
                .retained
                .iter()
                .any(|old| routes_to(before, old))
                .then(|| Switch {
                    object,
                    backends: backends.collect(),
                    replaces: Vec::new(),
                });
        }
        if !needs_ready_pods(object) {
            return None;
        }

        let replaced = self
            .retained
            .iter()
            .copied()
            .filter(|old| conflicts::of_services(old, object));
        let replaces: Vec<ObjectId> = replaced.map(ObjectId::of).collect();
        let has_new_selector = before(plan, object)
            .is_some_and(|before| map(before, "/spec/selector") != map(object, "/spec/selector"));
        (has_new_selector || !replaces.is_empty()).then(|| Switch {
            object,
            backends: vec![object],
            replaces,
        })
    }

    /// A retained workload.
    pub fn workload(&self) -> Option<ObjectId> {
        self.retained
            .iter()
            .copied()
            .find(|object| template(object).is_some())
            .map(ObjectId::of)
    }

    /// The objects that are deleted at the beginning.
    pub fn removed(&self, plan: &Plan) -> Vec<ObjectId> {
        let retained: Vec<ObjectId> = self.retained.iter().copied().map(ObjectId::of).collect();
        plan.removed
            .iter()
            .filter(|id| !retained.contains(id))
            .cloned()
            .collect()
    }

    /// The objects that exist throughout the stage.
    pub fn listed(&self, plan: &Plan) -> Vec<ObjectId> {
        let mut ids = plan.listed.clone();
        ids.extend(self.retained.iter().copied().map(ObjectId::of));
        for switch in self
            .switches
            .iter()
            .filter(|switch| !switch.replaces.is_empty())
        {
            ids.retain(|id| *id != ObjectId::of(switch.object) && !switch.replaces.contains(id));
        }
        ids
    }

    /// The object as this stage applies it. A program may need a dropped Service or role only at its start, so the
    /// mark makes changed pods start again without them.
    pub fn marked(&self, plan: &Plan, object: &Value) -> Value {
        // Two of its pods may not run side by side, and nothing has shown that it can be rolled out.
        let may_deadlock = || {
            is_kind(object, "Deployment")
                && !is_single(object)
                && plan.created.contains(&ObjectId::of(object))
                && conflicts::of_workloads(object, object)
        };

        let mut marked = object.clone();
        if text(object, "/apiVersion") == "apps/v1"
            && template(object).is_some()
            && !is_planned(object)
            && plan.baseline.restarted.contains(&name(object))
            && self
                .retained
                .iter()
                .any(|old| !REFERENCED_KINDS.contains(&text(old, "/kind")))
            && !may_deadlock()
        {
            marked.set(
                ["spec", "template", "metadata", "annotations", FIRST_STAGE],
                "true",
            );
        }
        marked
    }

    pub fn postpones(&self, object: &Value) -> bool {
        self.switches.iter().any(|switch| switch.object == object)
    }
}
