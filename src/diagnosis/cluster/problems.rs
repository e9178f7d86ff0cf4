//! Problems of the servers as a group, and of certificates. Pure.

use super::{Problem, Severity};
use crate::cause::Cause;
use coracle_object::json_fields::{boolean, list, map, text};
use serde_json::Value;

/// `members`: the answer of `/coracle/members`.
pub fn server_problems(members: &Value, has_quorum: bool) -> Vec<Problem> {
    let voters = list(members, "/items").iter().filter(|member| {
        let role = text(member, "/role");
        role == "voter" || role == "leader"
    });
    let voters: Vec<&Value> = voters.collect();
    let absent = voters.iter().filter(|voter| !boolean(voter, "/connected"));
    let absent: Vec<&str> = absent.map(|voter| text(voter, "/name")).collect();
    let (count, names) = (voters.len().max(1), absent.join(", "));
    if !has_quorum {
        let cause = Cause::new("the cluster cannot store changes");
        let cause = if absent.is_empty() {
            cause
                .because("its servers have no leader")
                .mend("wait a minute; if it stays so, look at the servers' logs")
        } else {
            cause
                .because(format!(
                    "{} of {count} voting servers do not answer: {names}",
                    absent.len()
                ))
                .mend("start them, or check their power, their network and that firewalls let UDP 7443 pass; pods keep running meanwhile")
        };
        return vec![Problem::without_object("NoQuorum", Severity::Act, cause)];
    }
    if absent.is_empty() {
        return Vec::new();
    }
    let tolerated = (count - 1) / 2;
    let so = match tolerated.saturating_sub(absent.len()) {
        0 => "if one more fails, the cluster cannot store changes".to_owned(),
        more => format!("{more} more may fail before the cluster cannot store changes"),
    };
    let cause = Cause::new(format!("voting servers do not answer: {names}")).because(so);
    vec![Problem::without_object(
        "VotersUnreachable",
        Severity::Act,
        cause.mend("check their power and network, and that firewalls let UDP 7443 pass"),
    )]
}

/// `certificates`: the answer of `/coracle/certificates`.
fn node_certificates(certificates: &Value) -> impl Iterator<Item = &Value> {
    let all = list(certificates, "/items").iter();
    all.filter(|certificate| {
        text(certificate, "/kind") == "node" && !text(certificate, "/expires").is_empty()
    })
}

pub fn first_expiry(certificates: &Value) -> Option<String> {
    let times = node_certificates(certificates).map(|certificate| text(certificate, "/expires"));
    times.min().map(str::to_owned)
}

/// Whether one has expired is the server's judgement, which does not trust the clock. Connected nodes renew theirs in
/// time.
pub fn certificate_problems(certificates: &Value) -> Vec<Problem> {
    let expired = node_certificates(certificates)
        .filter(|certificate| text(certificate, "/state") == "expired");
    let problems = expired.map(|one| {
        let name = text(one, "/name");
        let cause = Cause::new(format!("the certificate of {name} has expired"))
            .mend("let it join again, with a new token")
            .command("coracle token create");
        Problem::without_object("CertificateExpired", Severity::Act, cause)
    });
    problems.collect()
}

/// `progress`: the ConfigMap with the state of the last upgrade in turns.
pub fn upgrade_problem(progress: &Value) -> Option<Problem> {
    let state: Value = serde_json::from_str(text(progress, "/data/upgrade.json")).ok()?;
    if text(&state, "/state") != "stopped" {
        return None;
    }
    let cause = Cause::new("the upgrade of the cluster stopped before the last node")
        .because(text(&state, "/why"))
        .mend("see how far it got")
        .command("sudo coracle upgrade --cluster");
    Some(Problem::without_object(
        "UpgradeStopped",
        Severity::Watch,
        cause,
    ))
}

/// The node that an upgrade in turns is restarting.
pub fn upgrading_node(progress: &Value) -> Option<String> {
    let state: Value = serde_json::from_str(text(progress, "/data/upgrade.json")).ok()?;
    let (name, _) = map(&state, "/nodes")
        .iter()
        .find(|(_, node)| text(node, "/state") == "upgrading")?;
    (text(&state, "/state") == "running").then(|| name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn absent_voters_are_named_with_what_it_means() {
        let members = |leader: Option<&str>, connected: &[bool]| {
            let item = |(at, connected): (usize, &bool)| json!({"name": format!("s{at}"), "role": "voter", "connected": connected});
            let items: Vec<Value> = connected.iter().enumerate().map(item).collect();
            json!({"leader": leader, "items": items})
        };
        let whole = server_problems(&members(Some("1"), &[true, true, true]), true);
        assert_eq!(whole, Vec::new());
        for (leader, connected, words) in [
            (
                Some("1"),
                &[true, true, false][..],
                "If one more fails, the cluster cannot store changes.",
            ),
            (
                Some("1"),
                &[true, true, true, true, false],
                "1 more may fail before the cluster cannot store changes.",
            ),
            (
                None,
                &[true, false, false],
                "2 of 3 voting servers do not answer: s1, s2.",
            ),
        ] {
            let problems = server_problems(&members(leader, connected), leader.is_some());
            assert_eq!(problems[0].reasons, [words]);
        }
    }

    #[test]
    fn expired_certificates_need_somebody() {
        let list = json!({"items": [
            {"kind": "authority", "name": "ca", "expires": "1970-01-01T00:00:00Z", "state": "signs"},
            {"kind": "node", "name": "a", "expires": "1970-01-02T00:00:00Z", "state": "expired"},
            {"kind": "node", "name": "b", "expires": "1970-06-01T00:00:00Z", "state": "current"},
        ]});
        let problems = certificate_problems(&list).into_iter();
        let titles: Vec<String> = problems.map(|problem| problem.title).collect();
        assert_eq!(titles, ["The certificate of a has expired."]);
        assert_eq!(first_expiry(&list).as_deref(), Some("1970-01-02T00:00:00Z"));
    }

    #[test]
    fn a_stopped_upgrade_is_not_forgotten() {
        let progress = |state: &str| {
            let text = json!({"state": state, "why": "two nodes failed"}).to_string();
            upgrade_problem(&json!({"data": {"upgrade.json": text}}))
        };
        assert_eq!(progress("finished"), None);
        let reasons = progress("stopped").map(|problem| problem.reasons);
        assert_eq!(reasons, Some(vec!["Two nodes failed.".to_owned()]));
    }
}
