//! Adds what the leader reports about issuing to the verdict on a TLS Secret.

use super::certificates::Usage;
use super::facts::Facts;
use crate::cause::Cause;
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_client::{Client, ClientError, object_path};
use coracle_ingress_rules::issuance::{Entry, REPORT_KEY, REPORT_NAME, Report, State};
use coracle_object::json_fields::Fields;
use coracle_object::time::human_duration;

/// Longer than the leader works on one order.
const ORDER_SECONDS: i64 = 900;

/// `None` if no authority is set, or the user may not read `kube-system`.
pub async fn read(client: &Client) -> Result<Option<Report>, ClientError> {
    let path = object_path(
        "",
        "v1",
        "configmaps",
        Some("kube-system"),
        Some(REPORT_NAME),
        None,
    );
    let object = match crate::gather::fetch(client, &path, &[]).await {
        Err(error) if matches!(error.code(), Some(403 | 404)) => return Ok(None),
        read => read?,
    };
    let json = object
        .field(["data", REPORT_KEY])
        .as_str()
        .unwrap_or_default();
    serde_json::from_str(json).map_err(|error| ClientError::Decode(error.to_string()))
}

fn id(secret: &ObjectName) -> String {
    format!("{}/{}", secret.namespace, secret.name)
}

pub fn entry<'a>(facts: &'a Facts, secret: &ObjectName) -> Option<&'a Entry> {
    facts.issuance.as_ref()?.secrets.get(&id(secret))
}

/// `found` is what is wrong with the Secret itself.
pub fn explain(facts: &Facts, usage: &Usage, found: Option<Problem>) -> Option<Problem> {
    let Usage { owner, secret, .. } = *usage;
    let Some(entry) = entry(facts, secret) else {
        return found;
    };
    let is_being_issued = match entry.state {
        State::Failed | State::Orphaned => false,
        State::Ordering if found.is_some() => true,
        // The leader may not have seen the edit yet.
        State::Ready if facts.is_within(super::APPLY_SECONDS, owner.edited) => {
            return found.map(|problem| problem.early_if(true));
        }
        _ => return found,
    };

    let has_code = |code: Code| found.as_ref().is_some_and(|problem| problem.code == code);
    let certificate = format!("the certificate of {owner} in Secret {}", secret.name);
    let (code, verdict) = if has_code(Code::IngressCertificateExpired) {
        (Code::IngressCertificateExpired, "has expired".to_owned())
    } else if has_code(Code::IngressCertificateInvalid) {
        let verdict = if is_being_issued {
            "is being issued"
        } else {
            "is not issued"
        };
        (Code::IngressCertificateNotIssued, verdict.to_owned())
    } else {
        let left = human_duration(entry.expires? - facts.now);
        (
            Code::IngressCertificateNotRenewed,
            format!("is not renewed, and expires in {left}"),
        )
    };

    let mut cause = Cause::new(format!("{certificate} {verdict}"));
    if entry.reason.is_empty() {
        cause = cause.mend("wait for the order").command("coracle tls ls");
    } else {
        cause = cause.because(&entry.reason).mend(&entry.advice);
    }
    if let Some(time) = entry.next_attempt.filter(|time| *time > facts.now) {
        let delay = human_duration(time - facts.now);
        cause = cause
            .mend(format!(
                "the next attempt is in {delay}; unless the authority's rate limit holds, you can retry now"
            ))
            .command(format!("coracle tls renew {}", id(secret)));
    }

    let severity = found.map_or(Severity::Watch, |problem| problem.severity);
    let problem = owner.problem(code, severity, with_clock(facts, cause));
    Some(
        problem
            .with_subject(id(secret))
            .early_if(is_being_issued && facts.is_within(ORDER_SECONDS, entry.since)),
    )
}

/// Says so if the ACME authority has another time.
pub fn with_clock(facts: &Facts, cause: Cause) -> Cause {
    let hours = facts
        .issuance
        .as_ref()
        .map_or(0, |report| report.clock_skew_hours);
    if hours == 0 {
        return cause;
    }
    let direction = if hours > 0 { "ahead of" } else { "behind" };
    let skew = human_duration(hours.saturating_abs().saturating_mul(3600));
    cause
        .because(format!(
            "the cluster's clock is {skew} {direction} the ACME authority's"
        ))
        .mend("set the servers' clocks")
}
