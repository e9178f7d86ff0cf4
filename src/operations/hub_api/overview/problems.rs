//! The problems of sites, for the hub's status and alerts. Pure.
//!
//! They quote no text of a site, because they go to chats and read as the hub's own advice. They only have the site's
//! name, which is a DNS label, and codes that this version knows.

use super::LiveState;
use super::summary::{SiteState, SiteSummary};
use crate::clock::describe_skew;
use crate::report::{Report, Verdict};
use crate::rollout::signature_problem;
use crate::site::SILENT;
use crate::{Site, Sites, skew};
use coracle_diagnosis::cause::Cause;
use coracle_diagnosis::cluster::silences::known_code;
use coracle_diagnosis::cluster::sites::{KIND, is_fleet_code};
use coracle_diagnosis::problem::{Code, ObjectName, Problem, Severity};
use coracle_records::skew::SkewError;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};

/// Stands for the codes of later versions.
const OTHER_CODE: &str = "Other";

pub fn of_sites(sites: &Sites) -> Vec<Problem> {
    let problems = sites.values().flat_map(|site| of_site(site));
    problems
        .chain(sites.values().filter_map(|site| clock_problem(site)))
        .collect()
}

/// Everything that is wrong with one site, for `coracle why`.
pub fn causes(site: &Site, live: Option<&LiveState>) -> Vec<Cause> {
    let name = site.name();
    let of_state =
        match SiteSummary::new(site, live).state {
            SiteState::Offline => Some(
                Cause::new(format!("site {name} has lost its connection"))
                    .mend("wait; if it does not return, check its power and its internet link"),
            ),
            SiteState::Revoked => Some(Cause::new(format!("site {name} is revoked")).mend(
                "to ask for approval with a new key, run `coracle site identity --reset` there",
            )),
            _ => None,
        };

    let mut problems = of_site(site);
    problems.extend(signature_problem(&[site]));
    problems.extend(clock_problem(site));
    of_state
        .into_iter()
        .chain(problems.into_iter().map(Problem::into_cause))
        .collect()
}

fn clock_problem(site: &Site) -> Option<Problem> {
    let is_reporting = matches!(
        SiteState::of(site),
        SiteState::Well | SiteState::Unwell | SiteState::Unknown
    );
    let skew = describe_skew(site.status.clock_skew_seconds.filter(|_| is_reporting)?);

    let name = site.name();
    let cause = Cause::new(format!(
        "the clock of site {name} is {skew}, compared with the hub's"
    ))
    .mend("run an NTP client on the servers whose clock is wrong, or set it with `date -s`");
    Some(Problem::new(
        Code::SiteClockSkew,
        Severity::Watch,
        ObjectName::new(KIND, "", name),
        cause,
    ))
}

fn of_site(site: &Site) -> Vec<Problem> {
    let name = site.name();
    let problem = |code, severity, cause: Cause| {
        let cause = cause.command(format!("coracle site show {name}"));
        Problem::new(code, severity, ObjectName::new(KIND, "", name), cause)
    };

    match (SiteState::of(site), &site.status.report) {
        (SiteState::Well | SiteState::Offline | SiteState::Revoked, _) => Vec::new(),
        (SiteState::Silent, _) => vec![problem(
            Code::SiteSilent,
            Severity::Act,
            silence_cause(site),
        )],
        (SiteState::Cloned, _) => {
            let cause = Cause::new(format!("more than one cluster connects as site {name}"))
                .because("its SD card or its snapshot was copied")
                .mend("switch the copy off, or run `coracle site identity --reset` there");
            vec![problem(Code::SiteCloned, Severity::Act, cause)]
        }
        (SiteState::Pending, _) => {
            let cause = Cause::new(format!("site {name} waits for approval"))
                .mend("check that it is yours, and then approve or revoke it");
            vec![problem(Code::SitePending, Severity::Watch, cause)]
        }
        (SiteState::Unwell | SiteState::Unknown, None) => {
            let cause = Cause::new(format!("site {name} has not reported yet"));
            vec![problem(Code::SiteUnwell, Severity::Watch, cause)]
        }
        (SiteState::Unwell | SiteState::Unknown, Some(report)) if report.is_outdated() => {
            let cause = Cause::new(format!("site {name} {}", SkewError::Unversioned))
                .mend(skew::site_remedy());
            vec![problem(Code::SiteUnwell, Severity::Act, cause).with_subject(skew::OUTDATED)]
        }
        (SiteState::Unwell | SiteState::Unknown, Some(report)) => urgent_codes(report)
            .into_iter()
            .map(|code| {
                problem(Code::SiteUnwell, Severity::Act, reported_cause(name, code))
                    .with_subject(code)
            })
            .collect(),
    }
}

fn silence_cause(site: &Site) -> Cause {
    let cause = Cause::new(format!("site {} is silent", site.name()))
        .mend("check its power and its internet link");
    let last_contact = site.condition(SILENT).and_then(|silent| {
        silent
            .last_heartbeat_time
            .as_ref()?
            .parse::<Timestamp>()
            .ok()
    });
    match last_contact {
        Some(time) => cause.because(format!("the last contact was at {time:.0}")),
        None => cause,
    }
}

fn reported_cause(name: &str, code: &str) -> Cause {
    Cause::new(match code {
        OTHER_CODE => format!("site {name} reports a problem that this version does not know"),
        _ if code == Code::Unknown.as_str() => format!("site {name} cannot check itself"),
        _ => format!("site {name} reports {code}"),
    })
}

/// Returns at least one.
fn urgent_codes(report: &Report) -> BTreeSet<&'static str> {
    let urgent = report.problems.iter().filter(|problem| problem.urgent);
    let mut codes: BTreeSet<_> = urgent
        .map(|problem| {
            known_code(&problem.code)
                .filter(|code| !is_fleet_code(code))
                .unwrap_or(OTHER_CODE)
        })
        .collect();

    if report.verdict == Verdict::Unknown {
        codes.insert(Code::Unknown.as_str());
    } else if codes.is_empty() {
        codes.insert(OTHER_CODE);
    }
    codes
}

/// The ends of the silences, by site. The problems of a site's state have one code, so a silence covers all or none.
pub fn silenced_sites(problems: &[Problem]) -> BTreeMap<String, String> {
    problems
        .iter()
        .filter(|problem| problem.code != Code::SiteClockSkew)
        .filter_map(|problem| {
            Some((
                problem.object.as_ref()?.name.clone(),
                problem.silenced_until.clone()?,
            ))
        })
        .collect()
}
