//! Watches the API objects that the ingress needs, and updates routes, certificates and status.

use super::catch_up::QUORUM_TIMEOUT;
use super::certificates::{self, Resolver, SecretName};
use super::guards::Users;
use super::named_objects::{NamedObjects, ObjectReference};
use super::routes::{GatewayTable, Routes};
use super::status::{ListedNode, StatusWriter};
use super::untyped::Untyped;
use coracle_client::Client;
use coracle_client::cache::ObjectCache;
use coracle_client::informer::{Event, Scope, Unreadable, informer_at, informer_with_unreadable};
use coracle_ingress_rules::annotations::{ServiceOptions, reserve_guarded_paths, translate};
use coracle_ingress_rules::classes::{is_orphaned, is_ours, serving_class};
use coracle_ingress_rules::guards::PasswordSecret;
use coracle_ingress_rules::passwords::Passwords;
use coracle_ingress_rules::route::RouteSet;
use coracle_object::json_fields::text;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::Ingress;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Changes within this time are applied together.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// At the start, clients wait this long at most for Secrets and for the Gateways' routes. Without them they would get a
/// self-signed certificate, or 404.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Objects by namespace and name.
type Objects<V> = ObjectCache<(String, String), V>;

struct WatchedIngress {
    object: Value,
    /// Translated at first use, and again when a class has changed.
    routes: Mutex<Option<Arc<RouteSet>>>,
}

impl WatchedIngress {
    fn routes(&self, classes: &Objects<Value>) -> Arc<RouteSet> {
        let make = || match serving_class(&self.object, classes.objects().values()) {
            Some(class) => translate(&self.object, class).routes,
            None => reserve_guarded_paths(&self.object),
        };
        self.routes
            .lock()
            .get_or_insert_with(|| Arc::new(make()))
            .clone()
    }
}

#[derive(Default)]
struct ClusterState {
    /// `None` if it cannot be decoded.
    ingresses: Objects<Option<WatchedIngress>>,
    /// Only Services with annotations for us.
    services: Objects<ServiceOptions>,
    /// An input of the routes has changed since they were published.
    has_stale_routes: bool,
    classes: Objects<Value>,
    nodes: Objects<ListedNode>,
    gateways: Option<Arc<GatewayTable>>,
}

/// Publishes new routes and certificates, and updates the Ingresses' status, until `stop`. Triggers `has_routes` with
/// the first routes.
pub async fn run(
    client: Client,
    routes: watch::Sender<Arc<Routes>>,
    certificates: Arc<Resolver>,
    mut gateways: watch::Receiver<Option<Arc<GatewayTable>>>,
    mut status: StatusWriter,
    has_routes: CancellationToken,
    stop: CancellationToken,
) {
    let at = |path: &str| path.to_owned();
    let all = Scope::default;
    let mut ingresses = informer_with_unreadable(&client, all());
    let mut services = informer_at::<Value>(&client, at("/api/v1/services"), all());
    let mut passwords = NamedObjects::<PasswordSecret>::new();
    let mut tls_secrets = NamedObjects::<SecretName>::new();
    let mut classes = informer_at::<Value>(
        &client,
        at("/apis/networking.k8s.io/v1/ingressclasses"),
        all(),
    );
    // Only the status needs them.
    let unsaved = client.clone().with_saver(None);
    let mut nodes = informer_at::<ListedNode>(&unsaved, at("/api/v1/nodes"), all());
    let mut state = ClusterState::default();
    gateways.mark_changed();
    let mut deadline = None;
    let mut due: Option<Instant> = None;
    loop {
        let settled = async {
            match due {
                Some(due) => tokio::time::sleep_until(due).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            Some(event) = ingresses.next() => state.apply_ingresses(event),
            Some(event) = classes.next() => state.apply_classes(event),
            Some(event) = services.next() => state.apply_services(event),
            Ok(()) = gateways.changed() => {
                state.gateways.clone_from(&gateways.borrow());
                state.has_stale_routes = true;
            }
            Some(()) = passwords.changed() => state.has_stale_routes = true,
            Some(event) = nodes.next() => state.nodes.apply(event, ListedNode::key, Some),
            Some(()) = tls_secrets.changed() => {}
            Some(()) = status.changed() => {}
            () = settled => {
                due = None;
                if state.is_complete() {
                    if std::mem::take(&mut state.has_stale_routes) {
                        routes.send_replace(Arc::new(state.routes(&client, &mut passwords)));
                    }
                    state.publish_certificates(&client, &mut tls_secrets, &certificates);

                    let deadline = *deadline.get_or_insert_with(|| start_deadline(&client));
                    let has_secrets = passwords.is_synced() && tls_secrets.is_synced();
                    if has_secrets && state.gateways.is_some() || Instant::now() >= deadline {
                        has_routes.cancel();
                    } else if !has_routes.is_cancelled() {
                        due = Some(deadline);
                    }
                }
                state.update_status(&client, &mut status).await;
                continue;
            }
        }

        // Clients wait for the first routes.
        let is_first = !has_routes.is_cancelled() && state.is_complete();
        if is_first {
            due = Some(Instant::now());
        }
        due.get_or_insert(Instant::now() + BATCH_DELAY);
    }
}

/// When the ingress serves without what is still missing. A store that is closed or behind may need a quorum to deliver it.
fn start_deadline(client: &Client) -> Instant {
    let timeout = if client.has_caught_up() {
        START_TIMEOUT
    } else {
        QUORUM_TIMEOUT
    };
    Instant::now() + timeout
}

fn name_of(object: &Value) -> (String, String) {
    let field = |pointer| text(object, pointer).to_owned();
    (field("/metadata/namespace"), field("/metadata/name"))
}

/// Drops `managedFields`, which is the largest part of many objects.
fn without_managed_fields(mut object: Value) -> Value {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    object
}

impl ObjectReference for PasswordSecret {
    type Kind = Secret;
    type Content = Arc<Users>;

    fn scope(&self) -> Scope {
        Scope::named_in(&self.namespace, &self.name)
    }

    fn parse(&self, secret: Value) -> Option<Arc<Users>> {
        Users::new(Passwords::of(&secret, self.layout))
    }
}

impl ClusterState {
    fn apply_ingresses(&mut self, event: Event<Result<Untyped<Ingress>, Unreadable>>) {
        self.ingresses.apply(
            event,
            |ingress| match ingress {
                Ok(ingress) => name_of(&ingress.json),
                Err(Unreadable(metadata)) => (
                    metadata.namespace.clone().unwrap_or_default(),
                    metadata.name.clone().unwrap_or_default(),
                ),
            },
            |ingress| {
                Some(ingress.ok().map(|ingress| WatchedIngress {
                    object: without_managed_fields(ingress.json),
                    routes: Mutex::default(),
                }))
            },
        );
        self.has_stale_routes = true;
    }

    fn apply_classes(&mut self, event: Event<Value>) {
        self.classes
            .apply(event, name_of, |class| Some(without_managed_fields(class)));
        for ingress in self.ingresses.objects().values().flatten() {
            *ingress.routes.lock() = None;
        }
        self.has_stale_routes = true;
    }

    fn apply_services(&mut self, event: Event<Value>) {
        let options = |service: Value| {
            Some(ServiceOptions::of(&service))
                .filter(|options| *options != ServiceOptions::default())
        };
        self.services
            .apply_changes(event, name_of, options, |_, _, _| {
                self.has_stale_routes = true;
            });
    }

    /// Our Ingresses, oldest first, because the oldest wins a conflict.
    fn served(&self) -> Vec<&WatchedIngress> {
        let classes = self.classes.objects().values();
        let all = self.ingresses.objects().values().flatten();
        let mut ours: Vec<_> = all
            .filter(|ingress| is_ours(&ingress.object, classes.clone()))
            .collect();
        ours.sort_by_cached_key(|ingress| text(&ingress.object, "/metadata/creationTimestamp"));
        ours
    }

    fn route_sets(&self) -> Vec<Arc<RouteSet>> {
        let all = self.ingresses.objects().values().flatten();
        let orphans =
            all.filter(|ingress| is_orphaned(&ingress.object, self.classes.objects().values()));
        self.served()
            .into_iter()
            .chain(orphans)
            .map(|ingress| ingress.routes(&self.classes))
            .collect()
    }

    fn own_ingresses(&self) -> Vec<&Value> {
        self.served()
            .into_iter()
            .map(|ingress| &ingress.object)
            .collect()
    }

    fn is_complete(&self) -> bool {
        self.ingresses.is_synced() && self.classes.is_synced() && self.services.is_synced()
    }

    /// Also starts to watch their passwords. Until those arrive, their routes refuse everybody.
    fn routes(&self, client: &Client, passwords: &mut NamedObjects<PasswordSecret>) -> Routes {
        let sets = self.route_sets();
        let mut routes = Routes::new(sets.iter().map(Arc::as_ref), self.services.objects());
        routes.gateways = self.gateways.clone().unwrap_or_default();

        let policies = routes.entries().map(|entry| &entry.route.policy);
        let secrets = policies.filter_map(|policy| Some(&policy.guards.password.as_ref()?.secret));
        passwords.watch_only(client, &secrets.collect());

        routes.users = passwords.contents.clone();
        routes.closed_namespaces = self.unreadable_namespaces();
        routes
    }

    fn unreadable_namespaces(&self) -> BTreeSet<Box<str>> {
        let unreadable = self
            .ingresses
            .objects()
            .iter()
            .filter(|(_, ingress)| ingress.is_none());
        unreadable
            .map(|((namespace, _), _)| namespace.as_str().into())
            .collect()
    }

    /// Also starts to watch their Secrets. A list by type would read all Secrets of the cluster, and hold keys of others.
    fn publish_certificates(
        &self,
        client: &Client,
        secrets: &mut NamedObjects<SecretName>,
        resolver: &Resolver,
    ) {
        let ours = self.own_ingresses();
        let referenced = certificates::referenced_secrets(ours.iter().copied());
        secrets.watch_only(client, &referenced.iter().collect());

        resolver.replace_gateways(self.gateways.clone().unwrap_or_default());
        resolver.replace(certificates::index(&ours, |name| {
            secrets.contents.get(name)
        }));
    }

    /// Writes the ingress's addresses into the status of our Ingresses.
    async fn update_status(&self, client: &Client, status: &mut StatusWriter) {
        if !self.nodes.is_synced() || !self.is_complete() {
            return;
        }
        let nodes: Vec<&ListedNode> = self.nodes.objects().values().collect();
        status.update(client, &self.own_ingresses(), &nodes).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::Refusal;
    use crate::routes::tests::{annotated, ingress, table};
    use coracle_ingress_rules::route::Listener;
    use serde_json::json;

    #[test]
    fn guards_follow_the_classes() {
        let mut guarded = annotated(
            ingress("", &["a /admin Prefix web"]),
            &["auth-url=http://a.test"],
        );
        guarded["metadata"]["name"] = "admin".into();
        guarded["spec"]["ingressClassName"] = "private".into();
        let mut open = ingress("web", &[]);
        open["spec"]["ingressClassName"] = "public".into();
        let mut state = ClusterState::default();
        state.apply_ingresses(
            Event::Restarted(vec![open, guarded])
                .map(|object| Ok(serde_json::from_value(object).unwrap())),
        );

        for (name, defaults, path, is_guarded) in [
            ("public", &[][..], "/", Ok(false)),
            ("public", &[], "/admin", Err(Refusal::Closed)),
            ("private", &[], "/admin", Ok(true)),
            (
                "public",
                &["allowlist-source-range=192.0.2.1"],
                "/",
                Ok(true),
            ),
        ] {
            let class =
                json!({"metadata": {"name": name}, "spec": {"controller": "coracle.dev/ingress"}});
            state.apply_classes(Event::Applied(annotated(class, defaults)));

            let routes = Routes::new(
                state.route_sets().iter().map(Arc::as_ref),
                state.services.objects(),
            );
            let found = routes.site("a", Listener::Http).find(path);
            assert_eq!(found.map(|found| found.guard.is_some()), is_guarded);
        }
    }

    #[test]
    fn an_unreadable_ingress_closes_its_namespace_until_it_is_deleted() {
        let metadata = json!({"namespace": "n", "name": "admin"});
        let unreadable = || Unreadable(serde_json::from_value(metadata.clone()).unwrap());
        let mut routes = table([&ingress("web", &[])]);
        let mut state = ClusterState::default();

        for (event, refusal) in [
            (Event::Applied(Err(unreadable())), Some(Refusal::Closed)),
            (Event::Deleted(Err(unreadable())), None),
        ] {
            state.apply_ingresses(event);
            routes.closed_namespaces = state.unreadable_namespaces();
            assert_eq!(routes.site("a", Listener::Http).find("/").err(), refusal);
        }
    }
}
