//! Matches pods and workloads with the Services that select them, and keeps a few fields of each.

use super::ingress::Backend;
use super::service::{Labels, Service, labels_at, protocol_of};
use super::time_at;
use crate::cluster::objects::{is_ignored, name_of};
use crate::problem::{ObjectName, workload_of};
use coracle_object::conditions::condition;
use coracle_object::json_fields::{boolean, integer, list, present, text};
use coracle_object_status::compose::is_completed;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Debug, Default)]
pub struct Routing {
    pub(super) services: BTreeMap<ObjectName, Service>,
    /// All that have not ended and are not being deleted.
    pub(super) pods: Vec<Arc<Pod>>,
    /// The different sets of labels on pods and their templates, by namespace.
    pub(super) labels: BTreeMap<String, BTreeSet<Arc<Labels>>>,
    /// The Services that give the pods of StatefulSets their names.
    pub(super) governing: BTreeSet<ObjectName>,
    /// Compose services with a pod that has ended well, which gets no traffic.
    completed: BTreeSet<ObjectName>,
    /// By the first label of their selectors: `NAMESPACE/KEY=VALUE`.
    by_label: BTreeMap<String, Vec<ObjectName>>,
}

#[derive(Debug)]
pub struct Pod {
    pub name: String,
    pub workload: ObjectName,
    pub node: String,
    pub labels: Arc<Labels>,
    pub addresses: Vec<IpAddr>,
    pub ports: Vec<ContainerPort>,
    pub is_ready: bool,
    /// Its program ends with code 0 after short runs, which its workload does not count as a failure.
    pub keeps_ending: bool,
    pub initialisation: Option<Initialisation>,
    pub is_ignored: bool,
    pub is_on_host_network: bool,
    /// When it became ready, or its newest container started.
    pub started: i64,
    /// Each container has a readiness or startup probe, so a ready pod has finished starting.
    pub is_probed: bool,
}

/// The first run of an init container.
#[derive(Debug)]
pub struct Initialisation {
    pub container: String,
    pub started: i64,
}

#[derive(Debug)]
pub struct ContainerPort {
    pub name: String,
    pub number: i64,
    pub protocol: String,
    /// 0 unless it is on an address that other machines reach.
    pub host_port: i64,
}

#[derive(Debug)]
pub struct Workload {
    pub name: ObjectName,
    pub wants_pods: bool,
}

impl Pod {
    fn new(pod: &Value, labels: Arc<Labels>) -> Pod {
        let containers = list(pod, "/spec/containers");
        let ports = containers
            .iter()
            .chain(list(pod, "/spec/initContainers"))
            .flat_map(|container| list(container, "/ports"))
            .map(|port| ContainerPort {
                name: text(port, "/name").to_owned(),
                number: integer(port, "/containerPort"),
                protocol: protocol_of(port),
                host_port: match text(port, "/hostIP").parse::<IpAddr>() {
                    Ok(address) if address.is_loopback() => 0,
                    _ => integer(port, "/hostPort"),
                },
            });
        let ready = condition(pod, "Ready");
        let starts = list(pod, "/status/containerStatuses")
            .iter()
            .map(|status| time_at(status, "/state/running/startedAt"));

        Pod {
            name: text(pod, "/metadata/name").to_owned(),
            workload: workload_of(pod),
            node: text(pod, "/spec/nodeName").to_owned(),
            labels,
            addresses: list(pod, "/status/podIPs")
                .iter()
                .filter_map(|entry| text(entry, "/ip").parse().ok())
                .collect(),
            ports: ports.collect(),
            is_ready: text(ready, "/status") == "True",
            keeps_ending: coracle_object_status::keeps_ending(pod),
            initialisation: coracle_object_status::first_initialisation(pod).map(|status| {
                Initialisation {
                    container: text(status, "/name").to_owned(),
                    started: time_at(status, "/state/running/startedAt"),
                }
            }),
            is_ignored: is_ignored(pod),
            is_on_host_network: boolean(pod, "/spec/hostNetwork"),
            started: starts.fold(time_at(ready, "/lastTransitionTime"), i64::max),
            is_probed: containers.iter().all(|container| {
                present(container, "/readinessProbe") || present(container, "/startupProbe")
            }),
        }
    }

    /// The number of a named port.
    pub fn port(&self, name: &str, protocol: &str) -> Option<i64> {
        let port = self
            .ports
            .iter()
            .find(|port| port.name == name && port.protocol == protocol)?;
        Some(port.number)
    }
}

impl Routing {
    pub fn add_service(&mut self, service: &Value) {
        let service = Service::new(service);
        if let Some((key, value)) = service.selector.first_key_value() {
            let label = format!("{}/{key}={value}", service.name.namespace);
            self.by_label
                .entry(label)
                .or_default()
                .push(service.name.clone());
        }
        self.services.insert(service.name.clone(), service);
    }

    pub fn add_pod(&mut self, pod: &Value) {
        if matches!(text(pod, "/status/phase"), "Succeeded" | "Failed") {
            return;
        }
        if is_completed(pod) {
            self.completed.insert(workload_of(pod));
            return;
        }
        let namespace = text(pod, "/metadata/namespace");
        let labels = self.intern(namespace, labels_at(pod, "/metadata/labels"));
        if present(pod, "/metadata/deletionTimestamp") {
            // Its Services' selectors are right, even if nothing will replace it.
            return self.each_selecting(namespace, &labels, &|service| {
                service.workloads.push(Workload {
                    name: workload_of(pod),
                    wants_pods: false,
                });
            });
        }

        let pod = Arc::new(Pod::new(pod, labels));
        self.each_selecting(namespace, &pod.labels, &|service| {
            service.pods.push(pod.clone());
        });
        self.pods.push(pod);
    }

    pub fn add_workload(&mut self, kind: &str, workload: &Value) {
        let name = name_of(kind, workload);
        let wants_pods = integer(workload, "/spec/replicas") > 0 && !self.completed.contains(&name)
            || integer(workload, "/status/desiredNumberScheduled") > 0;
        if kind == "StatefulSet" && wants_pods {
            self.governing.insert(ObjectName::new(
                "Service",
                &name.namespace,
                text(workload, "/spec/serviceName"),
            ));
        }

        let template = match kind {
            "CronJob" => "/spec/jobTemplate/spec/template/metadata/labels",
            _ => "/spec/template/metadata/labels",
        };
        let labels = self.intern(&name.namespace, labels_at(workload, template));
        self.each_selecting(&name.namespace, &labels, &|service| {
            service.workloads.push(Workload {
                name: name.clone(),
                wants_pods,
            });
        });
    }

    pub(super) fn service(&self, namespace: &str, name: &str) -> Option<&Service> {
        self.services
            .get(&ObjectName::new("Service", namespace, name))
    }

    pub(super) fn service_mut(&mut self, namespace: &str, name: &str) -> Option<&mut Service> {
        self.services
            .get_mut(&ObjectName::new("Service", namespace, name))
    }

    pub(super) fn add_backend(&mut self, backend: &Backend) {
        let service = self.service_mut(&backend.namespace, &backend.service);
        for port in service.into_iter().flat_map(|service| &mut service.ports) {
            port.is_backend |= port.is_named_by(&backend.port);
        }
    }

    fn intern(&mut self, namespace: &str, labels: Labels) -> Arc<Labels> {
        let known = self.labels.entry(namespace.to_owned()).or_default();
        let labels = known
            .get(&labels)
            .cloned()
            .unwrap_or_else(|| Arc::new(labels));
        known.insert(labels.clone());
        labels
    }

    fn each_selecting(&mut self, namespace: &str, labels: &Labels, change: &dyn Fn(&mut Service)) {
        for (key, value) in labels {
            for name in self
                .by_label
                .get(&format!("{namespace}/{key}={value}"))
                .into_iter()
                .flatten()
            {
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
}
