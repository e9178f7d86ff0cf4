//! A hub and one site behind NAT. `tests/fleet` has ten sites and faults.

use crate::common::fleet::{Fleet, SitePlan, retry};
use crate::common::{eventually, wait_for_output};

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

    retry(|| fleet.hub("why site/shop")).must_say("nothing is wrong");
    wait_for_output(
        || fleet.at(site, "status"),
        &["(connected as shop)", "Hub access: admin"],
    );

    fleet.hub("site revoke shop").must();
    assert!(eventually(|| fleet
        .kubectl(site, exec)
        .stderr
        .contains("Forbidden")));
    wait_for_output(|| fleet.at(site, "status -o json"), &["HubRefused"]);
    retry(|| fleet.at(site, exec)).must_say(&page);

    a_new_key_takes_the_place_of_the_site(&fleet);
    a_renamed_site_keeps_its_report_and_silence(&mut fleet);
}

fn a_new_key_takes_the_place_of_the_site(fleet: &Fleet) {
    fleet.hub("site approve shop --force").must();
    fleet.hub("label site shop coracle.dev/wave=1").must();
    fleet.at(&fleet.sites[0], "site identity --reset").must();

    let pending =
        "get sites --field-selector spec.approval=Pending -o jsonpath={.items[*].metadata.name}";
    wait_for_output(|| fleet.hub(pending), &["shop-"]);
    let name = fleet.hub(pending).must().stdout;
    fleet
        .hub(&format!("site approve {name} --replace shop"))
        .must();

    let first_wave = "get sites -l coracle.dev/wave=1 -o jsonpath={.items[*].spec.approval}";
    assert_eq!(fleet.hub(first_wave).must().stdout, "Approved Revoked");
    fleet.await_release(&fleet.sites, 1);
}

fn a_renamed_site_keeps_its_report_and_silence(fleet: &mut Fleet) {
    let board = fleet.sites[0].boards[0];
    fleet.lab.nodes[board].kill_hard();
    fleet.hub("alerts silence site/shop --for 1h").must();

    fleet.hub("site approve shop --rename harbour").must();
    let release = "get site harbour -o jsonpath={.status.report.release.running.number}";
    assert_eq!(fleet.hub(release).must().stdout, "1");
    fleet.hub("alerts silences").must_say("site/harbour");

    fleet.hub("site revoke harbour").must();
    fleet
        .hub("annotate site harbour coracle.dev/site-forget=another-uid")
        .must();
    fleet
        .hub("delete site harbour")
        .must_fail_with("keeps its key out");
    fleet.hub("site rm harbour --force").must();
    assert_eq!(fleet.hub("alerts silences").must().stdout, "");
}
