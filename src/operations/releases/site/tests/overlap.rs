//! Tests of a trial that replaces one workload with another.

use super::release;
use crate::site::judge::{Fault, Judge, Observation, Pods};
use crate::site::network_policies::{Direction, Transition};
use crate::site::overlap::{Overlap, successors};
use crate::site::plan::{Plan, Survey, Wanted};
use crate::site::state::{State, Verdict};
use coracle_channel::pod_specs::name;
use coracle_manifests::manifest::{ObjectId, RELEASE};
use coracle_manifests::objects::ORIGIN;
use serde_json::{Value, json};
use std::time::Duration;

fn object(version: &str, kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "annotations": {ORIGIN: RELEASE}}, "spec": spec})
}

fn deployment(name: &str, pod: &Value) -> Value {
    object(
        "apps/v1",
        "Deployment",
        name,
        &json!({"template": {"spec": pod}}),
    )
}

pub fn plan(mut before: Vec<Value>, after: Vec<Value>) -> Plan {
    let mut survey = Survey::default();
    for object in after {
        let live = before
            .extract_if(.., |old| ObjectId::of(old) == ObjectId::of(&object))
            .next();
        survey.wanted.push(Wanted {
            live,
            predicted: Some(object.clone()),
            object,
        });
    }
    survey.dropped = before;
    Plan::new(&State::default(), &release(1), survey)
}

fn rename() -> Plan {
    plan(
        vec![deployment("old", &json!({}))],
        vec![deployment("new", &json!({}))],
    )
}

fn unready(pods: Pods) -> Observation {
    let workload = name("Deployment", "", "new");
    Observation {
        faults: vec![Fault::new(workload.clone(), String::new())],
        workloads: [(workload, pods)].into(),
        ..Observation::default()
    }
}

#[test]
fn a_dropped_workload_stays_unless_its_successor_needs_its_resources() {
    let claim = |name: &str| json!({"volumes": [{"persistentVolumeClaim": {"claimName": name}}]});
    let path = |path: &str| json!({"volumes": [{"hostPath": {"path": path}}]});
    let port = |port: u16| json!({"containers": [{"ports": [{"hostPort": port}]}]});
    for (old, new, stays) in [
        (claim("a"), claim("b"), true),
        (claim("a"), claim("a"), false),
        (path("/srv/a"), path("/srv/ab"), true),
        (path("/srv/a"), path("/srv"), false),
        (port(80), port(81), true),
        (port(80), port(80), false),
        (port(80), json!({"hostNetwork": true}), false),
    ] {
        let plan = plan(vec![deployment("old", &old)], vec![deployment("new", &new)]);
        assert_eq!(
            Overlap::of(&plan).workload().is_some(),
            stays,
            "{old} {new}"
        );
        assert_eq!(successors(&plan).is_empty(), stays);
    }

    let mut single = rename();
    single.objects[0]["spec"]["strategy"] = json!({"type": "Recreate"});
    assert_eq!(Overlap::stages(&single).len(), 1);
}

#[test]
fn routes_wait_for_their_new_pods() {
    let objects = |app: &str| {
        let selector = json!({"app": app});
        vec![
            object(
                "v1",
                "Service",
                app,
                &json!({"selector": selector, "ports": [{"nodePort": 30080}]}),
            ),
            object("v1", "Service", "front", &json!({"selector": selector})),
            object(
                "v1",
                "Service",
                "peers",
                &json!({"selector": selector, "clusterIP": "None"}),
            ),
            object(
                "networking.k8s.io/v1",
                "Ingress",
                "web",
                &json!({"defaultBackend": {"service": {"name": app}}}),
            ),
        ]
    };
    let plan = plan(objects("old"), objects("new"));
    let overlap = Overlap::of(&plan);

    let postponed: Vec<bool> = plan
        .objects
        .iter()
        .map(|object| overlap.postpones(object))
        .collect();
    assert_eq!(postponed, [true, true, false, true]);
    assert_eq!(overlap.switches[0].replaces, plan.removed);
    assert_eq!(overlap.switches[2].backends, [&plan.objects[0]]);
}

pub fn of_gateway_api(kind: &str, name: &str, spec: &Value) -> Value {
    object("gateway.networking.k8s.io/v1", kind, name, spec)
}

pub fn route(name: &str, gateway: &str, service: &str) -> Value {
    let rules = json!([{"backendRefs": [{"name": service}]}]);
    let spec = json!({"parentRefs": [{"name": gateway}], "rules": rules});
    of_gateway_api("HTTPRoute", name, &spec)
}

#[test]
#[rustfmt::skip]
fn an_old_route_serves_on_with_all_its_guards_or_not_at_all() {
    let service = |name: &str| object("v1", "Service", name, &json!({"selector": {"app": name}}));
    let gateway = |name: &str| of_gateway_api("Gateway", name, &json!({"gatewayClassName": "class"}));
    let guarded = |name: &str| {
        let mut gateway = gateway(name);
        gateway["metadata"]["annotations"]["nginx.ingress.kubernetes.io/auth-secret"] = json!("users");
        gateway
    };
    let policy = |target: &str| {
        let targets = json!([{"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "name": target}]);
        object("gateway.envoyproxy.io/v1alpha1", "SecurityPolicy", "policy", &json!({"targetRefs": targets}))
    };
    let [class, grant] = [("GatewayClass", "class"), ("ReferenceGrant", "grant")].map(|(kind, name)| of_gateway_api(kind, name, &Value::Null));
    let (old, moved) = (|| route("web", "door", "old"), || route("web", "door", "new"));

    for (case, before, after, retained, postponed) in [
        ("all is dropped", vec![old(), gateway("door"), gateway("idle"), class, grant.clone(), policy("web")], vec![], "class door grant policy web", ""),
        ("a new backend", vec![old(), service("old")], vec![moved(), service("new")], "old", "web"),
        ("also a new Gateway", vec![old(), service("old"), gateway("door")], vec![route("web", "gate", "new"), gateway("gate")], "door old", "web"),
        ("only a new Gateway", vec![old(), gateway("door"), grant], vec![route("web", "gate", "old"), gateway("gate")], "", ""),
        ("its policy is dropped", vec![old(), policy("web")], vec![moved()], "policy", ""),
        ("its policy moves on", vec![old(), policy("web")], vec![policy("other")], "", ""),
        ("its Gateway opens", vec![old(), guarded("door")], vec![gateway("door")], "", ""),
        ("its Gateway closes", vec![old(), gateway("door")], vec![guarded("door")], "web", ""),
        ("another Gateway opens", vec![old(), guarded("gate")], vec![gateway("gate")], "web", ""),
        ("it takes the guard over", vec![old(), service("old"), guarded("door")], vec![moved(), gateway("door")], "old", ""),
    ] {
        let plan = plan(before, after);
        let overlap = Overlap::of(&plan);
        let names = |objects: Vec<&Value>| {
            let mut names: Vec<&str> = objects.iter().filter_map(|object| object["metadata"]["name"].as_str()).collect();
            names.sort_unstable();
            names.join(" ")
        };
        assert_eq!(names(overlap.retained.clone()), retained, "{case}");
        assert_eq!(names(overlap.switches.iter().map(|switch| switch.object).collect()), postponed, "{case}");
    }

    let plan = plan(vec![old(), service("old")], vec![moved(), service("new"), service("other")]);
    assert_eq!(Overlap::of(&plan).switches[0].backends, [&service("new")]);
}

#[test]
fn a_worker_that_waits_for_its_restart_is_stable() {
    let plan = rename();
    for (recycling, old, is_kept) in [(1, 0, true), (1, 1, false), (0, 0, false)] {
        let seen = unready(Pods {
            new: 1,
            old,
            recycling,
            ..Pods::default()
        });
        let mut judge = Judge::new(&release(1), &plan.baseline);
        let verdict = (0..9).find_map(|_| judge.observe(&seen, Duration::from_secs(1)));
        assert_eq!(verdict == Some(Verdict::Keep), is_kept);
    }
}

#[test]
fn only_a_failing_trial_without_a_running_job_gives_way() {
    let job = name("Job", "", "migrate");
    let mut plan = rename();
    plan.baseline.restarted.insert(job.clone());
    let mut release = release(1);
    release.ready_within_seconds = 600;

    for (has_failed, job_pods, gives_way) in [(true, 0, true), (false, 0, false), (true, 1, false)]
    {
        let mut seen = unready(Pods {
            unready: 1,
            has_failed,
            ..Pods::default()
        });
        seen.workloads.insert(
            job.clone(),
            Pods {
                new: job_pods,
                ..Pods::default()
            },
        );

        let mut judge = Judge::new(&release, &plan.baseline);
        assert_eq!(judge.observe(&seen, Duration::from_mins(1)), None);
        assert_eq!(judge.give_way().is_some(), gives_way);
    }
}

#[test]
fn pods_start_again_unless_only_configuration_is_dropped() {
    for (kind, starts_again) in [("Service", true), ("ConfigMap", false)] {
        let new = deployment("new", &json!({}));
        let plan = plan(
            vec![object("v1", kind, "old", &Value::Null)],
            vec![new.clone()],
        );
        let stages = Overlap::stages(&plan);
        assert_eq!(stages[0].marked(&plan, &new) != new, starts_again);
        assert_eq!(stages[1].marked(&plan, &new), new);
    }
}

#[test]
fn only_a_full_quota_ends_the_overlap_and_no_word_in_a_name() {
    let plan = rename();
    for lacks_quota in [false, true] {
        let mut seen = unready(Pods::default());
        seen.faults[0].message = "Deployment quotations: 0 of 1 pods are ready".to_owned();
        seen.faults[0].lacks_quota = lacks_quota;

        let mut judge = Judge::new(&release(1), &plan.baseline).during(&Overlap::of(&plan));
        assert_eq!(judge.observe(&seen, Duration::ZERO).is_some(), lacks_quota);
    }
}

fn labelled(app: &str) -> Value {
    let template = json!({"metadata": {"labels": {"app": app}}, "spec": {}});
    object("apps/v1", "Deployment", app, &json!({"template": template}))
}

/// An empty `app` selects all pods.
fn policy(name: &str, app: &str) -> Value {
    let labels = if app.is_empty() {
        json!({})
    } else {
        json!({"app": app})
    };
    let spec = json!({"podSelector": {"matchLabels": labels}, "policyTypes": ["Ingress"]});
    object("networking.k8s.io/v1", "NetworkPolicy", name, &spec)
}

fn pod_of(app: &str) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": format!("{app}-1"), "uid": "set"});
    let labels = json!({"app": app, "pod-template-hash": "1"});
    json!({"metadata": {"name": app, "uid": app, "labels": labels, "ownerReferences": [owner]}})
}

#[test]
fn a_dropped_policy_stays_with_its_workload_unless_it_restricts_the_new_one() {
    for (selected, stays) in [("old", true), ("", false), ("other", false)] {
        let old = policy("a", selected);
        let plan = plan(vec![labelled("old"), old.clone()], vec![labelled("new")]);
        assert_eq!(
            Overlap::of(&plan).retained.contains(&&old),
            stays,
            "{selected}"
        );
    }
}

#[test]
fn outgoing_pods_get_a_copy_of_the_policy_that_leaves_them() {
    let pods = ["foreign", "old", "new"].map(pod_of);
    for (before, after, forwards, backwards) in [
        (policy("a", "old"), policy("b", "new"), "old", "new"),
        (policy("a", "old"), policy("a", "new"), "old", "new"),
        (policy("a", ""), policy("b", ""), "old", "new"),
        (policy("a", "old"), policy("a", ""), "", "new"),
    ] {
        let plan = plan(
            vec![labelled("old"), before.clone()],
            vec![labelled("new"), after.clone()],
        );
        for (direction, live, existing, app) in [
            (Direction::Trial, &before, &pods[..2], forwards),
            (Direction::Rollback, &after, &pods[..], backwards),
        ] {
            let transition = Transition {
                plan: &plan,
                direction,
                deleted: &[],
            };
            let copies = transition.copies(live, existing);
            assert_eq!(copies.len(), usize::from(!app.is_empty()), "{live}");
            for copy in copies {
                assert_eq!(
                    copy["spec"]["podSelector"]["matchLabels"],
                    pod_of(app)["metadata"]["labels"]
                );
                assert_eq!(copy["metadata"]["ownerReferences"][1]["uid"], app);
            }
        }
    }
}
