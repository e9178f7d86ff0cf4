//! Unmodified clients reach the sites through the hub.

use crate::common::background::Background;
use crate::common::fleet::{Fleet, retry};
use crate::common::{eventually, run, run_with_input};
use crate::{REPORTS_ONLY, THREE_SERVERS, VIEW_ONLY};
use std::fs;
use std::process::Command;

const CHART: &str = "apiVersion: v2\nname: prices\nversion: 1.0.0\n";
const TEMPLATE: &str =
    "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: prices}\ndata: {by: '{{ .Values.by }}'}\n";

/// The page names its node, so an answer of the wrong site fails.
pub fn kubectl(fleet: &mut Fleet) {
    // More than the windows of the link hold.
    let input = "0123456789abcde\n".repeat(40_000);

    for site in fleet
        .sites
        .iter()
        .filter(|site| site.plan.access == "admin")
    {
        let page = fleet
            .at(site, "logs deploy/till")
            .must_say("release")
            .stdout;
        for &server in &fleet.servers {
            let command = |line| fleet.through(server, site, line);
            run(&mut command("kubectl logs deploy/till")).must_say(&page);

            let echoed = run_with_input(
                &mut command("kubectl exec -i deploy/till -- cat /index.html -"),
                &input,
            );
            let output = echoed.must().stdout;
            assert!(
                output == format!("{page}{input}"),
                "{} has echoed {} bytes",
                site.name,
                output.len()
            );

            let (_forward, line) =
                Background::with_first_line(&mut command("kubectl port-forward deploy/till :8080"));
            let address = line.split(' ').nth(2).expect("the local address");
            run(Command::new("curl").args(["-sS", "--max-time", "60", "--noproxy", "*", address]))
                .must_say(&page);
        }
    }
}

/// At one site of each kind.
pub fn helm(fleet: &mut Fleet) {
    fs::create_dir_all(fleet.path("chart/templates")).unwrap();
    fs::write(fleet.path("chart/Chart.yaml"), CHART).unwrap();
    fs::write(fleet.path("chart/templates/prices.yaml"), TEMPLATE).unwrap();

    for site in fleet.sites.iter().take(THREE_SERVERS + 1) {
        for &server in &fleet.servers {
            let value = format!("server-{server}");
            let line = format!("helm upgrade --install prices ./chart --set by={value}");
            run(&mut fleet.through(server, site, &line)).must();
            fleet
                .at(site, "get configmap prices -o yaml")
                .must_say(&value);
        }

        run(&mut fleet.through(fleet.servers[0], site, "helm uninstall prices")).must();
        fleet
            .at(site, "get configmap prices")
            .must_fail_with("not found");
    }
}

pub fn roles_and_audit(fleet: &mut Fleet) {
    let site = &fleet.sites[0];
    let hub = &fleet.lab.nodes[fleet.servers[0]];
    let as_jo = |site, line: &str| fleet.kubectl(site, &format!("--as=jo {line}"));
    as_jo(site, "get pods").must_fail_with("Forbidden");

    hub.apply(&format!(
        "---\n{{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {{name: jo}},
        rules: [{{apiGroups: [coracle.dev], resources: [sites/proxy], resourceNames: [{}], verbs: [view]}}]}}",
        site.name
    ));
    hub.kubectl(&[
        "create",
        "clusterrolebinding",
        "jo",
        "--clusterrole=jo",
        "--user=jo",
    ])
    .must();
    retry(|| as_jo(site, "get pods")).must_say("till");
    as_jo(site, "get secrets").must_fail_with("Forbidden");
    if let Some(other) = fleet.sites.get(1) {
        as_jo(other, "get pods").must_fail_with("Forbidden");
    }

    let audit = fleet.at(site, "audit").must().stdout;
    for resource in ["pods", "secrets"] {
        assert!(
            audit
                .lines()
                .any(|line| line.contains("as jo") && line.contains(resource)),
            "{audit}"
        );
    }

    let mut follow = fleet.through(
        fleet.servers[0],
        site,
        "kubectl --as=jo logs -f deploy/till",
    );
    let (mut follow, line) = Background::with_first_line(&mut follow);
    assert!(line.starts_with("release") && !follow.has_ended(), "{line}");
    fleet.hub("delete clusterrolebinding jo").must();
    assert!(
        eventually(|| follow.has_ended()),
        "the stream outlives the role"
    );
}

pub fn ceilings(fleet: &mut Fleet) {
    let site = &fleet.sites[VIEW_ONLY];
    fleet.kubectl(site, "logs deploy/till").must_say("release");
    for line in [
        "get secrets -A",
        "exec deploy/till -- true",
        "delete deploy/till",
    ] {
        fleet.kubectl(site, line).must_fail_with("forbidden");
    }

    let pods = format!(
        "/apis/coracle.dev/v1/sites/{}/proxy/api/v1/pods",
        fleet.sites[REPORTS_ONLY].name
    );
    for &server in &fleet.servers {
        fleet.lab.nodes[server]
            .kubectl(&["get", "--raw", &pods])
            .must_fail_with("--hub-access");
    }
}
