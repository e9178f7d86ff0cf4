//! What `coracle status` says about the link, at a site and at a hub.

use crate::protocol::Refusal;
use crate::{LinkState, OnDrop};
use coracle_hub_api::secrets::StateError;
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// A hub restarts within this time, which is then not worth a write at every site.
const UNREACHABLE_GRACE: Duration = Duration::from_secs(20);
/// Limits the log lines and writes that a hub can cause.
const CHANGE_PAUSE: Duration = Duration::from_secs(2);
const CLONE_REMEDY: &str = "on the copy, run `coracle site identity --reset`; or on the hub, `coracle site revoke --reenrol NAME`";

struct LinkProblem {
    code: HostCode,
    predicate: String,
    remedy: String,
}

/// Shows the state of a site's link. None of it is urgent, because a site works without its hub.
pub async fn show_link(mut states: watch::Receiver<LinkState>, fingerprint: String) {
    let _shown = OnDrop(|| replace_link_problem(None));
    let is_reachable = |state: &LinkState| !matches!(state, LinkState::Unreachable(_));
    loop {
        drop(timeout(UNREACHABLE_GRACE, states.wait_for(is_reachable)).await);
        let shown = states.borrow_and_update().clone();
        replace_link_problem(link_problem(&shown, &fingerprint));

        sleep(CHANGE_PAUSE).await;
        if states.wait_for(|state| *state != shown).await.is_err() {
            return;
        }
    }
}

fn replace_link_problem(problem: Option<LinkProblem>) {
    for code in HostCode::HUB_LINK {
        let problem = problem.as_ref().filter(|problem| problem.code == code);
        let problem = problem.map(|problem| HostProblem {
            predicate: problem.predicate.clone(),
            remedy: problem.remedy.clone(),
            is_urgent: false,
        });
        host_problems::set_for(code, "", problem);
    }
}

fn link_problem(state: &LinkState, fingerprint: &str) -> Option<LinkProblem> {
    Some(match state {
        LinkState::Idle | LinkState::Standby | LinkState::Approved { .. } => return None,
        LinkState::Pending { name } => LinkProblem {
            code: HostCode::HubApprovalPending,
            predicate: format!("waits for the hub to approve this site as {name}"),
            remedy: format!("on the hub, run `coracle site approve {name} --fingerprint {fingerprint}`"),
        },
        LinkState::Cloned { name } => LinkProblem {
            code: HostCode::HubSiteCloned,
            predicate: format!("shares the key of the site {name} with another running cluster"),
            remedy: CLONE_REMEDY.replace("NAME", name),
        },
        LinkState::Refused(refusal) => LinkProblem {
            code: HostCode::HubRefused,
            predicate: format!("has no link to the hub: {refusal}"),
            remedy: remedy(*refusal).to_owned(),
        },
        LinkState::Unreachable(cause) => LinkProblem {
            code: HostCode::HubUnreachable,
            predicate: format!("cannot reach the hub: {cause}"),
            remedy: "check --hub-address, and that UDP or TCP passes to that port, or else the address and password in HTTPS_PROXY; the site keeps trying".to_owned(),
        },
    })
}

fn remedy(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::Closed | Refusal::Busy | Refusal::Superseded | Refusal::Reenrol => {
            "the site tries again by itself"
        }
        Refusal::Protocol => "upgrade the hub to this site's version",
        Refusal::OutdatedHub => "upgrade the hub, one release at a time; the site keeps trying",
        Refusal::Token => {
            "set --hub-token to a new token from `coracle site token create` on the hub"
        }
        Refusal::Full => "approve or remove the pending sites on the hub",
        Refusal::Revoked => {
            "run `coracle site identity --reset` here to ask for approval with a new key"
        }
        Refusal::Cloned => CLONE_REMEDY,
        Refusal::OtherHub => {
            "check --hub-address, and that the token is from `coracle site token create` there; \
             a reinstalled hub gets its key back from a snapshot, and one from before a rotation needs `coracle site key rotate`"
        }
    }
}

/// Conflicts and a missing quorum end by themselves, or have problems of their own.
pub fn show_state_error(error: Option<&StateError>) {
    let is_transient = |error: &StateError| matches!(error, StateError::Api(error) if matches!(error.code(), Some(409 | 429 | 500..)));
    let problem = error
        .filter(|error| !is_transient(error))
        .map(|error| HostProblem {
            predicate: format!("cannot apply the cluster's --hub options: {error}"),
            remedy: "remove the cause; a damaged key comes back with a snapshot".to_owned(),
            is_urgent: true,
        });
    host_problems::set_for(HostCode::HubFailed, "state", problem);
}

pub fn show_start_error(cause: Option<String>) {
    let problem = cause.map(|cause| HostProblem {
        predicate: format!("accepts no sites: {cause}"),
        remedy:
            "remove the cause, or choose another address with --hub-listen; the server keeps trying"
                .to_owned(),
        is_urgent: true,
    });
    host_problems::set_for(HostCode::HubFailed, "start", problem);
}

pub fn show_restored(is_unconfirmed: bool) {
    let problem = is_unconfirmed.then(|| HostProblem {
        predicate: "runs a hub that was restored from a snapshot, and serves no site of the snapshot until you confirm it".to_owned(),
        remedy: "revoke the sites again that were revoked since, check `coracle site token ls`, then run `coracle site approve --restored`".to_owned(),
        is_urgent: true,
    });
    host_problems::set_for(HostCode::HubRestored, "", problem);
}

#[derive(Clone, Copy)]
pub enum OutdatedKey {
    /// The hub has not replaced it yet.
    Exposed,
    /// Some sites have not changed to its successor.
    Trusted { is_overdue: bool },
}

pub fn show_outdated_key(key: Option<OutdatedKey>) {
    let problem = key.map(|key| match key {
        OutdatedKey::Exposed => HostProblem {
            predicate: "runs a hub whose key the servers from before the restore have too"
                .to_owned(),
            remedy: "run `coracle site key rotate`, with --key and the file of the release key"
                .to_owned(),
            is_urgent: true,
        },
        OutdatedKey::Trusted { is_overdue } => HostProblem {
            predicate: "runs a hub whose old key some sites may still trust".to_owned(),
            remedy: "`coracle site key status` lists them".to_owned(),
            is_urgent: is_overdue,
        },
    });
    host_problems::set_for(HostCode::HubKeyOutdated, "", problem);
}

pub fn show_full_token(id: Option<&str>) {
    let problem = id.map(|id| HostProblem {
        predicate: format!(
            "turns new sites away, because too many with the token {id} wait for approval"
        ),
        remedy: format!(
            "approve them; if the token has leaked, run `coracle site token rm {id} --pending`"
        ),
        is_urgent: false,
    });
    host_problems::set_for(HostCode::HubEnrolmentFull, "", problem);
}
