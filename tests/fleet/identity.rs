//! Which cluster counts as which site.

use crate::THREE_SERVERS;
use crate::common::background::Background;
use crate::common::fleet::{Fleet, Site, SitePlan, json, retry};
use crate::common::{eventually, wait_for_output};
use serde_json::Value;

fn record(fleet: &Fleet, site: &Site) -> Value {
    json(fleet.hub(&format!("get site {} -o json", site.name)))
}

pub fn enrolment(fleet: &mut Fleet) {
    fleet.await_state(&fleet.sites, "Pending");

    for site in &fleet.sites {
        let record = record(fleet, site);
        let address = &record["metadata"]["annotations"]["coracle.dev/site-address"];
        assert_eq!(*address, site.nat.public_address.to_string());
        assert_eq!(
            record["spec"]["key"],
            fleet.at(site, "site identity").must().stdout.trim()
        );
        assert!(record["status"]["report"].is_null(), "{record}");

        fleet
            .hub(&format!("site kubeconfig {}", site.name))
            .must_fail_with("cannot reach the site");
        fleet
            .at(site, "get deploy/till")
            .must_fail_with("not found");
    }
}

/// So it loses its leader, the server with the link, and the only one with the options.
pub fn failover(fleet: &mut Fleet) {
    for board in fleet.sites[THREE_SERVERS].boards.clone() {
        fleet.lab.nodes[board].kill_hard();
        let write =
            format!("--request-timeout=10s annotate --overwrite namespace default without={board}");
        retry(|| fleet.kubectl(&fleet.sites[THREE_SERVERS], &write));

        fleet.lab.nodes[board].up_unready();
        wait_for_output(
            || {
                fleet.on_board(
                    board,
                    "get namespace default -o jsonpath={.metadata.annotations.without}",
                )
            },
            &[&board.to_string()],
        );
    }

    assert_eq!(fleet.listed().len(), fleet.sites.len());
    fleet.await_state(&fleet.sites[THREE_SERVERS..=THREE_SERVERS], "Well");
}

fn start_from_snapshot(fleet: &mut Fleet, board: usize, option: &str) {
    let line = format!(
        "snapshot restore {} --force {option} --data-dir={}",
        fleet.path("snapshot").display(),
        fleet.lab.nodes[board].data_dir().display()
    );
    fleet.on_board(board, &line).must();
    fleet.lab.nodes[board].up_unready();
}

pub fn restore(fleet: &mut Fleet) {
    let site = &fleet.sites[0];
    let board = site.boards[0];
    let before = record(fleet, site);
    fleet
        .at(
            site,
            &format!("snapshot save {}", fleet.path("snapshot").display()),
        )
        .must();
    fleet.kubectl(site, "create configmap later").must();

    fleet.lab.nodes[board].kill_hard();
    start_from_snapshot(fleet, board, "--confirm");

    let site = &fleet.sites[0];
    retry(|| fleet.kubectl(site, "--request-timeout=10s get deploy/till"));
    fleet
        .kubectl(site, "get configmap later")
        .must_fail_with("not found");
    assert_eq!(
        record(fleet, site)["metadata"]["uid"],
        before["metadata"]["uid"]
    );
    assert_eq!(fleet.listed().len(), fleet.sites.len());
}

pub fn clone(fleet: &mut Fleet) {
    let copy = fleet.prepare_site("copy", SitePlan::USUAL);
    start_from_snapshot(fleet, copy.boards[0], "--rehearsal");
    wait_for_output(
        || fleet.at(&copy, "status -o json"),
        &["RestoreUnconfirmed"],
    );
    retry(|| fleet.kubectl(&fleet.sites[0], "get pods"));
    fleet.at(&copy, "snapshot confirm").must();

    let original = &fleet.sites[0];
    fleet.await_state(&fleet.sites[..1], "Cloned");
    wait_for_output(|| fleet.hub("status -o json"), &["SiteCloned"]);
    fleet
        .kubectl(original, "get pods")
        .must_fail_with("cannot reach the site");

    fleet.at(&copy, "site identity --reset").must();
    fleet.await_state(&[copy], "Pending");
    retry(|| fleet.kubectl(original, "get pods"));
}

pub fn revocation(fleet: &mut Fleet) {
    let site = &fleet.sites[0];
    retry(|| fleet.kubectl(site, "logs deploy/till"));
    let mut streams = Vec::new();
    for &server in &fleet.servers {
        let mut follow = fleet.through(server, site, "kubectl logs -f deploy/till");
        let (mut stream, line) = Background::with_first_line(&mut follow);
        assert!(line.starts_with("release") && !stream.has_ended(), "{line}");
        streams.push(stream);
    }

    fleet.hub(&format!("site revoke {}", site.name)).must();
    assert!(eventually(|| streams.iter_mut().all(Background::has_ended)));
    fleet.kubectl(site, "get pods").must_fail_with("Forbidden");
    wait_for_output(|| fleet.at(site, "status -o json"), &["HubRefused"]);
    fleet.at(site, "exec deploy/till -- true").must();

    fleet.hub("site approve --all").must();
    fleet.await_state(&fleet.sites[..1], "Revoked");
}
