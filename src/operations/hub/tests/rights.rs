//! What users, sites and the hub itself may do under each ceiling.

use super::lab::{Cluster, RawLink, TIMEOUT, TestSite, echo, until};
use super::proxy_lab::{OWNER, ProxyLab, RBAC, request, text};
use crate::definition::{ADMIN_ROLE, VIEWER_ROLE, install};
use crate::protocol::stream;
use crate::{OpenError, Refusal, StreamKind};
use axum::body::Body;
use coracle_api::server::sites::HUB_USER;
use coracle_hub_api::site::SITES;
use coracle_hub_api::{Access, Approval, Key};
use coracle_streaming::http_tunnel::send_request;
use futures::FutureExt;
use http::Response;
use serde_json::{Value, json};
use tokio::time::timeout;

const NONE: Access = Access::None;
const VIEW: Access = Access::View;
const ADMIN: Access = Access::Admin;
/// Each site is named after its ceiling.
const CEILINGS: [Access; 3] = [NONE, VIEW, ADMIN];
/// It writes to the link what it likes.
const HUB_ITSELF: &str = "the hub itself";

/// The access that each caller gets under the three ceilings.
#[rustfmt::skip]
const CALLERS: &[(&str, [Access; 3])] = &[
    ("stranger",             [NONE, NONE, NONE]),
    ("namespace-admin",      [NONE, NONE, NONE]),
    ("reader-of-everything", [NONE, NONE, NONE]),
    ("admin-of-one-site",    [NONE, VIEW, NONE]),
    ("viewer",               [NONE, VIEW, VIEW]),
    ("site-admin",           [NONE, VIEW, ADMIN]),
    (OWNER,                  [NONE, VIEW, ADMIN]),
    (HUB_ITSELF,             [NONE, VIEW, ADMIN]),
];

/// The access that a request needs, and its status with that access. With less it is 403. The site has no pods, nodes
/// or admin API, so requests for those pass with 404.
#[rustfmt::skip]
const REQUESTS: &[(Access, u16, &str)] = &[
    (VIEW,  200, "GET /version"),
    (VIEW,  200, "GET /api"),
    (VIEW,  200, "GET /apis"),
    (VIEW,  200, "GET /api/v1"),
    (VIEW,  200, "GET /api/v1/nodes"),
    (VIEW,  200, "GET /api/v1/configmaps"),
    (VIEW,  404, "GET /api/v1/namespaces/default/pods/p/log"),
    (VIEW,  404, "GET /coracle/status"),
    (VIEW,  404, "GET /coracle/release/logs"),
    (ADMIN, 200, "GET /api/v1/secrets"),
    (ADMIN, 200, "GET /api/v1//%73ecrets/"),
    (ADMIN, 404, "GET /api/v1/namespaces/default/pods/p/exec?command=env"),
    (ADMIN, 404, "POST /api/v1/namespaces/default/pods/p/exec?command=env"),
    (ADMIN, 404, "GET /api/v1/namespaces/default/pods/p/attach"),
    (ADMIN, 404, "GET /api/v1/namespaces/default/pods/p/portforward"),
    (ADMIN, 404, "GET /api/v1/namespaces/default/pods/p/proxy/"),
    (ADMIN, 404, "GET /api/v1/namespaces/default/services/s/proxy/"),
    (ADMIN, 404, "GET /api/v1/nodes/n/proxy/pods"),
    (ADMIN, 404, "POST /api/v1/namespaces/default/serviceaccounts/a/token {}"),
    (ADMIN, 404, "GET /apis/helm.cattle.io/v1/helmcharts"),
    (ADMIN, 403, "GET /apis/coracle.dev/v1/sites/inner/proxy/api"),
    (ADMIN, 404, "GET /coracle/snapshot"),
    (ADMIN, 404, "POST /coracle/certificates/rotate"),
    (ADMIN, 200, "GET /coracle/audit"),
    (ADMIN, 201, r#"POST /api/v1/namespaces/default/configmaps {"metadata":{"generateName":"a"}}"#),
    (ADMIN, 404, "DELETE /api/v1/namespaces/default/pods/p"),
    (ADMIN, 403, r#"PATCH /api/v1/namespaces/kube-system/secrets/coracle-hub-state-site {"data":{"a":"YQ=="}}"#),
    (ADMIN, 403, r#"POST /api/v1/namespaces/kube-system/secrets {"metadata":{"name":"coracle-release-state"}}"#),
    (ADMIN, 403, "DELETE /api/v1/namespaces/kube-system/secrets/coracle-hub-state-site"),
    (ADMIN, 403, "DELETE /api/v1/namespaces/kube-system/secrets"),
];

async fn hub_with_users() -> ProxyLab {
    let hub = ProxyLab::start().await;
    let cluster = &hub.lab.cluster;
    cluster.bind("User", "namespace-admin", "admin").await;
    cluster.bind("User", "viewer", VIEWER_ROLE).await;
    cluster.bind("User", "site-admin", ADMIN_ROLE).await;

    let everything =
        json!({"apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list", "watch"]});
    let one_site = json!({
        "apiGroups": ["coracle.dev"], "resources": ["sites/proxy"], "resourceNames": ["view"], "verbs": ["administer"],
    });
    let on_sites = |verbs: &[&str]| json!({"apiGroups": ["coracle.dev"], "resources": ["sites"], "verbs": verbs});
    for (name, rule) in [
        ("labeller", on_sites(&["create", "patch"])),
        ("approver", on_sites(&["patch", "approve"])),
        ("reader-of-everything", everything),
        ("admin-of-one-site", one_site),
    ] {
        let role = json!({"metadata": {"name": name}, "rules": [rule]});
        cluster.post(&format!("{RBAC}/clusterroles"), role).await;
        cluster.bind("User", name, name).await;
    }
    hub
}

async fn send_as_hub(hub: &ProxyLab, site: &str, line: &str) -> Response<Body> {
    let mut request = request(line);
    for (name, value) in [
        ("coracle-hub-user", HUB_USER),
        ("coracle-hub-access", "administer"),
        ("impersonate-user", HUB_USER),
    ] {
        request.headers_mut().insert(name, value.parse().unwrap());
    }

    let stream = hub.lab.hubs[0].open(site, StreamKind::Api).await.unwrap();
    send_request(stream, request).await.unwrap()
}

#[tokio::test]
async fn callers_get_the_lower_of_their_role_and_the_ceiling() {
    let mut hub = hub_with_users().await;
    let cluster = Cluster::start().await;
    // Not even this binding of the site counts for the hub's users.
    cluster
        .bind("Group", "system:authenticated", "cluster-admin")
        .await;
    let state = json!({"metadata": {"name": "coracle-hub-state-site"}});
    cluster
        .post("/api/v1/namespaces/kube-system/secrets", state)
        .await;

    let mut wrong = Vec::new();
    for (column, ceiling) in CEILINGS.into_iter().enumerate() {
        let name = ceiling.to_string();
        let _site = hub.add_site(&name, ceiling, &cluster).await;

        for (caller, granted) in CALLERS {
            for (needed, code, line) in REQUESTS {
                let response = match *caller {
                    HUB_ITSELF => send_as_hub(&hub, &name, line).await,
                    user => hub.send(user, &name, request(line)).await,
                };

                let expected = if granted[column] >= *needed {
                    *code
                } else {
                    403
                };
                let status = response.status();
                let body = text(response).await.unwrap();
                if status != expected {
                    wrong.push(format!(
                        "{caller} under {ceiling}: {line}: {status}, not {expected}: {body:.200}"
                    ));
                }
            }
        }
        assert_eq!(
            send_as_hub(&hub, &name, "GET /openapi/../api/v1/secrets")
                .await
                .status(),
            400
        );
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// What a site can do, and what can be done with it.
#[derive(Debug, Default, PartialEq)]
struct SiteRights {
    connects: bool,
    reads_channel: bool,
    /// The hub's own objects and other sites are behind that API.
    reaches_hubs_api: bool,
    is_asked_by_hub: bool,
}

async fn rights_of(hub: &ProxyLab, name: &str, link: Option<&RawLink>) -> SiteRights {
    let mut rights = SiteRights {
        connects: link.is_some(),
        is_asked_by_hub: !matches!(
            hub.lab.hubs[0].open(name, StreamKind::Api).now_or_never(),
            Some(Err(OpenError::NotApproved))
        ),
        ..SiteRights::default()
    };

    if let Some(link) = link {
        let opens = async |kind| stream::open(&link.link.connection, kind).await.is_ok();
        (rights.reads_channel, rights.reaches_hubs_api) =
            tokio::join!(opens(StreamKind::Channel), opens(StreamKind::Api));
    }
    rights
}

#[tokio::test]
async fn only_approved_sites_get_the_channel_and_none_gets_the_api() {
    let hub = ProxyLab::start().await;
    hub.lab.hubs[1].serve(StreamKind::Channel, |_, stream| echo(stream));

    let check = async |ceiling: Access| {
        let name = ceiling.to_string();
        let settings = hub.settings(&name, ceiling);
        let key = Key::generate().unwrap();
        let mut link = RawLink::open(&settings, &key).await.ok();

        for (approval, expected) in [
            (
                Approval::Pending,
                SiteRights {
                    connects: true,
                    ..SiteRights::default()
                },
            ),
            (
                Approval::Approved,
                SiteRights {
                    connects: true,
                    reads_channel: true,
                    reaches_hubs_api: false,
                    is_asked_by_hub: true,
                },
            ),
            (Approval::Revoked, SiteRights::default()),
        ] {
            hub.lab.set_approval(&name, approval).await;
            if approval == Approval::Revoked {
                assert_eq!(link.unwrap().refusal().await, Some(Refusal::Revoked));
                link = RawLink::open(&settings, &key).await.ok();
            }

            assert_eq!(
                rights_of(&hub, &name, link.as_ref()).await,
                expected,
                "{approval:?} under {ceiling}"
            );
            if !expected.is_asked_by_hub {
                assert_eq!(
                    hub.send(OWNER, &name, request("GET /version"))
                        .await
                        .status(),
                    403
                );
            }
        }
    };
    futures::future::join_all(CEILINGS.map(check)).await;
}

#[tokio::test]
async fn streams_end_with_the_role_the_ceiling_and_the_approval() {
    let mut hub = hub_with_users().await;
    let cluster = Cluster::start().await;
    let site = hub.add_site("shop", ADMIN, &cluster).await;
    let _other = hub.add_site("other", VIEW, &cluster).await;
    let watch = async |user, site, kind| {
        let response = hub
            .send(user, site, request(&format!("GET /api/v1/{kind}?watch=1")))
            .await;
        assert_eq!(response.status(), 200);
        response
    };
    let follow = |response| tokio::spawn(timeout(TIMEOUT, text(response)));
    let by_role = follow(watch("site-admin", "shop", "secrets").await);
    let by_ceiling = follow(watch(OWNER, "shop", "secrets").await);
    let by_approval = follow(watch(OWNER, "other", "pods").await);

    let unbind = request(&format!("DELETE {RBAC}/clusterrolebindings/site-admin"));
    assert_eq!(hub.lab.cluster.send(OWNER, unbind).await.status(), 200);
    assert!(by_role.await.unwrap().unwrap().is_err());
    assert!(!by_ceiling.is_finished());

    // The supervisor restarts the agent like this when its options change.
    let agent = site.agent.clone();
    let key = site.key.clone();
    drop(site);
    until("the end of the link", || agent.access() == NONE).await;
    let _site = TestSite::with(agent, &key, &hub.settings("shop", VIEW));
    assert!(by_ceiling.await.unwrap().unwrap().is_err());
    assert!(!by_approval.is_finished());

    hub.lab.set_approval("other", Approval::Revoked).await;
    assert!(by_approval.await.unwrap().unwrap().is_err());
}

#[tokio::test]
async fn the_sites_audit_names_the_person() {
    let mut hub = hub_with_users().await;
    let cluster = Cluster::start().await;
    let _site = hub.add_site("shop", ADMIN, &cluster).await;

    let create = r#"POST /api/v1/namespaces/default/configmaps {"metadata":{"name":"prices"}}"#;
    hub.send("site-admin", "shop", request(create)).await;
    hub.send("viewer", "shop", request("GET /api")).await;
    hub.send("viewer", "shop", request("GET /api/v1/namespaces/default"))
        .await;
    let mut impersonating = request("GET /api/v1/namespaces/default/secrets/till");
    impersonating
        .headers_mut()
        .insert("impersonate-user", "viewer".parse().unwrap());
    hub.send(OWNER, "shop", impersonating).await;

    let audit = text(cluster.send(OWNER, request("GET /coracle/audit")).await)
        .await
        .unwrap();
    let audit: Value = serde_json::from_str(&audit).unwrap();
    let events = audit["items"].as_array().unwrap().iter();
    let events: Vec<Value> = events
        .map(|event| {
            json!([
                event["user"]["username"],
                event["objectRef"]["name"],
                event["responseStatus"]["code"]
            ])
        })
        .collect();
    assert_eq!(
        events,
        [
            json!(["system:hub:site-admin", "prices", 201]),
            json!(["system:hub:viewer", "default", 200]),
            json!(["system:hub:owner as viewer", "till", 403]),
        ]
    );
}

#[tokio::test]
async fn sites_are_validated_and_only_approvers_change_their_approval() {
    let hub = hub_with_users().await;
    let cluster = &hub.lab.cluster;
    let site = |name: &str, key: &str| {
        let spec = json!({"key": key.repeat(52), "approval": "Pending"});
        let object = json!({"apiVersion": "coracle.dev/v1", "kind": "Site", "metadata": {"name": name}, "spec": spec});
        format!("POST {SITES} {object}")
    };
    let patch = |spec: Value| format!("PATCH {SITES}/shop {}", json!({"spec": spec}));
    let label = json!({"metadata": {"labels": {"region": "north"}}});
    let forget = json!({"metadata": {"annotations": {"coracle.dev/site-forget": "another-uid"}}});
    let config_map = |name: &str| format!("GET /api/v1/namespaces/kube-system/configmaps/{name}");

    for (user, line, code) in [
        (OWNER, site("shop", "a"), 201),
        (OWNER, site("a.b", "b"), 422),
        (OWNER, site("other", "!"), 422),
        (OWNER, patch(json!({"key": "b".repeat(52)})), 422),
        (OWNER, patch(json!({"approval": "yes"})), 422),
        (OWNER, patch(Value::Null), 422),
        ("site-admin", patch(json!({"approval": "Approved"})), 403),
        ("labeller", format!("PATCH {SITES}/shop {label}"), 200),
        ("labeller", patch(json!({"approval": "Approved"})), 403),
        ("labeller", site("other", "b"), 403),
        ("approver", patch(json!({"approval": "Revoked"})), 200),
        ("labeller", patch(json!({"approval": "Pending"})), 403),
        ("labeller", format!("PATCH {SITES}/shop {forget}"), 403),
        (OWNER, format!("DELETE {SITES}/shop"), 403),
        (OWNER, format!("DELETE {SITES}"), 403),
        (OWNER, patch(json!({"approval": "Approved"})), 403),
        ("approver", patch(json!({"approval": "Pending"})), 200),
        ("approver", patch(json!({"approval": "Approved"})), 200),
        ("viewer", config_map("coracle-hub-rollout"), 404),
        ("viewer", config_map("other"), 403),
        ("viewer", format!("GET {SITES}"), 200),
        ("namespace-admin", format!("GET {SITES}"), 403),
    ] {
        assert_eq!(
            cluster.send(user, request(&line)).await.status(),
            code,
            "{user}: {line}"
        );
    }

    let line = "GET /apis/apiextensions.k8s.io/v1/customresourcedefinitions/sites.coracle.dev";
    let definition = async || {
        text(cluster.send(OWNER, request(line)).await)
            .await
            .unwrap()
    };
    let before = definition().await;
    install(&cluster.client).await.unwrap();
    assert_eq!(definition().await, before);
}
