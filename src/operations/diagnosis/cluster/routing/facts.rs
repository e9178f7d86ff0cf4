//! Reads what the checks need beside Services, pods and workloads.

use super::certificates::Secret;
use super::gateway::{Defaults, GatewayApi};
use super::index::Routing;
use super::ingress::Ingress;
use super::policies::Policy;
use super::service::{Labels, Service, labels_at, ungranted_port};
use super::{last_edit, webhooks};
use crate::cluster::nodes::is_ready;
use crate::cluster::objects::name_of;
use crate::gather::each;
use crate::gather::{events, fetch};
use crate::problem::{ObjectName, Problem};
use coracle_client::{Client, ClientError, object_path};
use coracle_ingress_rules::classes::CLASS;
use coracle_ingress_rules::gateway::objects::Name;
use coracle_ingress_rules::gateway::service_name;
use coracle_ingress_rules::guards::PasswordSecret;
use coracle_ingress_rules::passwords::{Passwords, PasswordsError};
use coracle_node_health::path_checks::Observation;
use coracle_object::address_pool::{AddressPool, POOL, POOL_KEY};
use coracle_object::clock::age_seconds;
use coracle_object::json_fields::{Fields, list, text};
use coracle_records::annotations::{RUNS_INGRESS, ingress};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const NETWORKING: &str = "networking.k8s.io";
/// Pending load balancers whose events or last changes are read.
const EXPLAINED_MAX: usize = 20;

/// What could not be read is missing here, and is not judged.
#[derive(Default)]
pub struct Facts<'a> {
    pub routing: Routing,
    pub nodes: &'a [Value],
    /// By node.
    pub observations: BTreeMap<String, Vec<Observation>>,
    pub has_slices: bool,
    pub classes: Option<Vec<Value>>,
    /// The oldest first, because it wins a conflict.
    pub ingresses: Vec<Ingress>,
    /// If only one namespace is judged: those of the others whose certificates may serve its hosts.
    pub other_ingresses: Vec<Ingress>,
    pub gateway_api: GatewayApi,
    pub secrets: BTreeMap<ObjectName, Secret>,
    pub password_errors: BTreeMap<PasswordSecret, PasswordsError>,
    /// Derived from the Ingresses and their Secrets, at first use.
    pub served: std::sync::OnceLock<super::certificates::Served>,
    /// Present if Coracle issues certificates.
    pub issuance: Option<coracle_ingress_rules::issuance::Report>,
    pub policies: Vec<Policy>,
    /// Read only if there are policies.
    pub namespaces: BTreeMap<String, Labels>,
    /// The labels of the built-in ingress's namespace, if there are policies and the user may read them.
    pub ingress_namespace: Option<Labels>,
    /// Load balancers get their addresses from Coracle's pool.
    pub has_pool: bool,
    /// The newest warning about each pending load balancer.
    pub warnings: BTreeMap<ObjectName, String>,
    /// The objects that configure failing webhooks.
    pub configurations: BTreeMap<ObjectName, webhooks::Configuration>,
    pub now: i64,
    /// The Services of other namespaces are unknown.
    pub is_one_namespace: bool,
    /// For `coracle why`: intended states count too.
    pub is_thorough: bool,
}

struct Source<'a> {
    client: &'a Client,
    namespace: Option<&'a str>,
    errors: Vec<Problem>,
}

impl Source<'_> {
    /// Returns whether all objects were read.
    async fn list(
        &mut self,
        group: &str,
        resource: &str,
        namespace: Option<&str>,
        take: &mut (dyn FnMut(Value) + Send),
    ) -> bool {
        let path = object_path(group, "v1", resource, namespace, None, None);
        let listed = each(self.client, &path, take).await;
        listed.map_err(|error| self.note(resource, &error)).is_ok()
    }

    /// Null if the object does not exist, and `None` if that is unknown.
    async fn get(&mut self, group: &str, name: &ObjectName) -> Option<Value> {
        let resource = format!("{}s", name.kind.to_lowercase());
        let namespace = Some(name.namespace.as_str()).filter(|namespace| !namespace.is_empty());
        let path = object_path(group, "v1", &resource, namespace, Some(&name.name), None);
        match fetch(self.client, &path, &[]).await {
            Err(error) if error.is_not_found() => Some(Value::Null),
            read => read.map_err(|error| self.note(&resource, &error)).ok(),
        }
    }

    fn note(&mut self, resource: &str, error: &ClientError) {
        // Users of one namespace may not read these, and the checks can do without them.
        if !(self.namespace.is_some()
            && matches!(resource, "gatewayclasses" | "ingressclasses" | "namespaces")
            && error.code() == Some(403))
        {
            self.errors.push(Problem::unknown(resource, error));
        }
    }
}

impl Facts<'_> {
    /// Returns a problem for each failed request.
    pub async fn read(&mut self, client: &Client, namespace: Option<&str>) -> Vec<Problem> {
        let mut source = Source {
            client,
            namespace,
            errors: Vec::new(),
        };
        let has_slices = source
            .list(
                "discovery.k8s.io",
                "endpointslices",
                namespace,
                &mut |slice| self.add_slice(&slice),
            )
            .await;
        self.has_slices = has_slices;

        self.read_ingresses(&mut source).await;
        Box::pin(self.read_gateway_api(&mut source)).await;
        self.read_certificates(&mut source).await;
        if let Some(namespace) = namespace
            && let Err(error) =
                super::certificates::read_other_namespaces(self, client, namespace).await
            && error.code() != Some(403)
        {
            source.note("the certificates of other namespaces", &error);
        }
        self.read_passwords(&mut source).await;
        if !self.secrets.is_empty() {
            match super::issuance::read(client).await {
                Ok(report) => self.issuance = report,
                Err(error) => source.note("the orders of certificates", &error),
            }
        }
        self.read_policies(&mut source).await;
        self.read_load_balancers(&mut source).await;
        self.read_port_changes(&mut source).await;
        for name in webhooks::failing_objects(self) {
            if let Some(object) = source.get(webhooks::group_of(&name), &name).await {
                let mut configuration = webhooks::Configuration::new(&object);
                if let Some(path) = webhooks::stored_objects(&object) {
                    let page = fetch(client, &path, &[("limit", "1".to_owned())]).await;
                    configuration.is_unused =
                        page.is_ok_and(|page| list(&page, "/items").is_empty());
                }
                self.configurations.insert(name, configuration);
            }
        }
        source.errors
    }

    async fn read_ingresses(&mut self, source: &mut Source<'_>) {
        let mut classes = Vec::new();
        if source
            .list(NETWORKING, "ingressclasses", None, &mut |class| {
                classes.push(class);
            })
            .await
        {
            self.classes = Some(classes);
        }
        source
            .list(NETWORKING, "ingresses", source.namespace, &mut |ingress| {
                self.add_ingress(&ingress);
            })
            .await;
        self.ingresses.sort_by_key(|ingress| ingress.created);
    }

    async fn read_gateway_api(&mut self, source: &mut Source<'_>) {
        let mut classes = self.classes.iter().flatten();
        if let Some(class) = classes.find(|class| text(class, "/metadata/name") == CLASS) {
            self.gateway_api.ingress_defaults = Defaults::of_ingress_class(class);
        }

        for (what, error) in self.gateway_api.read(source.client, source.namespace).await {
            source.note(what, &error);
        }
        self.add_backends_of_routes();
    }

    async fn read_certificates(&mut self, source: &mut Source<'_>) {
        let mut users = BTreeMap::new();
        for ingress in &self.ingresses {
            for tls in ingress.tls.iter().filter(|tls| !tls.secret.name.is_empty()) {
                users.entry(&tls.secret).or_insert(&ingress.name);
            }
        }
        for (secret, gateway) in self.gateway_api.secrets() {
            users.entry(secret).or_insert(gateway);
        }

        for (name, user) in users {
            if let Some(secret) = source.get("", name).await {
                self.secrets.insert(name.clone(), Secret::new(&secret));
            } else if let Some(error) = source.errors.last_mut() {
                // It says nothing about the other objects of the namespace.
                error.object = Some(user.clone());
            }
        }
    }

    async fn read_passwords(&mut self, source: &mut Source<'_>) {
        let mut users = BTreeMap::new();
        let ingresses = self.ingresses.iter().filter(|ingress| ingress.is_ours);
        let of_ingresses = ingresses.map(|ingress| (&ingress.name, &*ingress.policy));
        let of_routes = (self.gateway_api.routes.iter())
            .flat_map(|route| route.policies().map(|policy| (&route.name, policy)));
        for (user, policy) in of_ingresses.chain(of_routes) {
            if let Some(password) = &policy.guards.password {
                users.entry(&password.secret).or_insert(user);
            }
        }

        for (secret, user) in users {
            let name = ObjectName::new("Secret", &secret.namespace, &secret.name);
            if let Some(object) = source.get("", &name).await {
                let error = Passwords::of(&object, secret.layout).error;
                self.password_errors
                    .extend(error.map(|error| (secret.clone(), error)));
            } else if let Some(error) = source.errors.last_mut() {
                error.object = Some(user.clone());
            }
        }
    }

    async fn read_policies(&mut self, source: &mut Source<'_>) {
        let mut policies = Vec::new();
        if source
            .list(
                NETWORKING,
                "networkpolicies",
                source.namespace,
                &mut |policy| policies.extend(Policy::new(&policy)),
            )
            .await
        {
            self.policies = policies;
        }

        if !self.policies.is_empty() {
            let name = ObjectName::new("Namespace", "", ingress::NAMESPACE);
            let namespace = source.get("", &name).await;
            self.ingress_namespace =
                namespace.map(|namespace| labels_at(&namespace, "/metadata/labels"));
        }
        if !self.policies.is_empty() && source.namespace.is_none() {
            let mut add = |namespace: Value| {
                let name = text(&namespace, "/metadata/name").to_owned();
                self.namespaces
                    .insert(name, labels_at(&namespace, "/metadata/labels"));
            };
            source.list("", "namespaces", None, &mut add).await;
        }
    }

    async fn read_load_balancers(&mut self, source: &mut Source<'_>) {
        let has_addresses = self
            .routing
            .services
            .values()
            .any(|service| !service.balancer_addresses.is_empty());
        if has_addresses
            && source.namespace.is_none()
            && let Some(config) = source
                .get("", &ObjectName::new("ConfigMap", POOL.0, POOL.1))
                .await
        {
            let pool = config
                .field(["data", POOL_KEY])
                .as_str()
                .and_then(|pool| pool.parse::<AddressPool>().ok());
            self.has_pool = pool.is_some_and(|pool| !pool.is_none());
        }

        let pending: Vec<_> = self
            .routing
            .services
            .values()
            .filter_map(|service| Some((&service.name, service.pending.as_ref()?)))
            .take(EXPLAINED_MAX)
            .collect();
        for (name, object) in pending {
            let selector = format!(
                "type=Warning,involvedObject.uid={}",
                text(object, "/metadata/uid")
            );
            let warnings = events(source.client, &name.namespace, &selector).await;
            if let Some(newest) = warnings
                .iter()
                .max_by_key(|event| text(event, "/lastTimestamp"))
            {
                self.warnings
                    .insert(name.clone(), text(newest, "/message").to_owned());
            }
        }
    }

    /// Reads Services with an ungranted port again, with the times of their changes, which lists leave out.
    async fn read_port_changes(&mut self, source: &mut Source<'_>) {
        let client = source.client.clone().with_managed_fields();
        let services = self.routing.services.values_mut();
        let waiting = services.filter(|service| service.ungranted_port.is_some());

        for service in waiting.take(EXPLAINED_MAX).collect::<Vec<_>>() {
            let ObjectName {
                namespace, name, ..
            } = &service.name;
            let path = object_path("", "v1", "services", Some(namespace), Some(name), None);
            match fetch(&client, &path, &[]).await {
                Ok(object) => {
                    service.ungranted_port = ungranted_port(&object);
                    service.edited = last_edit(&object);
                }
                Err(error) if error.is_not_found() => service.ungranted_port = None,
                Err(error) => source.note("services", &error),
            }
        }
    }

    pub fn add_slice(&mut self, slice: &Value) {
        let name = text(slice, "/metadata/labels/kubernetes.io~1service-name");
        if let Some(service) = self
            .routing
            .service_mut(text(slice, "/metadata/namespace"), name)
        {
            service.add_slice(slice);
        }
    }

    pub fn add_ingress(&mut self, ingress: &Value) {
        let ingress = Ingress::new(ingress, self.classes.as_deref(), self.now);
        for backend in ingress
            .backends()
            .into_iter()
            .filter(|_| !ingress.is_ignored)
        {
            self.routing.add_backend(backend);
        }
        self.ingresses.push(ingress);
    }

    pub fn add_backends_of_routes(&mut self) {
        let routes = self.gateway_api.routes.iter();
        for route in routes.filter(|route| !route.is_ignored) {
            for backend in &route.backends {
                self.routing.add_backend(backend);
            }
        }
    }

    /// The load balancer of one of our Gateways, for the ports that it does not share with the ingress.
    pub fn service_of_gateway(&self, gateway: &ObjectName) -> Option<&Service> {
        let name = service_name(&Name::new(&gateway.namespace, &gateway.name));
        self.routing.service(ingress::NAMESPACE, &name)
    }

    /// Each observation with its node.
    pub fn observed(&self) -> impl Iterator<Item = (&str, &Observation)> {
        let by_node = self.observations.iter();
        by_node.flat_map(|(node, all)| {
            all.iter()
                .map(move |observation| (node.as_str(), observation))
        })
    }

    /// Whether `time` is less than `seconds` ago.
    pub fn is_within(&self, seconds: i64, time: i64) -> bool {
        age_seconds(time, self.now) < seconds
    }

    pub fn ingress_nodes(&self) -> impl Iterator<Item = &Value> {
        self.nodes
            .iter()
            .filter(|node| node.field(["metadata", "annotations", RUNS_INGRESS]) == "true")
    }

    pub fn ingress_node_names(&self) -> impl Iterator<Item = ObjectName> {
        self.ingress_nodes().map(|node| name_of("Node", node))
    }

    /// Whether the nodes are known, and no ready one runs the built-in ingress.
    pub fn lacks_ingress_server(&self) -> bool {
        !self.nodes.is_empty() && !self.ingress_nodes().any(is_ready)
    }
}

pub fn node_addresses(node: &Value) -> BTreeSet<std::net::IpAddr> {
    let addresses = list(node, "/status/addresses").iter();
    addresses
        .filter_map(|entry| text(entry, "/address").parse().ok())
        .collect()
}
