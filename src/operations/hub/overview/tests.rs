//! How a hub shows its sites.

use super::{metrics, problems};
use coracle_exposition::TextEncoder;
use coracle_hub_api::overview::LiveState;
use coracle_hub_api::overview::summary::worst_first;
use coracle_hub_api::{Site, Sites};
use serde_json::{Value, json};
use std::sync::Arc;

const FORGED: &str = "evil\"} 1\n@everyone https://example.com";

fn sites() -> Sites {
    let well = json!({"verdict": "Well"});
    let marked = |kind| json!({"report": well, "conditions": [{"type": kind, "status": "True", "lastHeartbeatTime": "1970-01-01T00:01:00Z"}]});
    let problem = |code| json!({"code": code, "urgent": true, "title": FORGED, "object": FORGED});
    let unwell = json!({"verdict": "Unwell", "urgentCount": 3, "versions": [FORGED],
        "problems": [problem("NodeHot"), problem("NodeHot"), problem("evil")]});

    let site = |name: &str, approval: &str, status: Value| {
        let json =
            json!({"metadata": {"name": name}, "spec": {"approval": approval}, "status": status});
        (
            name.to_owned(),
            Arc::new(serde_json::from_value::<Site>(json).unwrap()),
        )
    };
    Sites::from([
        site("away", "Approved", json!({"report": well})),
        site("blind", "Approved", json!({"report": {}})),
        site("closed", "Approved", marked("Silent")),
        site("dark", "Approved", marked("Silent")),
        site("fine", "Approved", json!({"report": well})),
        site("hot", "Approved", json!({"report": unwell})),
        site("new", "Pending", json!({})),
        site("sold", "Revoked", marked("Silent")),
        site("twin", "Approved", marked("Cloned")),
    ])
}

fn live() -> LiveState {
    let json = json!({"offline": {"away": null, "closed": null, "dark": null}, "silencedUntil": {"closed": ""}});
    serde_json::from_value(json).unwrap()
}

#[test]
fn the_worst_site_comes_first() {
    let sites = sites();
    let live = live();
    let listed = worst_first(sites.values().map(AsRef::as_ref), Some(&live));

    let listed: Vec<String> = listed
        .iter()
        .map(|site| format!("{}={}", site.name, site.state.as_str()))
        .collect();
    assert_eq!(
        listed.join(" "),
        "twin=Cloned dark=Silent hot=Unwell blind=Unknown away=Offline new=Pending closed=Silent fine=Well sold=Revoked"
    );
}

#[test]
fn problems_are_in_the_words_of_the_hub() {
    let problems = problems::of_sites(&sites());
    assert!(!json!(problems).to_string().contains("evil"));

    let lines: Vec<String> = problems
        .iter()
        .map(|problem| format!("{:?}: {}", problem.severity, problem.title))
        .collect();
    assert_eq!(
        lines,
        [
            "Act: Site blind cannot check itself.",
            "Act: Site closed is silent.",
            "Act: Site dark is silent.",
            "Act: Site hot reports NodeHot.",
            "Act: Site hot reports a problem that this version does not know.",
            "Watch: Site new waits for approval.",
            "Act: More than one cluster connects as site twin.",
        ]
    );
}

#[test]
fn metrics_have_no_text_of_a_site_and_no_series_for_pending_ones() {
    let mut page = TextEncoder::default();
    metrics::write(
        &mut page,
        &worst_first(sites().values().map(AsRef::as_ref), Some(&live())),
    );
    let page = page.finish();

    for line in [
        r#"coracle_hub_sites{state="Silent"} 2"#,
        r#"coracle_hub_site_well{site="fine"} 1"#,
        r#"coracle_hub_site_well{site="away"} 0"#,
        r#"coracle_hub_site_last_contact_timestamp_seconds{site="dark"} 60"#,
        r#"coracle_hub_site_urgent_problems{site="hot"} 3"#,
    ] {
        assert!(page.contains(line), "{line}: {page}");
    }
    assert!(
        !page.contains("evil") && !page.contains("\"new\""),
        "{page}"
    );
}

#[test]
fn only_a_well_site_has_no_cause() {
    for (name, site) in sites() {
        let causes = problems::causes(&site, Some(&live()));
        assert_eq!(causes.is_empty(), name == "fine", "{name}");
    }
}

#[test]
fn a_wrong_clock_is_shown_while_the_site_reports() {
    let mut sites = sites();
    for name in ["fine", "dark", "sold"] {
        Arc::make_mut(sites.get_mut(name).unwrap())
            .status
            .clock_skew_seconds = Some(-36_000);
    }

    let mut problems = problems::of_sites(&sites);
    problems.retain(|problem| problem.code == "SiteClockSkew");
    assert_eq!(problems.len(), 1);
    assert_eq!(
        problems[0].title,
        "The clock of site fine is 10h behind, compared with the hub's."
    );

    problems[0].silenced_until = Some(String::new());
    assert!(problems::silenced_sites(&problems).is_empty());
}
