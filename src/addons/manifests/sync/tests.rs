//! Guards move between a class, a Gateway and routes. The tests note each route's guard after each write to the real API.

#[path = "../../../control/api/standalone_server.rs"]
#[allow(dead_code, reason = "other tests use the other fields")]
mod standalone_server;

use super::{Settings, Sync};
use crate::folder::Reader;
use crate::manifest::{self, ObjectId};
use crate::objects::Objects;
use axum::body::Body;
use coracle_api::server::{bootstrap, custom_kinds};
use coracle_api::{Api, Identity, NodeTransport, User};
use coracle_client::{Client, ClientError, PatchType, Transport};
use coracle_object::json_fields::{list, text};
use futures::future::BoxFuture;
use http::{Method, Request, Response};
use serde_json::{Value, json};
use standalone_server::StandaloneServer;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

const GROUP: &str = "gateway.networking.k8s.io";
const GUARD: &str = "nginx.ingress.kubernetes.io/allowlist-source-range";
const PASSWORD: &str = "nginx.ingress.kubernetes.io/auth-secret";
const DOOR: &str = "/apis/gateway.networking.k8s.io/v1/namespaces/default/gateways/door";
const WIDE: &str = "10.0.0.0/8";
const NARROW: &str = "10.1.0.0/16";
const OTHER: &str = "10.2.0.0/16";

struct NoKubelets;

impl NodeTransport for NoKubelets {
    fn call(&self, _: &str, _: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async { Response::new(Body::empty()) })
    }
}

#[derive(Default)]
struct Log {
    /// The API refuses writes of the object with this name.
    refused: &'static str,
    /// The names of the written objects, without Manifests.
    writes: Vec<String>,
    /// The successive guards of each route.
    guards: BTreeMap<String, Vec<String>>,
}

#[derive(Clone)]
struct Observer {
    client: Client,
    transport: Arc<dyn Transport>,
    log: Arc<Mutex<Log>>,
}

impl Observer {
    async fn list(&self, plural: &str) -> Vec<Value> {
        let path = format!("/apis/{GROUP}/v1/{plural}");
        let found = self.client.send_value(Method::GET, &path, None).await;
        list(&found.unwrap(), "/items").to_vec()
    }

    async fn note_guards(&self) {
        let mut parents = self.list("gateways").await;
        parents.extend(self.list("gatewayclasses").await);
        for route in self.list("httproutes").await {
            let mut layers = [&route].into_iter().chain(&parents);
            let guard = layers.find_map(|layer| layer["metadata"]["annotations"][GUARD].as_str());

            let mut log = self.log.lock().unwrap();
            let name = text(&route, "/metadata/name").to_owned();
            let guards = log.guards.entry(name).or_default();
            guards.push(guard.unwrap_or("open").to_owned());
            guards.dedup();
        }
    }
}

impl Transport for Observer {
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        let observer = self.clone();
        Box::pin(async move {
            let path = request.uri().path();
            if request.method() == Method::GET || path.starts_with(manifest::COLLECTION) {
                return observer.transport.call(request).await;
            }

            let name = path.rsplit('/').next().unwrap().to_owned();
            if name == observer.log.lock().unwrap().refused {
                return Ok(Response::builder().status(422).body("{}".into()).unwrap());
            }
            observer.log.lock().unwrap().writes.push(name);
            let response = observer.transport.call(request).await;
            observer.note_guards().await;
            response
        })
    }
}

/// The objects of each file.
type Files<'a> = &'a [(&'a str, Vec<Value>)];

struct Cluster {
    observer: Observer,
    folder: tempfile::TempDir,
    _server: StandaloneServer,
    _definitions: DropGuard,
}

impl Cluster {
    async fn with(files: Files<'_>) -> Cluster {
        let server = Box::pin(StandaloneServer::start(Arc::new(NoKubelets), 1000)).await;
        let stop = CancellationToken::new();
        tokio::spawn(custom_kinds::establish(server.api.clone(), stop.clone()));
        let transport = || {
            server.api.in_process_transport(User {
                name: "admin".to_owned(),
                groups: vec!["system:masters".to_owned()],
                ..User::default()
            })
        };
        let observer = Observer {
            client: Client::new(transport()),
            transport: Arc::new(transport()),
            log: Arc::default(),
        };

        let mut api = Objects::without_origin(&observer.client);
        for definition in [
            manifest::definition(),
            definition("GatewayClass", "gatewayclasses", "Cluster"),
            definition("Gateway", "gateways", "Namespaced"),
            definition("HTTPRoute", "httproutes", "Namespaced"),
        ] {
            api.apply(definition).await.unwrap();
        }

        let cluster = Cluster {
            observer,
            folder: tempfile::tempdir().unwrap(),
            _server: server,
            _definitions: stop.drop_guard(),
        };
        cluster.apply(files, "").await;
        *cluster.observer.log.lock().unwrap() = Log::default();
        cluster.observer.note_guards().await;
        cluster
    }

    /// Writes the files and runs one round. Returns the names of the written objects.
    async fn apply(&self, files: Files<'_>, refused: &'static str) -> String {
        self.observer.log.lock().unwrap().refused = refused;
        for (file, objects) in files {
            let documents: Vec<String> = objects.iter().map(Value::to_string).collect();
            std::fs::write(self.folder.path().join(file), documents.join("\n---\n")).unwrap();
        }

        let settings = Settings {
            folders: vec![self.folder.path().to_owned()],
            node: "server".to_owned(),
        };
        let mut sync = Sync::new(settings, Client::new(self.observer.clone()));
        let folders = [Reader::default().read_folder(self.folder.path())];
        let round = Box::pin(sync.reconcile(&folders, Instant::now()));
        round.await.unwrap();
        std::mem::take(&mut self.observer.log.lock().unwrap().writes).join(" ")
    }

    fn guards_of(&self, route: &str) -> Vec<String> {
        self.observer.log.lock().unwrap().guards[route].clone()
    }

    async fn annotations(&self) -> Value {
        self.observer.list("gateways").await[0]["metadata"]["annotations"].clone()
    }
}

fn definition(kind: &str, plural: &str, scope: &str) -> Value {
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{GROUP}"), "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {
            "group": GROUP, "scope": scope, "names": {"plural": plural, "kind": kind},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
        },
    })
}

fn object(kind: &str, name: &str, guard: &str, spec: &Value) -> Value {
    let mut object = json!({"apiVersion": format!("{GROUP}/v1"), "kind": kind, "metadata": {"name": name}, "spec": spec});
    if !guard.is_empty() {
        object["metadata"]["annotations"][GUARD] = json!(guard);
    }
    object
}

fn class(guard: &str) -> Value {
    object("GatewayClass", "class", guard, &json!({"description": ""}))
}

fn gateway(guard: &str) -> Value {
    let spec = json!({"gatewayClassName": "class"});
    object("Gateway", "door", guard, &spec)
}

fn route(name: &str, guard: &str) -> Value {
    let spec = json!({"parentRefs": [{"name": "door"}]});
    object("HTTPRoute", name, guard, &spec)
}

#[tokio::test]
async fn a_route_keeps_its_guard_wherever_that_moves() {
    // The guards of the class, the Gateway and the route. Each gives the route the narrow list.
    let places = [
        [NARROW, "", ""],
        ["", NARROW, ""],
        ["", "", NARROW],
        ["", WIDE, NARROW],
        [WIDE, "", NARROW],
    ];
    for names in [
        ["a.yaml"; 3],
        ["a.yaml", "b.yaml", "c.yaml"],
        ["c.yaml", "b.yaml", "a.yaml"],
    ] {
        let files = |[of_class, of_gateway, of_route]: [&str; 3]| {
            let objects = [class(of_class), gateway(of_gateway), route("web", of_route)];
            let mut files: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
            for (name, object) in names.into_iter().zip(objects) {
                files.entry(name).or_default().push(object);
            }
            Vec::from_iter(files)
        };

        let cluster = Cluster::with(&files(places[0])).await;
        for index in [1, 2, 0, 2, 1, 3, 1, 0, 4, 0] {
            let place = places[index];
            // An object that waits for a later file is written in the next round.
            for _ in 0..2 {
                cluster.apply(&files(place), "").await;
            }
            assert_eq!(cluster.guards_of("web"), [NARROW], "{names:?} {place:?}");
            for (plural, guard) in ["gatewayclasses", "gateways", "httproutes"]
                .into_iter()
                .zip(place)
            {
                let live = cluster.observer.list(plural).await;
                let found = live[0]["metadata"]["annotations"][GUARD].as_str();
                assert_eq!(found.unwrap_or_default(), guard, "{names:?} {place:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_guard_stays_while_the_object_that_takes_it_fails() {
    for files in [["a.yaml", "a.yaml"], ["a.yaml", "b.yaml"]] {
        for (before, after, refused) in [
            ([NARROW, ""], ["", NARROW], "web"),
            (["", NARROW], [NARROW, ""], "door"),
        ] {
            let folder = |[of_gateway, of_route]: [&str; 2]| {
                let mut folder = BTreeMap::from([(files[0], vec![gateway(of_gateway)])]);
                let of_file = folder.entry(files[1]).or_default();
                of_file.push(route("web", of_route));
                Vec::from_iter(folder)
            };
            let cluster = Cluster::with(&folder(before)).await;
            cluster.apply(&folder(after), refused).await;
            assert_eq!(cluster.guards_of("web"), [NARROW], "{files:?} {refused}");
        }
    }
}

#[tokio::test]
async fn one_route_takes_a_gateways_old_value_while_another_gives_it_a_new_one() {
    let before = vec![gateway(NARROW), route("taker", ""), route("giver", OTHER)];
    let cluster = Cluster::with(&[("a.yaml", before)]).await;

    let after = vec![gateway(OTHER), route("taker", NARROW), route("giver", "")];
    let writes = cluster.apply(&[("a.yaml", after)], "").await;
    assert_eq!(cluster.guards_of("taker"), [NARROW]);
    assert_eq!(cluster.guards_of("giver"), [OTHER]);
    assert_eq!(writes, "door giver taker door giver");
}

#[tokio::test]
async fn a_gateway_keeps_its_guard_until_a_renamed_route_is_gone() {
    let cluster = Cluster::with(&[("a.yaml", vec![gateway(NARROW), route("old", "")])]).await;

    let after = [("a.yaml", vec![gateway(""), route("new", NARROW)])];
    cluster.apply(&after, "old").await;
    cluster.apply(&after, "").await;
    assert_eq!(cluster.guards_of("old"), [NARROW]);
    assert_eq!(cluster.annotations().await[GUARD], Value::Null);
}

#[tokio::test]
async fn each_object_is_written_once_and_alone_if_no_guard_moves() {
    for (guard, refused, writes) in [
        (NARROW, "", "door web"),
        (NARROW, "web", "door"),
        (NARROW, "door", "web"),
        ("", "", "door web"),
    ] {
        let cluster = Cluster::with(&[("a.yaml", vec![gateway(WIDE), route("web", "")])]).await;
        let after = [("a.yaml", vec![gateway(guard), route("web", "")])];
        assert_eq!(cluster.apply(&after, refused).await, writes);

        let expected = if refused == "door" { WIDE } else { guard };
        let annotations = cluster.annotations().await;
        assert_eq!(annotations[GUARD].as_str().unwrap_or_default(), expected);
    }
}

#[tokio::test]
async fn a_secret_outlasts_the_guard_that_names_it() {
    let secret =
        |name: &str| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}});
    let with_password = |mut object: Value, name: &str| {
        object["metadata"]["annotations"][PASSWORD] = json!(name);
        object
    };
    for (of_route, writes) in [
        (route("web", ""), "new door web old"),
        (
            with_password(route("web", ""), "own"),
            "new door web door old",
        ),
    ] {
        let before = vec![
            secret("old"),
            with_password(gateway(""), "old"),
            route("web", ""),
        ];
        let cluster = Cluster::with(&[("a.yaml", before)]).await;

        let after = vec![secret("new"), with_password(gateway(""), "new"), of_route];
        assert_eq!(cluster.apply(&[("a.yaml", after)], "").await, writes);
    }
}

#[tokio::test]
async fn a_guard_stays_if_the_object_that_takes_it_belongs_to_the_release() {
    for (before, after, taker) in [
        ([NARROW, ""], ["", NARROW], route("web", "")),
        (["", NARROW], [NARROW, ""], gateway("")),
    ] {
        let file = |[of_gateway, of_route]: [&str; 2]| {
            [("a.yaml", vec![gateway(of_gateway), route("web", of_route)])]
        };
        let cluster = Cluster::with(&file(before)).await;
        let status = manifest::Status {
            objects: vec![ObjectId::of(&taker)],
            ..manifest::Status::default()
        };
        let release = manifest::to_object(manifest::RELEASE, None, &status);
        let content = Some((super::JSON, &release));
        let client = &cluster.observer.client;
        let created = client.send_value(Method::POST, manifest::COLLECTION, content);
        created.await.unwrap();

        cluster.apply(&file(after), "").await;
        assert_eq!(cluster.guards_of("web"), [NARROW], "{}", taker["kind"]);
    }
}

#[tokio::test]
async fn a_guard_that_was_set_by_hand_is_left_to_its_owner() {
    let cluster = Cluster::with(&[("a.yaml", vec![gateway(""), route("web", "")])]).await;
    let patch = json!({"metadata": {"annotations": {GUARD: WIDE}}});
    let content = Some((PatchType::Merge.content_type(), &patch));
    let path = format!("{DOOR}?fieldManager=kubectl-annotate");
    let client = &cluster.observer.client;
    let annotated = client.send_value(Method::PATCH, &path, content).await;
    let version = annotated.unwrap()["metadata"]["resourceVersion"].clone();

    let after = [("a.yaml", vec![gateway(""), route("web", NARROW)])];
    let writes = cluster.apply(&after, "").await;
    let live = cluster.observer.list("gateways").await;
    assert_eq!(live[0]["metadata"]["resourceVersion"], version);
    assert_eq!(writes, "door web");
}
