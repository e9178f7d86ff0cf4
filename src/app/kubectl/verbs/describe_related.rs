//! Fetches the objects that descriptions refer to. Each collection is read once for all described objects.

use super::describe::{RelatedObjects, SERVICE_NAME, backend_services};
use crate::connect::{Session, for_each_item};
use crate::select::PAGE_ITEMS;
use coracle_client::{ClientError, object_path};
use coracle_object::json_fields::{Fields, boolean, list, text};
use http::Method;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Up to this many keys are selected by the server, which spares the client a whole collection. The server reads the
/// collection for each selector, so more keys share one list.
const SELECTED_KEYS_MAX: usize = 8;

/// How objects of a collection belong to a described object: both have the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Relation {
    PodsOnNode,
    ControlledPods,
    ControlledReplicaSets,
    PodsWithClaim,
    Services,
    EndpointSlices,
    Events,
}

impl Relation {
    /// Without the events, which every kind has.
    fn of_kind(kind: &str) -> &'static [Relation] {
        match kind {
            "Node" => &[Relation::PodsOnNode],
            "Deployment" => &[Relation::ControlledReplicaSets],
            "ReplicaSet" | "ReplicationController" | "StatefulSet" | "DaemonSet" => {
                &[Relation::ControlledPods]
            }
            "PersistentVolumeClaim" => &[Relation::PodsWithClaim],
            "Service" => &[Relation::EndpointSlices],
            "Ingress" => &[Relation::Services, Relation::EndpointSlices],
            _ => &[],
        }
    }

    fn group_and_plural(self) -> (&'static str, &'static str) {
        match self {
            Relation::PodsOnNode | Relation::ControlledPods | Relation::PodsWithClaim => {
                ("", "pods")
            }
            Relation::ControlledReplicaSets => ("apps", "replicasets"),
            Relation::Services => ("", "services"),
            Relation::EndpointSlices => ("discovery.k8s.io", "endpointslices"),
            Relation::Events => ("", "events"),
        }
    }

    fn keys_of_described<'a>(self, kind: &str, object: &'a Value) -> BTreeSet<&'a str> {
        match self {
            Relation::ControlledPods | Relation::ControlledReplicaSets => {
                [text(object, "/metadata/uid")].into()
            }
            Relation::Services | Relation::EndpointSlices if kind == "Ingress" => {
                backend_services(object).collect()
            }
            _ => [text(object, "/metadata/name")].into(),
        }
    }

    fn keys_of_related(self, object: &Value) -> BTreeSet<&str> {
        match self {
            Relation::PodsOnNode => [text(object, "/spec/nodeName")].into(),
            Relation::ControlledPods | Relation::ControlledReplicaSets => {
                let owners = list(object, "/metadata/ownerReferences").iter();
                let controllers = owners.filter(|owner| boolean(owner, "/controller"));
                controllers.map(|owner| text(owner, "/uid")).collect()
            }
            Relation::PodsWithClaim => list(object, "/spec/volumes")
                .iter()
                .map(|volume| text(volume, "/persistentVolumeClaim/claimName"))
                .collect(),
            Relation::Services => [text(object, "/metadata/name")].into(),
            Relation::EndpointSlices => {
                let service = object.field(["metadata", "labels", SERVICE_NAME]);
                service.as_str().into_iter().collect()
            }
            Relation::Events => [text(object, "/involvedObject/name")].into(),
        }
    }

    /// The selector for the objects with `key`, or for all. `None`: the whole collection is needed.
    fn selector(self, key: Option<&str>) -> Option<(&'static str, String)> {
        const NOT_ENDED: &str = "status.phase!=Failed,status.phase!=Succeeded";
        Some(match (self, key) {
            (Relation::PodsOnNode, Some(node)) => {
                ("fieldSelector", format!("spec.nodeName={node},{NOT_ENDED}"))
            }
            (Relation::PodsOnNode, None) => ("fieldSelector", NOT_ENDED.to_owned()),
            (Relation::EndpointSlices, Some(service)) => {
                ("labelSelector", format!("{SERVICE_NAME}={service}"))
            }
            (Relation::Events, Some(name)) => {
                ("fieldSelector", format!("involvedObject.name={name}"))
            }
            _ => return None,
        })
    }
}

/// The objects of a relation in one namespace, or in all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Collection<'a> {
    relation: Relation,
    namespace: Option<&'a str>,
}

impl Collection<'_> {
    fn of(relation: Relation, described: &Value) -> Collection<'_> {
        let own = described.field(["metadata", "namespace"]).as_str();
        Collection {
            relation,
            // The events about objects without a namespace are in `default`.
            namespace: (relation != Relation::PodsOnNode).then(|| own.unwrap_or("default")),
        }
    }
}

type ObjectsByKey<'a> = BTreeMap<&'a str, Vec<Value>>;

/// Finds the related objects for all descriptions of one command. It keeps only those that one of them needs.
pub struct Finder<'a> {
    session: &'a Session,
    shows_events: bool,
    /// The keys that some description needs.
    wanted: HashMap<Collection<'a>, BTreeSet<&'a str>>,
    fetched: HashMap<Collection<'a>, Result<ObjectsByKey<'a>, ClientError>>,
}

impl<'a> Finder<'a> {
    /// `described`: the objects with their kinds.
    pub fn new(
        session: &'a Session,
        described: impl Iterator<Item = (&'a str, &'a Value)>,
        shows_events: bool,
    ) -> Finder<'a> {
        let mut wanted: HashMap<_, BTreeSet<_>> = HashMap::new();
        for (kind, object) in described {
            for &relation in Relation::of_kind(kind).iter().chain(&[Relation::Events]) {
                let keys = wanted.entry(Collection::of(relation, object)).or_default();
                keys.extend(relation.keys_of_described(kind, object));
            }
        }
        Finder {
            session,
            shows_events,
            wanted,
            fetched: HashMap::new(),
        }
    }

    /// Prints a warning for the objects that it cannot read.
    pub async fn related(&mut self, kind: &str, object: &'a Value) -> RelatedObjects {
        let mut related = RelatedObjects::default();
        for &relation in Relation::of_kind(kind) {
            let found = self.find(relation, kind, object).await;
            match relation {
                Relation::ControlledReplicaSets => related.replica_sets = found,
                Relation::Services => related.services = found,
                Relation::EndpointSlices => related.endpoint_slices = found,
                _ => related.pods = found,
            }
        }

        if kind == "Node" {
            related.lease = self.lease(text(object, "/metadata/name")).await;
        }
        if self.shows_events {
            related.events = Some(self.events(kind, object).await);
        }
        related
    }

    async fn lease(&self, node: &str) -> Option<Value> {
        let (group, namespace) = ("coordination.k8s.io", Some("kube-node-lease"));
        let path = object_path(group, "v1", "leases", namespace, Some(node), None);
        let client = &self.session.client;
        client.send_value(Method::GET, &path, None).await.ok()
    }

    /// The events about an object, oldest first.
    async fn events(&mut self, kind: &str, object: &'a Value) -> Vec<Value> {
        let mut events = self.find(Relation::Events, kind, object).await;
        // Kubernetes' own components set the node's name as uid in events about nodes.
        if kind != "Node"
            && let Some(uid) = object.field(["metadata", "uid"]).as_str()
        {
            events.retain(|event| text(event, "/involvedObject/uid") == uid);
        }
        events.sort_by(|one, other| text(one, "/lastTimestamp").cmp(text(other, "/lastTimestamp")));
        events
    }

    async fn find(&mut self, relation: Relation, kind: &str, object: &'a Value) -> Vec<Value> {
        let collection = Collection::of(relation, object);
        let fetched = match self.fetched.remove(&collection) {
            Some(fetched) => fetched,
            None => self.fetch(collection).await,
        };

        match self.fetched.entry(collection).or_insert(fetched) {
            Ok(by_key) => {
                let keys = relation.keys_of_described(kind, object).into_iter();
                let found = keys.filter_map(|key| by_key.get(key));
                found.flatten().cloned().collect()
            }
            Err(cause) => {
                let (_, plural) = relation.group_and_plural();
                eprintln!("Warning: cannot read {plural}: {cause}");
                Vec::new()
            }
        }
    }

    async fn fetch(&self, collection: Collection<'a>) -> Result<ObjectsByKey<'a>, ClientError> {
        let relation = collection.relation;
        let keys = self.wanted.get(&collection).into_iter().flatten();
        let mut by_key: ObjectsByKey = keys.map(|key| (*key, Vec::new())).collect();

        let mut selectors: Vec<_> = (by_key.keys())
            .map(|key| relation.selector(Some(key)))
            .collect();
        if selectors.len() > SELECTED_KEYS_MAX || selectors.contains(&None) {
            selectors = vec![relation.selector(None)];
        }

        let (group, plural) = relation.group_and_plural();
        let path = object_path(group, "v1", plural, collection.namespace, None, None);
        for selector in selectors {
            let mut query = Vec::from_iter(selector);
            query.push(("limit", PAGE_ITEMS.to_string()));
            for_each_item(&self.session.client, &path, &query, |item| {
                for key in relation.keys_of_related(&item) {
                    if let Some(found) = by_key.get_mut(key) {
                        found.push(item.clone());
                    }
                }
            })
            .await?;
        }
        Ok(by_key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::FakeServer;
    use serde_json::json;

    /// An object with all the fields by which one of any kind belongs to application `number`.
    fn part_of(number: usize) -> Value {
        let (name, uid) = (format!("app{number}"), format!("uid{number}"));
        let claim = json!({"persistentVolumeClaim": {"claimName": name}});
        let backend = json!({"service": {"name": name}});
        json!({
            "metadata": {"name": name, "namespace": "default", "uid": uid, "labels": {SERVICE_NAME: name},
                "ownerReferences": [{"uid": uid, "controller": true}, {"uid": "uid0"}]},
            "involvedObject": {"name": name, "uid": uid},
            "spec": {"nodeName": name, "volumes": [claim, claim], "rules": [{"http": {"paths": [{"backend": backend}]}}]},
        })
    }

    fn server_with(objects: &[Value]) -> FakeServer {
        let server = FakeServer::default();
        for collection in [
            "/api/v1/pods",
            "/api/v1/namespaces/default/pods",
            "/api/v1/namespaces/default/services",
            "/api/v1/namespaces/default/events",
            "/apis/apps/v1/namespaces/default/replicasets",
            "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices",
        ] {
            let paths = (0..).map(|number| format!("{collection}/{number}"));
            server.objects.lock().extend(paths.zip(objects.to_vec()));
        }
        server
    }

    #[tokio::test]
    async fn many_descriptions_share_one_list_of_each_collection() {
        let objects: Vec<Value> = (0..=SELECTED_KEYS_MAX).map(part_of).collect();
        for (kind, collections) in [
            ("Pod", 1),
            ("Node", 2),
            ("Deployment", 2),
            ("StatefulSet", 2),
            ("PersistentVolumeClaim", 2),
            ("Service", 2),
            ("Ingress", 3),
        ] {
            let server = server_with(&objects);
            let session = server.session();
            let described = objects.iter().map(|object| (kind, object));
            let mut finder = Finder::new(&session, described, true);

            for object in &objects {
                let related = finder.related(kind, object).await;
                let found = [
                    related.pods,
                    related.replica_sets,
                    related.services,
                    related.endpoint_slices,
                    related.events.unwrap(),
                ];
                assert_eq!(found.concat(), vec![object.clone(); collections], "{kind}");
            }
            assert_eq!(server.lists.lock().len(), collections, "{kind}");
        }
    }

    #[tokio::test]
    async fn one_description_selects_its_events_and_omits_those_of_a_namesake() {
        let pod = part_of(1);
        let namesake = json!({"metadata": {"name": "a"}, "involvedObject": {"name": "app1", "uid": "earlier"}});
        let server = server_with(&[pod.clone(), namesake]);
        let session = server.session();

        let mut finder = Finder::new(&session, [("Pod", &pod)].into_iter(), true);
        let events = finder.related("Pod", &pod).await.events;
        assert_eq!(events, Some(vec![pod.clone()]));
        assert_eq!(
            *server.lists.lock(),
            [
                "/api/v1/namespaces/default/events?fieldSelector=involvedObject.name%3Dapp1&limit=500"
            ]
        );
    }
}
