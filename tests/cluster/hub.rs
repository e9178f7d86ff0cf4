//! A hub and one site behind NAT. `tests/fleet` has ten sites and faults.

#[path = "../fleet/setup/mod.rs"]
mod setup;

use crate::common::{eventually, wait_for_output};
use setup::{Fleet, SitePlan, retry};

tests![a_site_is_served_from_its_approval_to_its_revocation];

fn a_site_is_served_from_its_approval_to_its_revocation() {
    let mut fleet = Fleet::start(1, &[]);
    fleet.add_site("shop", SitePlan::USUAL);
    let site = &fleet.sites[0];

    fleet.await_state(&fleet.sites, "Pending");
    assert!(fleet.listed()[0]["report"].is_null());
    fleet
        .hub("site kubeconfig shop")
        .must_fail_with("cannot reach the site");

    fleet.hub("site approve shop").must();
    fleet.await_release(&fleet.sites, 1);
    fleet.await_listed(&fleet.sites, |item| &item["report"]["readyNodes"], 1);

    let exec = "exec deploy/till -- cat /index.html";
    let page = format!("release 1 on {}", fleet.lab.nodes[site.boards[0]].name);
    wait_for_output(|| fleet.kubectl(site, exec), &[&page]);
    wait_for_output(|| fleet.at(site, "audit"), &["system:hub:", "exec"]);

    fleet.hub("site revoke shop").must();
    assert!(eventually(|| fleet
        .kubectl(site, exec)
        .stderr
        .contains("Forbidden")));
    wait_for_output(|| fleet.at(site, "status -o json"), &["HubRefused"]);
    retry(|| fleet.at(site, exec)).must_say(&page);
}
