//! What a site reports, and what the hub keeps of it.

use super::{Reporter, follow};
use coracle_diagnosis::cluster::{ClusterStatus, Progress};
use coracle_diagnosis::problem::ObjectName;
use coracle_hub_api::report::{ApplicationState, Report, ReportedProblem, Verdict};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

fn status(problems: &[Value]) -> ClusterStatus {
    let node = json!({"name": "pi", "ready": true, "version": "1.2.3"});
    serde_json::from_value(json!({"nodes": [node], "problems": problems})).unwrap()
}

fn urgent(code: &str, title: &str) -> Value {
    json!({"code": code, "severity": "act", "title": title})
}

fn first_report(problems: &[Value]) -> Report {
    Reporter::default().observe(&status(problems), Instant::now())
}

/// The reports that a day of checks causes. `problems` gets the time in seconds.
fn reports_of_a_day(problems: impl Fn(u64) -> Vec<Value>) -> Vec<Report> {
    let mut reporter = Reporter::default();
    let start = Instant::now();
    let check =
        |time| reporter.observe(&status(&problems(time)), start + Duration::from_secs(time));

    let mut reports: Vec<Report> = (0..86_400).step_by(20).map(check).collect();
    reports.dedup();
    reports
}

#[test]
fn only_a_checked_site_without_urgent_problems_is_well() {
    let silenced =
        |code| json!({"code": code, "severity": "watch", "title": "", "silencedUntil": ""});
    for (problem, want) in [
        (urgent("NodeHot", ""), Verdict::Unwell),
        (silenced("NodeHot"), Verdict::Well),
        (urgent("Unknown", ""), Verdict::Unknown),
        (urgent("NoQuorum", ""), Verdict::Unwell),
        (silenced("NoQuorum"), Verdict::Unknown),
        (urgent("HubUnreachable", ""), Verdict::Well),
        (urgent("SiteSilent", ""), Verdict::Well),
    ] {
        assert_eq!(
            first_report(std::slice::from_ref(&problem)).verdict,
            want,
            "{problem}"
        );
    }

    let failed = Reporter::default().observe(&ClusterStatus::default(), Instant::now());
    assert_eq!(failed.verdict, Verdict::Unknown);
}

#[test]
fn ages_figures_and_flapping_cause_no_stream_of_reports() {
    let aging = reports_of_a_day(|time| {
        let age = coracle_object::time::human_duration(time.try_into().unwrap());
        vec![
            urgent(
                "NodeNotReady",
                &format!("Node pi has not answered for {age}."),
            ),
            urgent("NodeHot", &format!("Node pi is hot: {} °C.", 80 + time % 7)),
        ]
    });
    assert_eq!(aging.len(), 1);
    assert_eq!(
        aging[0].problems[1].title,
        "Node pi has not answered for some time."
    );

    let flapping =
        reports_of_a_day(|time| Vec::from_iter((time % 200 < 100).then(|| urgent("NodeHot", ""))));
    assert!(flapping.len() < 10, "{}", flapping.len());
}

#[test]
fn another_cause_and_a_recovery_are_reported() {
    let reports = reports_of_a_day(|time| match time {
        0..1000 => vec![urgent("PodsNotReady", "It waits for its image.")],
        1000..2000 => vec![urgent("PodsNotReady", "It keeps exiting.")],
        _ => Vec::new(),
    });
    assert_eq!(reports.len(), 3);
    assert_eq!(reports[1].problems[0].title, "It keeps exiting.");
    assert!(reports[2].is_well());
}

#[test]
fn output_commands_and_urls_stay_at_the_site() {
    let report = first_report(&[
        json!({"code": "PodsNotReady", "severity": "act", "title": "It keeps exiting.",
            "reasons": ["wrong password hunter2"], "fix": [{"command": "login hunter2"}]}),
        urgent(
            "ChannelUnreadable",
            "Node pi cannot read https://a:hunter2@example.com/.",
        ),
        urgent(
            "ReleaseUndone",
            "The site has undone release 2, because secret/a is refused: bad value hunter2.",
        ),
    ]);
    assert_eq!(report.urgent_count, 3);
    assert!(!json!(report).to_string().contains("hunter2"), "{report:?}");
}

#[test]
fn a_short_outage_of_the_hub_changes_no_report() {
    let delay = json!({"kind": "Unreadable", "message": "", "since": 0, "alarmAt": 0});
    for (hub, want) in [(json!({}), 0), (Value::Null, 1)] {
        let mut status =
            status(&[json!({"code": "ReleaseWaits", "severity": "watch", "title": ""})]);
        status.release = serde_json::from_value(json!({"hub": hub, "delay": delay})).unwrap();

        let report = Reporter::default().observe(&status, Instant::now());
        assert_eq!(report.watch_count, want);
    }
}

#[test]
fn a_refused_signature_is_the_hubs_problem_and_a_missing_value_the_sites() {
    let delay = json!({"kind": "Refused", "message": "", "since": 0, "alarmAt": 0});
    for is_untrusted in [true, false] {
        let release = json!({"hub": {"isUntrusted": is_untrusted}, "delay": delay});
        let mut status = status(&[urgent("ReleaseRefused", "")]);
        status.release = serde_json::from_value(release).unwrap();

        let report = Reporter::default().observe(&status, Instant::now());
        assert_eq!(report.is_well(), is_untrusted);
        assert_eq!(report.refuses_channel(), is_untrusted);
    }
}

fn shop() -> ObjectName {
    ObjectName::new("Deployment", "default", "shop")
}

fn running(serial: u64, problems: &[Value]) -> ClusterStatus {
    let release = json!({"running": serial, "hub": {"runningSerial": serial}});
    let mut status = status(problems);
    status.release = serde_json::from_value(release).unwrap();
    status.release.as_mut().unwrap().objects.insert(shop());
    status
}

#[test]
fn only_the_releases_own_objects_decide_whether_it_works() {
    let other = ObjectName::new("Node", "", "pi");
    for (mut problem, expected) in [
        (
            json!({"severity": "act", "object": shop()}),
            ApplicationState::Failing,
        ),
        (
            json!({"severity": "watch", "object": shop(), "silencedUntil": ""}),
            ApplicationState::Failing,
        ),
        (
            json!({"severity": "watch", "object": shop()}),
            ApplicationState::Working,
        ),
        (
            json!({"severity": "act", "object": other}),
            ApplicationState::Working,
        ),
        (
            json!({"severity": "act", "object": other, "affected": [shop()]}),
            ApplicationState::Unproven,
        ),
        (urgent("NoQuorum", ""), ApplicationState::Unproven),
    ] {
        problem["title"] = json!("");
        let report = Reporter::default().observe(&running(1, &[problem.clone()]), Instant::now());
        assert_eq!(report.application, Some(expected), "{problem}");
    }
}

#[test]
fn an_application_must_start_first_and_a_hotfix_inherits_no_failure() {
    let crash = json!({"severity": "act", "title": "", "object": shop()});
    let mut starting = running(1, &[]);
    starting.in_progress.push(Progress {
        object: shop(),
        title: String::new(),
        depends_on: Vec::new(),
    });

    let mut reporter = Reporter::default();
    let now = Instant::now();
    for (status, expected) in [
        (starting.clone(), ApplicationState::Unproven),
        (running(1, &[]), ApplicationState::Working),
        (starting, ApplicationState::Working),
        (running(1, &[crash]), ApplicationState::Failing),
        (running(1, &[]), ApplicationState::Failing),
        (running(2, &[]), ApplicationState::Working),
    ] {
        assert_eq!(reporter.observe(&status, now).application, Some(expected));
    }
}

#[test]
fn a_frequent_code_does_not_push_out_the_others() {
    let job = |number: u32| json!({"code": "JobFailed", "severity": "act", "title": "", "subject": number.to_string()});
    let problems: Vec<Value> = (0..50)
        .map(job)
        .chain([urgent("StorageFault", "")])
        .collect();

    let report = first_report(&problems);
    assert_eq!(report.urgent_count, 51);
    assert_eq!(report.problems.len(), 8);
    assert_eq!(report.problems[1].code, "StorageFault");
}

#[tokio::test(start_paused = true)]
async fn a_site_whose_checks_hang_is_unknown() {
    let (checks, subscription) = watch::channel(status(&[]));
    let (reports, mut received) = watch::channel(None::<Report>);
    let mut next = async || {
        tokio::time::timeout(Duration::from_mins(3), received.changed())
            .await
            .unwrap()
            .unwrap();
        received.borrow().as_ref().map(|report| report.verdict)
    };

    tokio::join!(follow(subscription, &reports, Instant::now()), async {
        // A check from before the subscription does not count.
        assert_eq!(next().await, Some(Verdict::Unknown));
        checks.send_replace(status(&[]));
        assert_eq!(next().await, Some(Verdict::Well));
        assert_eq!(next().await, Some(Verdict::Unknown));
        drop(checks);
        assert_eq!(next().await, None);
    });
}

#[tokio::test(start_paused = true)]
async fn a_problem_is_reported_only_if_it_outlasts_the_start() {
    let (checks, subscription) = watch::channel(status(&[]));
    let (reports, received) = watch::channel(None::<Report>);
    let start = Duration::from_secs(30);

    tokio::join!(
        follow(subscription, &reports, Instant::now() + start),
        async {
            for expected in [None, Some(Verdict::Unwell)] {
                checks.send_replace(status(&[urgent("NodeNotReady", "")]));
                tokio::time::sleep(start).await;
                assert_eq!(
                    received.borrow().as_ref().map(|report| report.verdict),
                    expected
                );
            }
            drop(checks);
        }
    );
}

#[test]
fn a_report_of_a_later_version_is_read() {
    let json = json!({"verdict": "Splendid", "weather": 1, "problems": [{"code": "MoonFull", "phase": 2}]});
    let report = serde_json::from_value::<Report>(json).unwrap().sanitized();
    assert_eq!(report.verdict, Verdict::Unknown);
    assert_eq!(report.problems[0].code, "MoonFull");
}

proptest! {
    #[test]
    fn any_report_becomes_small_and_printable(
        text in "(.|[ \n\x1b\u{9b}\u{202e}<\"\\\\°…]){0,300}",
        count in 1..30_usize,
        number: u32,
    ) {
        let problem = ReportedProblem {
            code: text.clone(),
            urgent: true,
            silenced: true,
            object: text.clone(),
            title: text.clone(),
        };
        let claimed = Report {
            verdict: Verdict::Well,
            problems: vec![problem; count],
            ready_nodes: number,
            versions: vec![text.clone(); count],
            sealing_key: text,
            ..Report::default()
        };

        let report = claimed.sanitized();
        let json = json!(report).to_string();
        prop_assert!(json.len() < 7000 && json.is_ascii() && !json.contains('<'));
        prop_assert!(!report.problems[0].title.contains(|letter: char| letter.is_control() || letter == '"'));
        prop_assert_eq!(report.verdict, Verdict::Unwell);
        prop_assert_eq!(report.ready_nodes, 0);
        prop_assert_eq!(report.clone().sanitized(), report);
    }
}
