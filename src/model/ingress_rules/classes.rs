//! Decides which Ingresses belong to the built-in controller.
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#ingress-class>

use coracle_object::json_fields::{map, text};
use serde_json::Value;

/// Name of our IngressClass, which is created when the first ingress starts.
pub const CLASS: &str = "coracle";
/// The built-in ingress serves the class.
/// - On: IngressClass (controller)
/// - Set by: Administrator
/// - Section: Field values
pub const CONTROLLER: &str = "coracle.dev/ingress";
pub const DEFAULT_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
/// Annotation for the class, from before `spec.ingressClassName`.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
/// Other classes, separated by commas, that the built-in ingress serves while no IngressClass has their name.
/// - On: IngressClass `coracle`
/// - Set by: Administrator
/// - Section: Names that you set
///
/// We create no objects for them, because those would stop the real controller's chart from installing its own.
pub const OTHER_CLASSES: &str = "coracle.dev/ingress-classes";
/// Controllers, and the value of [`CLASS_ANNOTATION`] that each follows by default, whatever its IngressClass is named.
const DEFAULT_CLASSES: [(&str, &str); 2] = [
    ("k8s.io/ingress-nginx", "nginx"),
    ("traefik.io/ingress-controller", "traefik"),
];

/// The class that an Ingress names, by its field or the older annotation.
pub fn class_of(ingress: &Value) -> Option<&str> {
    match text(ingress, "/spec/ingressClassName") {
        "" => map(ingress, "/metadata/annotations")
            .get(CLASS_ANNOTATION)?
            .as_str(),
        name => Some(name),
    }
}

/// Whether `ingress` belongs to us, given all IngressClasses. An Ingress without a class uses the default class.
pub fn is_ours<'a>(ingress: &Value, classes: impl Iterator<Item = &'a Value>) -> bool {
    serving_class(ingress, classes).is_some()
}

/// Our IngressClass that serves `ingress`, given all IngressClasses.
pub fn serving_class<'a>(
    ingress: &Value,
    classes: impl Iterator<Item = &'a Value>,
) -> Option<&'a Value> {
    responsible_class(ingress, classes).filter(|class| controller(class) == CONTROLLER)
}

/// Whether it names a class for which no controller is known.
pub fn is_orphaned<'a>(ingress: &Value, classes: impl Iterator<Item = &'a Value>) -> bool {
    class_of(ingress).is_some() && responsible_class(ingress, classes).is_none()
}

fn responsible_class<'a>(
    ingress: &Value,
    classes: impl Iterator<Item = &'a Value>,
) -> Option<&'a Value> {
    let classes: Vec<&Value> = classes.collect();
    let all = || classes.iter().copied();
    let mut ours = all().filter(|class| controller(class) == CONTROLLER);
    let Some(name) = class_of(ingress) else {
        return ours.find(|class| annotation(class, DEFAULT_ANNOTATION) == "true");
    };

    let is_annotated = text(ingress, "/spec/ingressClassName").is_empty();
    all()
        .find(|class| text(class, "/metadata/name") == name)
        .or_else(|| {
            all().find(|class| is_annotated && DEFAULT_CLASSES.contains(&(controller(class), name)))
        })
        .or_else(|| ours.find(|class| other_classes(class).any(|other| other == name)))
}

/// Other names often stand for a second controller on a private address, so they need a class with its own guards.
pub fn can_take_over(name: &str) -> bool {
    DEFAULT_CLASSES.iter().any(|(_, known)| *known == name)
}

/// The names in [`OTHER_CLASSES`].
pub fn other_classes(class: &Value) -> impl Iterator<Item = &str> {
    let names = annotation(class, OTHER_CLASSES).split(',').map(str::trim);
    names.filter(|name| can_take_over(name))
}

fn controller(class: &Value) -> &str {
    text(class, "/spec/controller")
}

fn annotation<'a>(class: &'a Value, key: &str) -> &'a str {
    let value = map(class, "/metadata/annotations").get(key);
    value.and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn serves_other_classes_until_their_controller_comes() {
        let own = json!({
            "metadata": {"name": CLASS, "annotations": {OTHER_CLASSES: "nginx, traefik, haproxy,"}},
            "spec": {"controller": CONTROLLER},
        });
        for (name, other_name, other_controller, expected) in [
            ("nginx", "x", "x.io/x", [true, true]),
            ("traefik", "nginx", "k8s.io/ingress-nginx", [true, true]),
            ("nginx", "nginx", "x.io/x", [false, false]),
            ("nginx", "inner", "k8s.io/ingress-nginx", [true, false]),
            ("haproxy", "x", "x.io/x", [false, false]),
            ("", "x", "x.io/x", [false, false]),
        ] {
            let other =
                json!({"metadata": {"name": other_name}, "spec": {"controller": other_controller}});
            let by_field = json!({"spec": {"ingressClassName": name}});
            let by_annotation = json!({"metadata": {"annotations": {CLASS_ANNOTATION: name}}});

            let found = [by_field, by_annotation]
                .map(|ingress| is_ours(&ingress, [&own, &other].into_iter()));
            assert_eq!(found, expected, "{name} beside {other_name}");
        }
    }

    #[test]
    fn matches_name_annotation_or_default() {
        let class = |name: &str, controller: &str, default: &str| json!({"metadata": {"name": name, "annotations": {DEFAULT_ANNOTATION: default}}, "spec": {"controller": controller}});
        let ours = [
            class(CLASS, CONTROLLER, "true"),
            class("nginx", "k8s.io/nginx", "false"),
        ];
        let theirs = [
            class(CLASS, CONTROLLER, "false"),
            class("nginx", "k8s.io/nginx", "true"),
        ];
        for (name, ingress, with_ours, with_theirs) in [
            ("none", json!({}), true, false),
            (
                "ours",
                json!({"spec": {"ingressClassName": CLASS}}),
                true,
                true,
            ),
            (
                "theirs",
                json!({"spec": {"ingressClassName": "nginx"}}),
                false,
                false,
            ),
            (
                "unknown",
                json!({"spec": {"ingressClassName": "x"}}),
                false,
                false,
            ),
            (
                "former",
                json!({"metadata": {"annotations": {CLASS_ANNOTATION: CLASS}}}),
                true,
                true,
            ),
            (
                "former theirs",
                json!({"metadata": {"annotations": {CLASS_ANNOTATION: "nginx"}}}),
                false,
                false,
            ),
        ] {
            assert_eq!(is_ours(&ingress, ours.iter()), with_ours, "{name}");
            assert_eq!(is_ours(&ingress, theirs.iter()), with_theirs, "{name}");
        }
    }
}
