//! Services and Ingresses that lead nowhere. Pure. Services are added first, then pods and workloads one by one.

use super::objects::{is_ignored, name_of};
use super::{ObjectName, Problem, Severity};
use crate::cause::Cause;
use coracle_ingress_rules::annotations::{ForeignAnnotations, SERVE_UNPROTECTED};
use coracle_ingress_rules::classes::{CLASS, is_ours};
use coracle_object::conditions::condition;
use coracle_object::json_fields::{integer, list, map, present, text};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Values of a label that are suggested.
const VALUES_MAX: usize = 5;

#[derive(Debug, Default)]
pub struct Routing {
    services: BTreeMap<ObjectName, Service>,
    /// By namespace and first key of the selector.
    by_label: BTreeMap<(String, String), Label>,
}

#[derive(Debug, Default)]
struct Label {
    /// By the value that they select.
    services: BTreeMap<String, Vec<ObjectName>>,
    /// Some values that pods have.
    values: BTreeSet<String>,
}

#[derive(Debug)]
struct Service {
    selector: Map<String, Value>,
    /// Numbers and names. `None`: an ExternalName, which has any port.
    ports: Option<Vec<(i64, String)>>,
    /// Named target ports that no selected pod has.
    unresolved: BTreeSet<String>,
    pods: usize,
    ready_pods: usize,
    /// A workload would create matching pods, and may have none on purpose.
    has_workload: bool,
    /// `None`: the user does not want to know.
    severity: Option<Severity>,
}

impl Routing {
    pub fn add_service(&mut self, service: &Value) {
        let (name, ports) = (name_of("Service", service), list(service, "/spec/ports"));
        let is_external = text(service, "/spec/type") == "ExternalName";
        let selector = if is_external {
            Map::new()
        } else {
            map(service, "/spec/selector").clone()
        };
        if let Some((key, Value::String(value))) = selector.iter().next() {
            let label = self
                .by_label
                .entry((name.namespace.clone(), key.clone()))
                .or_default();
            label
                .services
                .entry(value.clone())
                .or_default()
                .push(name.clone());
        }
        // Operators and monitoring charts create Services for pods that may never exist, such as a database's replicas.
        let is_optional = text(service, "/spec/clusterIP") == "None"
            || !list(service, "/metadata/ownerReferences").is_empty();
        let named = ports
            .iter()
            .filter_map(|port| port.get("targetPort")?.as_str());
        let service = Service {
            selector,
            ports: (!is_external).then(|| {
                ports
                    .iter()
                    .map(|port| (integer(port, "/port"), text(port, "/name").to_owned()))
                    .collect()
            }),
            unresolved: named.map(str::to_owned).collect(),
            pods: 0,
            ready_pods: 0,
            has_workload: false,
            severity: (!is_ignored(service)).then_some(if is_optional {
                Severity::Watch
            } else {
                Severity::Act
            }),
        };
        self.services.insert(name, service);
    }

    pub fn add_pod(&mut self, pod: &Value) {
        if matches!(text(pod, "/status/phase"), "Succeeded" | "Failed") {
            return;
        }
        let is_ready = text(condition(pod, "Ready"), "/status") == "True";
        self.each_selecting(pod, map(pod, "/metadata/labels"), |service| {
            service.pods += 1;
            service.ready_pods += usize::from(is_ready);
            let containers = list(pod, "/spec/containers")
                .iter()
                .chain(list(pod, "/spec/initContainers"));
            for port in containers.flat_map(|container| list(container, "/ports")) {
                service.unresolved.remove(text(port, "/name"));
            }
        });
    }

    pub fn add_workload(&mut self, workload: &Value) {
        for template in [
            "/spec/template/metadata/labels",
            "/spec/jobTemplate/spec/template/metadata/labels",
        ] {
            self.each_selecting(workload, map(workload, template), |service| {
                service.has_workload = true;
            });
        }
    }

    fn each_selecting(
        &mut self,
        object: &Value,
        labels: &Map<String, Value>,
        mut change: impl FnMut(&mut Service),
    ) {
        for (key, value) in labels {
            let place = (text(object, "/metadata/namespace").to_owned(), key.clone());
            let (Some(label), Some(value)) = (self.by_label.get_mut(&place), value.as_str()) else {
                continue;
            };
            if label.values.len() < VALUES_MAX {
                label.values.insert(value.to_owned());
            }
            for name in label.services.get(value).into_iter().flatten() {
                if let Some(service) = self.services.get_mut(name)
                    && service
                        .selector
                        .iter()
                        .all(|(key, value)| labels.get(key) == Some(value))
                {
                    change(service);
                }
            }
        }
    }

    /// `is_thorough`: also what is intended, or a problem of the pods.
    pub fn service_problems(&self, is_thorough: bool) -> impl Iterator<Item = Problem> {
        self.services
            .keys()
            .filter_map(move |name| self.service_problem(name, is_thorough))
    }

    fn service_problem(&self, name: &ObjectName, is_thorough: bool) -> Option<Problem> {
        let service = self.services.get(name)?;
        let severity = service
            .severity
            .or(is_thorough.then_some(Severity::Watch))?;
        let (first_key, _) = service.selector.iter().next()?;
        let pairs = service
            .selector
            .iter()
            .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()));
        let selector = pairs.collect::<Vec<_>>().join(",");
        let (own, coracle) = (&name.name, format!("coracle -n {}", name.namespace));
        let (code, cause) = if service.pods == 0 && !service.has_workload {
            let mut cause = Cause::new(format!("Service {own} leads nowhere"))
                .because(format!("its selector {selector} matches no pod"));
            let values = &self
                .by_label
                .get(&(name.namespace.clone(), first_key.clone()))?
                .values;
            if !values.is_empty() {
                let labels: Vec<String> = values
                    .iter()
                    .map(|value| format!("{first_key}={value}"))
                    .collect();
                cause = cause.because(format!("pods in its namespace have {}", labels.join(", ")));
            }
            let cause =
                cause.mend("correct the selector or the pods' labels, or delete the Service");
            (
                "ServiceWithoutPods",
                cause.command(format!("{coracle} get pods --show-labels")),
            )
        } else if let Some(port) = service.unresolved.first().filter(|_| service.pods > 0) {
            let cause = Cause::new(format!(
                "Service {own} leads to the port {port:?}, which none of its pods has"
            ));
            (
                "ServicePortMissing",
                cause.mend("correct `targetPort`, or give a container's port that name"),
            )
        } else if is_thorough && service.ready_pods == 0 {
            let cause = Cause::new(format!("Service {own} has no ready pod"));
            let cause = match service.pods {
                0 => cause
                    .because(format!(
                        "the workload with the labels {selector} has no pods now"
                    ))
                    .mend("scale it up, or ask why it has none"),
                pods => cause
                    .because(format!(
                        "none of the {pods} pods with the labels {selector} is ready"
                    ))
                    .mend("ask why one of them is not"),
            };
            (
                "PodsNotReady",
                cause.command(format!("{coracle} get pods -l {selector}")),
            )
        } else {
            return None;
        };
        Some(Problem::new(code, severity, name.clone(), cause))
    }

    /// `classes`: all IngressClasses by name, if they are known. `is_thorough`: also the problems of its Services.
    pub fn ingress_problems(
        &self,
        ingress: &Value,
        classes: Option<&BTreeMap<String, Value>>,
        is_thorough: bool,
    ) -> Vec<Problem> {
        if is_ignored(ingress) && !is_thorough {
            return Vec::new();
        }
        let (name, mut problems) = (name_of("Ingress", ingress), Vec::new());
        let problem = |code, cause| Problem::new(code, Severity::Act, name.clone(), cause);
        let (own, class) = (&name.name, text(ingress, "/spec/ingressClassName"));
        if !class.is_empty() && classes.is_some_and(|classes| !classes.contains_key(class)) {
            let cause = Cause::new(format!(
                "Ingress {own} has the class {class:?}, which does not exist"
            ));
            let cause = cause.mend("install its controller, or name another class");
            problems.push(problem(
                "IngressClassMissing",
                cause.command("coracle get ingressclass"),
            ));
        }
        if classes.map_or(class == CLASS, |classes| is_ours(ingress, classes.values()))
            && let Some(why) = ForeignAnnotations::of(ingress).refusal()
        {
            let cause = Cause::new(format!("Ingress {own} is not served")).because(why);
            let cause = cause.mend(format!(
                "install the controller that it was written for and name its class; the annotation {SERVE_UNPROTECTED}=true serves it to everybody"
            ));
            problems.push(problem("IngressClosed", cause));
        }
        let paths = list(ingress, "/spec/rules")
            .iter()
            .flat_map(|rule| list(rule, "/http/paths"));
        let backends = paths
            .filter_map(|path| path.pointer("/backend/service"))
            .chain(ingress.pointer("/spec/defaultBackend/service"));
        let backends = backends.map(|backend| {
            (
                text(backend, "/name"),
                present(backend, "/port/number").then(|| integer(backend, "/port/number")),
                text(backend, "/port/name"),
            )
        });
        for (target, number, port_name) in backends.collect::<BTreeSet<_>>() {
            let service_name = ObjectName::new("Service", &name.namespace, target);
            let is_port = |(own_number, own_name): &(i64, String)| {
                number.map_or(own_name == port_name, |number| number == *own_number)
            };
            let cause = match self.services.get(&service_name) {
                None => Cause::new(format!(
                    "Ingress {own} leads to the Service {target:?}, which does not exist"
                ))
                .mend("create the Service, or correct its name"),
                Some(service)
                    if service
                        .ports
                        .as_ref()
                        .is_some_and(|ports| !ports.iter().any(is_port)) =>
                {
                    let port = number
                        .map_or_else(|| format!("{port_name:?}"), |number| number.to_string());
                    Cause::new(format!("Ingress {own} leads to port {port}, which the Service {target} does not have")).mend("name the Service's `port`, not its `targetPort`")
                }
                Some(_) => {
                    let of_service = self
                        .service_problem(&service_name, true)
                        .filter(|_| is_thorough);
                    problems.extend(of_service.map(|found| Problem {
                        object: Some(name.clone()),
                        ..found
                    }));
                    continue;
                }
            };
            problems.push(problem(
                "IngressBackendMissing",
                cause.command(format!("coracle -n {} get services", name.namespace)),
            ));
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn routing(
        service: Value,
        pod_labels: Option<&Value>,
        template_labels: Option<&Value>,
    ) -> Routing {
        let mut web = json!({"metadata": {"namespace": "a", "name": "web"},
            "spec": {"selector": {"app": "web", "tier": "1"}, "ports": [{"port": 80, "name": "www", "targetPort": "http"}]}});
        json_patch::merge(&mut web, &service);
        let mut routing = Routing::default();
        routing.add_service(&web);
        let spec = json!({"containers": [{"ports": [{"name": "http"}]}]});
        routing.add_pod(&json!({"metadata": {"namespace": "b", "labels": {"app": "web", "tier": "1"}}, "spec": spec}));
        routing
            .add_pod(&json!({"metadata": {"namespace": "a", "labels": pod_labels}, "spec": spec}));
        routing.add_workload(&json!({"metadata": {"namespace": "a"}, "spec": {"template": {"metadata": {"labels": template_labels}}}}));
        routing
    }

    #[test]
    fn services_that_lead_nowhere_by_mistake() {
        let (right, wrong) = (
            json!({"app": "web", "tier": "1", "more": "x"}),
            json!({"app": "web", "tier": "2"}),
        );
        let nowhere = |severity| Some(("ServiceWithoutPods".to_owned(), severity));
        for (service, pod, template, want) in [
            (json!({}), Some(&right), None, None),
            (json!({}), None, Some(&right), None),
            (
                json!({}),
                Some(&wrong),
                Some(&wrong),
                nowhere(Severity::Act),
            ),
            (
                json!({"spec": {"clusterIP": "None"}}),
                None,
                None,
                nowhere(Severity::Watch),
            ),
            (json!({"spec": {"selector": null}}), None, None, None),
            (json!({"spec": {"type": "ExternalName"}}), None, None, None),
            (
                json!({"metadata": {"annotations": {"coracle.dev/ignore-health": "true"}}}),
                None,
                None,
                None,
            ),
            (
                json!({"spec": {"ports": [{"targetPort": "htp"}]}}),
                Some(&right),
                None,
                Some(("ServicePortMissing".to_owned(), Severity::Act)),
            ),
        ] {
            let found = routing(service.clone(), pod, template)
                .service_problems(false)
                .next();
            assert_eq!(
                found.map(|problem| (problem.code, problem.severity)),
                want,
                "{service}"
            );
        }
    }

    #[test]
    fn ingresses_need_their_class_service_and_port() {
        let (routing, classes) = (
            routing(json!({}), None, None),
            BTreeMap::from([("ours".to_owned(), Value::Null)]),
        );
        for (class, service, port, is_thorough, want) in [
            ("ours", "web", json!({"number": 80}), false, None),
            ("", "web", json!({"name": "www"}), false, None),
            (
                "",
                "web",
                json!({"name": "www"}),
                true,
                Some("ServiceWithoutPods"),
            ),
            (
                "nginx",
                "web",
                json!({"number": 80}),
                false,
                Some("IngressClassMissing"),
            ),
            (
                "",
                "wbe",
                json!({"number": 80}),
                false,
                Some("IngressBackendMissing"),
            ),
            (
                "",
                "web",
                json!({"name": "http"}),
                false,
                Some("IngressBackendMissing"),
            ),
        ] {
            let path = json!({"backend": {"service": {"name": service, "port": port}}});
            let ingress = json!({"metadata": {"namespace": "a"}, "spec": {"ingressClassName": class, "rules": [{"http": {"paths": [path, path]}}]}});
            let found = routing.ingress_problems(&ingress, Some(&classes), is_thorough);
            assert_eq!(
                found
                    .iter()
                    .map(|problem| &problem.code)
                    .collect::<Vec<_>>(),
                Vec::from_iter(want),
                "{ingress}"
            );
        }
    }
}
