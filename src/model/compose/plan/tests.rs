use super::*;
use crate::migration::record_refusal;
use crate::translate::{TranslateOptions, translate};
use crate::{LoadOptions, Memory, load};
use coracle_records::compose_runs::{PREFLIGHT, PREFLIGHT_FILES, keyed_hash};
use serde_json::json;

/// `page` is the content of `./www/index.html`.
fn objects(services: &str, page: &str) -> Vec<Value> {
    let yaml = format!("services: {{{services}}}\nvolumes: {{old: {{}}, new: {{}}}}");
    let files = Memory::default()
        .with("/app/compose.yaml", yaml.as_str())
        .with("/app/www/index.html", page);
    let options = LoadOptions {
        system: coracle_paths::System::Linux,
        working_directory: "/app".into(),
        ..LoadOptions::default()
    };
    let project = load(&options, &files).unwrap();
    let mut objects = translate(&project, &TranslateOptions::default(), &files)
        .unwrap()
        .objects;
    objects.retain(is_planned);
    objects
}

/// Each live Deployment has a running pod.
fn survey(live: &[Value], wanted: &[Value]) -> Survey {
    let is_same =
        |one: &Value, other: &Value| one["kind"] == other["kind"] && name(one) == name(other);
    let pod = |deployment: &Value| {
        let status = json!({"name": name(deployment), "imageID": "id", "state": {"running": {}}});
        json!({
            "kind": "Pod",
            "metadata": {"name": name(deployment), "labels": {SERVICE: name(deployment)}},
            "spec": {"nodeName": "pi"},
            "status": {"containerStatuses": [status]},
        })
    };
    let compare = |object: &Value| Wanted {
        object: object.clone(),
        live: live.iter().find(|old| is_same(old, object)).cloned(),
        predicted: Some(object.clone()),
    };
    let mut removed = live.to_vec();
    removed.retain(|old| !wanted.iter().any(|new| is_same(old, new)));
    Survey {
        wanted: wanted.iter().map(compare).collect(),
        removed,
        pods: live
            .iter()
            .filter(|one| is_deployment(one))
            .map(pod)
            .collect(),
    }
}

fn request(run: &str) -> Request {
    Request {
        run: run.to_owned(),
        ..Request::default()
    }
}

fn applied(live: &[Value], wanted: &[Value], request: &Request) -> Vec<Value> {
    let all = survey(live, wanted).wanted;
    all.iter().map(|wanted| wanted.marked(request)).collect()
}

fn run_of(objects: &[Value]) -> Option<&str> {
    objects.last().unwrap()["metadata"]["annotations"][RUN].as_str()
}

#[test]
fn deletions_come_first_and_dependencies_before_their_dependants() {
    let live = objects("old: {image: x}, web: {image: x}", "");
    let mut wanted = objects(
        "api: {image: x, depends_on: [db]}, db: {image: x}, web: {image: x, depends_on: [api]}",
        "",
    );
    wanted.reverse();

    let steps = survey(&live, &wanted).steps(&request("1"));
    let titles: Vec<String> = steps
        .iter()
        .filter_map(|step| match step {
            Step::Delete(one) if is_deployment(one) => Some(format!("-{}", name(one))),
            Step::Apply(one) if is_deployment(one) => Some(name(one).to_owned()),
            _ => None,
        })
        .collect();
    assert_eq!(titles, ["-old", "db", "api", "web"]);
}

#[test]
fn a_one_shot_gets_a_new_run_only_from_a_change_or_a_person() {
    let first = objects("job: {image: x}", "");
    let live = applied(&[], &first, &request("1"));
    assert_eq!(run_of(&live), Some("1"));
    assert_eq!(run_of(&applied(&live, &first, &request("2"))), Some("1"));
    assert_eq!(
        run_of(&applied(&first, &first, &request("2"))),
        Some(INHERITED)
    );

    let changed = objects("job: {image: y}", "");
    assert_eq!(run_of(&applied(&live, &changed, &request("2"))), Some("2"));
    let by_person = Request {
        restarted: vec![(survey(&live, &first).pods.remove(0), Stop::default())],
        ..request("2")
    };
    assert_eq!(run_of(&applied(&live, &first, &by_person)), Some("2"));
    assert!(matches!(
        survey(&live, &first).steps(&by_person).pop(),
        Some(Step::StopPod(..))
    ));

    for server in [
        "job: {image: x, restart: always}",
        "job: {image: x, ports: ['81:80']}",
    ] {
        assert_eq!(
            run_of(&applied(&[], &objects(server, ""), &request("1"))),
            None
        );
    }
}

#[test]
fn a_preflight_has_only_what_is_new() {
    let web = "web: {image: x, volumes: ['./www:/w']}";
    let mut live = objects(web, "1");
    for secret in live.iter_mut().filter(|object| object["kind"] == "Secret") {
        secret["metadata"]["uid"] = json!("random");
    }
    let preflight = |services: &str, page| {
        let survey = survey(&live, &objects(services, page));
        survey.preflight_pod(true, survey.key_secret())
    };

    assert_eq!(preflight(web, "1"), None);
    assert_eq!(preflight("web: {image: x, command: run}", "1"), None);
    assert_eq!(preflight(&format!("{web}, new: {{image: y}}"), "1"), None);

    let for_images = preflight("web: {image: x}, a: {image: y}, b: {image: y}", "1").unwrap();
    let containers = for_images["spec"]["containers"].as_array().unwrap();
    assert_eq!(
        (containers.len(), &containers[0]["image"]),
        (1, &json!("y"))
    );
    assert_eq!(for_images["spec"]["nodeName"], "pi");

    let for_files = preflight(web, "").unwrap();
    let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    assert_eq!(
        for_files["metadata"]["annotations"][PREFLIGHT_FILES],
        json!({"project/www/index.html": keyed_hash("random", empty)}).to_string()
    );
    let readable = for_files.to_string();
    assert!(!readable.contains(empty) && !readable.contains("random"));

    let edited = survey(&live, &objects(web, ""));
    assert_eq!(edited.preflight_pod(false, None), None);
    assert_eq!(
        edited.preflight_pod(true, None).unwrap()["metadata"]["annotations"][PREFLIGHT],
        json!({"project/www/index.html": empty}).to_string()
    );
}

#[test]
fn the_first_file_of_a_project_without_a_secret_is_compared() {
    let live = objects("web: {image: x}", "");
    let survey = survey(
        &live,
        &objects("web: {image: x, volumes: ['./www:/w']}", "1"),
    );
    assert_eq!(survey.key_secret(), None);

    let key = json!({"metadata": {"name": "key", "uid": "random"}});
    let pod = survey.preflight_pod(true, Some(&key)).unwrap();
    let files = pod["metadata"]["annotations"][PREFLIGHT_FILES].to_string();
    assert!(files.contains("project/www/index.html"), "{files}");
    assert_eq!(pod["spec"]["volumes"][1]["secret"]["secretName"], "key");
}

#[test]
fn a_service_that_restarts_with_a_changed_one_needs_a_preflight() {
    let with = |image: &str| {
        objects(
            &format!(
                "job: {{image: {image}}}, web: {{image: x, depends_on: {{job: {{condition: service_started, restart: true}}}}}}"
            ),
            "",
        )
    };
    let mut survey = survey(&with("x"), &with("typo"));
    survey.pods.retain(|pod| name(pod) == "web");
    assert!(survey.preflight_pod(true, None).is_some());
}

fn lost(before: &[Value], after: &[Value]) -> String {
    let losses = losses::between(before, after);
    losses
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn a_project_loses_services_ports_and_data() {
    let web = |keys: &str| objects(&format!("web: {{image: x, {keys}}}"), "a");
    for (before, after, expected) in [
        (
            "volumes: ['old:/w']",
            "volumes: ['new:/w']",
            "stays at volumes/old in the claim.",
        ),
        ("volumes: ['old:/w']", "", "is no longer mounted"),
        ("volumes: ['old:/w']", "volumes: ['old:/v']", ""),
        (
            "volumes: ['./www:/w']",
            "volumes: ['./www:/w:ro']",
            "project/www in the claim; `--claim-path`",
        ),
        ("volumes: ['./www:/w:ro']", "volumes: ['./www:/w']", ""),
        (
            "volumes: ['/srv/a:/w']",
            "volumes: ['/srv/b:/w']",
            "/srv/a on the board.",
        ),
        ("volumes: ['/srv/a:/w']", "volumes: ['/srv/a:/w:ro']", ""),
        ("volumes: ['/etc/localtime:/w:ro']", "", ""),
        (
            "ports: ['81:80']",
            "ports: ['82:80']",
            "Port 81/tcp is no longer served.",
        ),
        ("ports: ['81:80']", "ports: ['81:90']", ""),
        ("environment: {A: b}", "", ""),
    ] {
        let found = lost(&web(before), &web(after));
        assert!(
            found.contains(expected) && found.is_empty() == expected.is_empty(),
            "{before}: {found}"
        );
    }

    let with_others = "web: {image: x, depends_on: {job: {condition: service_completed_successfully}}}, job: {image: x}, db: {image: x}";
    assert_eq!(
        lost(&objects(with_others, ""), &web("")),
        "Service db of project app is deleted."
    );
}

#[test]
fn manifests_lose_workloads_routes_and_claims() {
    let set = |name: &str, claim: &str| {
        let container =
            json!({"name": "db", "volumeMounts": [{"name": claim, "mountPath": "/db"}]});
        json!({"kind": "StatefulSet", "metadata": {"name": name}, "spec": {
            "volumeClaimTemplates": [{"metadata": {"name": claim}}],
            "template": {"spec": {"containers": [container]}},
        }})
    };
    assert!(lost(&[set("a", "x")], &[set("a", "y")]).ends_with("stays at / in the claim x-a-0."));
    assert!(
        lost(&[set("a", "x")], &[set("b", "x")])
            .starts_with("StatefulSet default/a is deleted. /db of")
    );

    let ingress = json!({"kind": "Ingress", "spec": {"rules": [{"host": "shop", "http": {"paths": [{"path": "/"}]}}]}});
    let routine = ["ConfigMap", "Job"].map(|kind| json!({"kind": kind}));
    assert_eq!(
        lost(&[ingress], &[]),
        "The route shop/ is no longer served."
    );
    assert_eq!(lost(&routine, &[]), "");
    let database =
        json!({"apiVersion": "example.com/v1", "kind": "Cluster", "metadata": {"name": "db"}});
    assert_eq!(lost(&[database], &[]), "Cluster default/db is deleted.");
}

#[test]
fn an_upgrade_keeps_the_pods_until_their_service_changes() {
    let folder = |live: &[Value], keys: &str| {
        let mut survey = survey(live, &objects(&format!("web: {{image: x, {keys}}}"), ""));
        survey.keep_pods_from_before_upgrade();
        let applied: Vec<Value> = survey
            .wanted
            .iter()
            .map(|wanted| wanted.object.clone())
            .collect();
        (survey.replaces_pods_of("web"), applied)
    };
    // 0.4.0 made the same of both.
    let mut old = objects(
        "web: {image: x, command: [a, app], healthcheck: {test: 'b app $$C'}}",
        "",
    );
    old.last_mut().unwrap()["spec"]["template"]["spec"]["shareProcessNamespace"] = true.into();
    let keys = "command: [a, $COMPOSE_PROJECT_NAME], healthcheck: {test: 'b $COMPOSE_PROJECT_NAME $$C'}, \
                dns: 10.0.0.1, logging: {driver: none}, platform: linux/arm64, init: true";

    let (restarts, upgraded) = folder(&old, keys);
    assert!(!restarts);
    assert_eq!(
        upgraded.last().unwrap()["metadata"]["annotations"][coracle_records::compose::OUTDATED],
        "true"
    );
    assert!(!folder(&upgraded, keys).0);
    assert!(folder(&upgraded, &format!("{keys}, pids_limit: 9")).0);
    assert!(folder(&old, &keys.replace("[a,", "[edited,")).0);

    // The files were refused after the upgrade, so these keys are an edit.
    let mut refused = old;
    let deployment = refused.last_mut().unwrap();
    let patch = record_refusal(deployment, &Value::Null).unwrap();
    deployment["metadata"]["annotations"] = patch["metadata"]["annotations"].clone();
    assert!(folder(&refused, keys).0);
    assert_eq!(record_refusal(upgraded.last().unwrap(), &Value::Null), None);
}

#[test]
fn the_checksum_has_a_key_that_only_secrets_have() {
    let web = |keys: &str| objects(&format!("web: {{image: x, {keys}}}"), "");
    let change = |live: &[Value], keys: &str, seed: &str| {
        let mut survey = survey(live, &web(keys));
        survey.key_checksums(seed);
        let applied: Vec<Value> = survey.wanted.iter().map(|one| one.object.clone()).collect();
        (survey.replaces_pods_of("web"), applied)
    };
    let checksum = |objects: &[Value]| {
        objects
            .last()
            .unwrap()
            .field(checksums::CHECKSUM_PATH)
            .clone()
    };
    let keys = "environment: {A: b}";

    let (_, live) = change(&[], keys, "one");
    assert_ne!(checksum(&live), checksum(&web(keys)));
    assert_ne!(checksum(&live), checksum(&change(&[], keys, "other").1));
    assert_eq!(change(&live, keys, "other"), (false, live.clone()));

    // A change that has ended after the Secret still replaces the pods.
    let (restarts, mut interrupted) = change(&live, "environment: {A: c}", "other");
    assert!(restarts);
    interrupted
        .last_mut()
        .unwrap()
        .clone_from(live.last().unwrap());
    assert!(change(&interrupted, "environment: {A: c}", "third").0);

    // The pods of 0.4.0 stay, and their successors get a key.
    assert_eq!(change(&web(keys), keys, "one"), (false, web(keys)));
    let (_, edited) = change(&web(keys), &format!("{keys}, hostname: a"), "one");
    assert_eq!(checksum(&edited), checksum(&live));
}

#[test]
fn the_node_of_the_project_checks_a_change() {
    let node = |name: &str| json!({"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    let nodes = [node("other"), node("pi")];
    let plain = objects("web: {image: x}", "");
    let wanted = objects("web: {image: x, sysctls: [net.ipv4.ip_forward=1]}", "");
    let deployment = wanted.last().unwrap();

    assert!(!node_check::depends_on_node(plain.last().unwrap()));
    assert!(node_check::needs_feature(deployment));
    let backup = objects("db: {image: x}, save: {image: x, volumes_from: [db]}", "");
    assert!(backup.iter().any(node_check::needs_feature));
    assert_eq!(
        survey(&plain, &wanted).candidates(deployment, &nodes),
        [&nodes[1]]
    );
    assert_eq!(survey(&[], &wanted).candidates(deployment, &nodes).len(), 2);
}
