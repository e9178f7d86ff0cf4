//! What a route of Gateway API needs to serve as before while a trial replaces it. No I/O.
//!
//! An Ingress has its guards in itself. A route also gets them from its Gateway and from policies.

use super::overlap::before;
use super::plan::Plan;
use coracle_channel::pod_specs::{name, name_of};
use coracle_diagnosis::problem::ObjectName;
use coracle_ingress_rules::gateway::{GROUP, Kind};
use coracle_manifests::guard_handover::{inherits, lost_guards, with_foreign_guards};
use coracle_manifests::manifest::ObjectId;
use coracle_object::json_fields::{Fields, list, text};
use serde_json::Value;

fn kind(id: &ObjectId) -> Option<Kind> {
    let mut kinds = Kind::ALL.into_iter();
    kinds.find(|kind| id.group() == GROUP && kind.name() == id.kind)
}

pub fn route_kind(id: &ObjectId) -> Option<Kind> {
    kind(id).filter(|kind| Kind::ROUTES.contains(kind))
}

pub fn is_route(object: &Value) -> bool {
    route_kind(&ObjectId::of(object)).is_some()
}

/// What a reference of `route` names. The manifests of a release lack the API's defaults.
pub fn target(route: &Value, reference: &Value, default_kind: &str) -> ObjectName {
    let namespace = reference.field("namespace").as_str();
    name(
        reference.field("kind").as_str().unwrap_or(default_kind),
        namespace.unwrap_or(text(route, "/metadata/namespace")),
        text(reference, "/name"),
    )
}

pub fn backends(route: &Value) -> impl Iterator<Item = ObjectName> {
    let rules = list(route, "/spec/rules").iter();
    let references = rules.flat_map(|rule| list(rule, "/backendRefs"));
    references.map(|reference| target(route, reference, "Service"))
}

fn has_parent(route: &Value, gateway: &Value) -> bool {
    let gateway = name_of(&ObjectId::of(gateway));
    let mut parents = list(route, "/spec/parentRefs").iter();
    parents.any(|parent| target(route, parent, "Gateway") == gateway)
}

/// Whether it may protect a route, or the way to a route's backend.
pub fn is_policy(object: &Value) -> bool {
    kind(&ObjectId::of(object)) == Some(Kind::BackendTlsPolicy) || may_guard_routes(object)
}

/// Another controller's policy names routes or Gateways as its targets.
fn may_guard_routes(object: &Value) -> bool {
    let mut targets = list(object, "/spec/targetRefs")
        .iter()
        .chain(list(object, "/spec/targetSelectors"))
        .chain([object.field(["spec", "targetRef"])]);
    let is_of_gateway_api = |target: &Value| {
        let mut kinds = Kind::ALL.into_iter();
        text(target, "/group") == GROUP || kinds.any(|kind| kind.name() == text(target, "/kind"))
    };
    targets.any(is_of_gateway_api)
}

/// Whether `object` is a Gateway or a policy of the release that may guard less than it did before.
fn may_guard_less(plan: &Plan, object: &Value) -> bool {
    let id = ObjectId::of(object);
    let is_gateway = kind(&id) == Some(Kind::Gateway);
    if !is_gateway && !may_guard_routes(object) {
        return false;
    }
    let Some(before) = before(plan, object) else {
        return false;
    };

    if !is_gateway {
        return plan.baseline.changed.contains(&name_of(&id));
    }
    !lost_guards(before, object).is_empty()
}

/// The guards that the release's GatewayClasses lose or change, each with its class.
fn lost_class_guards(plan: &Plan) -> Vec<(ObjectId, &str)> {
    let mut lost = Vec::new();
    for class in &plan.objects {
        let id = ObjectId::of(class);
        if kind(&id) == Some(Kind::GatewayClass)
            && let Some(before) = before(plan, class)
        {
            let keys = lost_guards(before, &with_foreign_guards(class.clone(), before));
            lost.extend(keys.into_iter().map(|key| (id.clone(), key)));
        }
    }
    lost
}

/// The old routes that keep their guards while the release is applied. Others must not outlast its beginning.
pub fn stay_guarded(plan: &Plan) -> impl Fn(&Value) -> bool {
    let objects = plan.objects.iter();
    let weakened: Vec<&Value> = objects
        .filter(|object| may_guard_less(plan, object))
        .collect();

    let of_classes = lost_class_guards(plan);
    // The old form of a Gateway comes first.
    let gateways: Vec<&Value> = (plan.saved.iter().chain(&plan.objects))
        .filter(|object| kind(&ObjectId::of(object)) == Some(Kind::Gateway))
        .collect();

    // Only a policy's own controller knows which routes it selects.
    move |route| {
        let mut weakened = weakened.iter();
        !weakened.any(|guard| may_guard_routes(guard) || has_parent(route, guard))
            && !(of_classes.iter()).any(|(class, key)| inherits(route, key, class, &gateways))
    }
}

/// Those of the `dropped` Gateways, classes and grants that the `old` routes need.
pub fn needed_by<'a>(old: &[&Value], dropped: &[&'a Value]) -> Vec<&'a Value> {
    let of_kind = |wanted: Kind| {
        let all = dropped.iter().copied();
        all.filter(move |object| kind(&ObjectId::of(object)) == Some(wanted))
    };

    // Another one would only keep its listeners or its address from a successor.
    let gateways: Vec<&Value> = of_kind(Kind::Gateway)
        .filter(|gateway| old.iter().any(|route| has_parent(route, gateway)))
        .collect();
    let classes = of_kind(Kind::GatewayClass).filter(|class| {
        let mut gateways = gateways.iter();
        gateways.any(|one| text(one, "/spec/gatewayClassName") == text(class, "/metadata/name"))
    });
    let grants = of_kind(Kind::ReferenceGrant).filter(|_| !old.is_empty());
    gateways
        .iter()
        .copied()
        .chain(classes)
        .chain(grants)
        .collect()
}
