//! The hub's lists, metrics, alerts and console.

use crate::browser::Browser;
use crate::common::fleet::{Fleet, REPORT_DELAY};
use crate::common::{eventually_after, seen, wait_for_output};
use crate::receiver::Receiver;

const SILENT_SITES: usize = 3;

pub fn lists(fleet: &mut Fleet) {
    fleet.await_state(&fleet.sites, "Well");
    let all_well = format!(
        "coracle_hub_sites{{state=\"Well\"}} {}\n",
        fleet.sites.len()
    );

    for &server in &fleet.servers {
        let node = &fleet.lab.nodes[server];
        let metrics = || node.kubectl(&["get", "--raw", "/metrics"]);
        wait_for_output(metrics, &[&all_well]);

        let metrics = metrics().must().stdout;
        let tables = [
            node.coracle(&["site", "ls"]).must(),
            node.kubectl(&["get", "sites"]).must(),
        ];
        for site in &fleet.sites {
            let series = format!(
                "coracle_hub_site_ready_nodes{{site=\"{}\"}} {}\n",
                site.name, site.plan.servers
            );
            assert!(metrics.contains(&series), "{series}");

            for table in &tables {
                let row = table
                    .stdout
                    .lines()
                    .find(|line| line.starts_with(&site.name));
                assert!(
                    row.is_some_and(|row| row.contains(" Well ")),
                    "{}",
                    table.stdout
                );
            }
        }
    }
}

/// Sends the hub's alerts to a new webhook.
pub fn receive_alerts(fleet: &Fleet) -> Receiver {
    let receiver = Receiver::start(fleet.lab.host());
    fleet
        .hub(&format!(
            "alerts set {} --after=5s --report-each-end",
            receiver.url
        ))
        .must();
    receiver
}

/// Returns the first message with this code.
#[track_caller]
pub fn await_alert(receiver: &Receiver, code: &str) -> String {
    let find = || {
        seen(receiver.bodies("POST"))
            .into_iter()
            .find(|body| body.contains(code))
    };
    assert!(
        eventually_after(REPORT_DELAY, || find().is_some()),
        "no alert has {code}"
    );
    find().unwrap()
}

/// Opens the page of the sites on a phone and on a desk. It must show `text`, and all sites in the order of `site ls`.
fn browse(fleet: &mut Fleet, text: &str) {
    let computer = fleet.lab.add_node();
    let browser = Browser::start(&fleet.lab.network_namespace(computer));

    for (width, height) in [(390, 844), (1280, 800)] {
        browser.resize(width, height);
        browser.open(fleet.hub("console").must().stdout.trim());
        browser.press("Sites");
        browser.see(text);

        let titles = "[...document.querySelectorAll('a .title')].map((title) => title.innerText)";
        let names = || {
            fleet
                .listed()
                .iter()
                .map(|item| item["name"].clone())
                .collect::<serde_json::Value>()
        };
        let agree = eventually_after(REPORT_DELAY, || seen(browser.evaluate(titles)) == names());
        assert!(agree, "{}", browser.text());
        assert_eq!(
            browser.evaluate(&format!("document.documentElement.scrollWidth <= {width}")),
            true
        );
    }
    browser.assert_without_exceptions();
}

pub fn silence(fleet: &mut Fleet) {
    let receiver = receive_alerts(fleet);
    let first = fleet.sites.len().saturating_sub(SILENT_SITES);
    for site in &fleet.sites[first..] {
        fleet.lab.plug(site.nat.router, false);
    }

    fleet.await_state(&fleet.sites[first..], "Silent");
    assert_eq!(fleet.listed()[0]["state"], "Silent");
    browse(fleet, "Silent");

    let message = await_alert(&receiver, "SiteSilent");
    for (number, site) in fleet.sites.iter().enumerate() {
        assert_eq!(
            message.contains(&site.name),
            number >= first,
            "{}: {message}",
            site.name
        );
        fleet.at(site, "exec deploy/till -- true").must();
    }

    fleet.plug_all_sites();
    assert!(eventually_after(REPORT_DELAY, || seen(receiver.states())
        .contains(&"resolved".to_owned())));
    // Sites that return far apart get a message each.
    let total = |field: &str| -> u64 {
        receiver
            .messages()
            .iter()
            .map(|message| message[field].as_u64().unwrap())
            .sum()
    };
    assert_eq!(total("newCount"), 1);
    assert_eq!(total("resolvedCount"), (fleet.sites.len() - first) as u64);
}

pub fn stopped_rollout(fleet: &mut Fleet) {
    let text = format!("is stopped, because site {}", fleet.sites[0].name);
    browse(fleet, &text);
}
