//! Runs all checks of the cluster. It reads what the server that answers knows, so it also works without a quorum.

use super::capacity::capacity_problem;
use super::coverage::{backup_report, read_backup_order};
use super::faults::fault_problems;
use super::node_reports::NodeReports;
use super::nodes::{NodeFacts, node_problems, node_states, unregistered_problems};
use super::reader::read_objects;
use super::servers::{
    certificate_problems, expiring_certificates, first_expiry, server_problems,
    unfinished_rotation, upgrade_problem, upgrading_node,
};
use super::{
    ClusterStatus, Progress, RemoteAgents, accounts, consequences, maintenance, release, silences,
    sites,
};
use crate::cause::Cause;
use crate::gather::{each, fetch};
use crate::problem::{Code, Problem, Severity};
use coracle_client::{Client, ClientError};
use coracle_history::event::Event;
use coracle_object::json_fields::{FieldsMut, boolean, list, text};
use coracle_records::maintenance::Maintenance;
use futures::FutureExt;
use jiff::Timestamp;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// The state of the last rolling upgrade.
const UPGRADE: &str = "/api/v1/namespaces/kube-system/configmaps/coracle-upgrade";
/// Longer than an election. Without a quorum, nothing else is awaited for longer.
const QUORUM_TIMEOUT: Duration = Duration::from_millis(1500);
/// Just after the leader's lease of 300 ms.
const SECOND_READ_AFTER: Duration = Duration::from_millis(350);
/// For the answer of a server, which itself waits for nodes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Nobody reads more, and the report has to stay small.
const PROBLEMS_MAX: usize = 100;
const PROGRESS_MAX: usize = 500;

/// How a status is collected.
#[derive(Debug, Clone, Copy, Default)]
pub struct Checks {
    /// Nodes probe their pods' network.
    pub network: bool,
    /// Nodes write to their disks.
    pub write: bool,
    /// No person has asked, so remote agents are spared.
    pub is_routine: bool,
    /// Only the history wants it, so remote agents are spared for longer.
    pub is_for_history: bool,
    /// Every problem stands on its own: none is folded into its cause or silenced. Only those of other clusters are
    /// left out.
    pub is_itemized: bool,
    /// For how long the server has been running.
    pub uptime_seconds: Option<i64>,
}

/// Asks the server for the status. It is collected here if the user may not ask, or the API is not a node's.
pub async fn ask(client: &Client, write: bool) -> Result<ClusterStatus, ClientError> {
    let asking = async {
        match fetch(client, "/coracle/status", &[("write", write.to_string())]).await {
            Ok(status) => serde_json::from_value(status)
                .map_err(|error| ClientError::Decode(error.to_string())),
            Err(error) if matches!(error.code(), Some(403 | 404)) => {
                collect(
                    client,
                    Checks {
                        network: true,
                        write,
                        ..Checks::default()
                    },
                    &RemoteAgents::new(|_| true),
                    Vec::new(),
                )
                .await
            }
            Err(error) => Err(error),
        }
    };
    let late = |_| {
        Err(ClientError::Decode(format!(
            "none has come in {} s",
            ANSWER_TIMEOUT.as_secs()
        )))
    };
    timeout(ANSWER_TIMEOUT, asking).await.unwrap_or_else(late)
}

pub(super) async fn has_quorum(client: &Client) -> bool {
    let mut request = http::Request::default();
    *request.uri_mut() = http::Uri::from_static("/readyz?exclude=storage");
    matches!(
        timeout(QUORUM_TIMEOUT, client.request(request)).await,
        Ok(Ok(_))
    )
}

pub(super) fn time(now: Timestamp) -> String {
    now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// Reads the state of the whole cluster. The nodes must be readable. `added` has the problems that others have found.
pub async fn collect(
    client: &Client,
    checks: Checks,
    remote: &RemoteAgents,
    added: Vec<Problem>,
) -> Result<ClusterStatus, ClientError> {
    let (now, began, client) = (
        coracle_object::clock::now(),
        Instant::now(),
        &client.clone().with_cached_reads(),
    );
    let mut nodes = Vec::new();
    each(client, "/api/v1/nodes", &mut |node| nodes.push(node)).await?;
    crate::gather::heartbeat::add_to(client, &mut nodes).await;
    let spared = remote.spared(&nodes, checks);
    let quorum = has_quorum(client).boxed().shared();
    let has_lost_quorum = AtomicBool::new(false);
    let give_up = async {
        if quorum.clone().await {
            // Nodes are still missing, and the first answer may have come from the lease of a leader that is now alone.
            sleep_until(began + SECOND_READ_AFTER).await;
            if has_quorum(client).await {
                std::future::pending::<()>().await;
            }
            has_lost_quorum.store(true, Ordering::Relaxed);
        }
        sleep_until(began + QUORUM_TIMEOUT).await;
    };
    let give_up = give_up.boxed().shared();
    // This asks every node too.
    let certificates = async {
        if let Some(list) = remote.certificates() {
            return Ok(list);
        }
        tokio::select! {
            answer = fetch(client, "/coracle/certificates", &[]) => answer,
            () = give_up.clone() => Ok(Value::Null),
        }
    };
    let (reports, members, certificates, mut objects, has_quorum) = futures::join!(
        NodeReports::ask(client, &nodes, checks, remote, &spared, give_up.clone()).boxed(),
        fetch(client, "/coracle/members?probe=true", &[]),
        certificates,
        read_objects(client, &nodes, now.as_second(), checks.uptime_seconds).boxed(),
        quorum.clone(),
    );
    let has_quorum = has_quorum && !has_lost_quorum.load(Ordering::Relaxed);
    let mut problems = Vec::new();
    let mut known = |what: &str, answer: Result<Value, ClientError>| match answer {
        Err(error) if !error.is_not_found() => {
            objects.problems.push(Problem::unknown(what, &error));
            None
        }
        answer => answer.ok(),
    };
    let mut members = known("the servers", members);
    let upgrade = known("upgrades", fetch(client, UPGRADE, &[]).await);
    let turns = known(
        "maintenance",
        fetch(client, &maintenance::path(), &[]).await,
    );
    let turns = turns.as_ref().map(maintenance::parse).transpose();
    let turns = turns
        .map_err(|problem| problems.push(*problem))
        .ok()
        .flatten()
        .unwrap_or_default();
    // A release's trial gets no excuse.
    let rebooting = maintenance::rebooting(&turns, now.as_second()).filter(|_| !checks.is_itemized);
    let certificates = known(
        "certificates",
        certificates.or_else(|error| {
            if has_quorum {
                Err(error)
            } else {
                Ok(Value::Null)
            }
        }),
    );
    let capacity = known(
        "the cluster's capacity",
        fetch(client, "/coracle/capacity", &[]).await,
    );
    let snapshots = known("snapshots", fetch(client, "/coracle/snapshots", &[]).await);
    let last_snapshot = last_snapshot(client, snapshots).boxed().await;
    let restarting = upgrade
        .as_ref()
        .and_then(upgrading_node)
        .filter(|_| has_quorum);
    // A busy server may be late for the short probe, and still answer as a node.
    for member in members
        .iter_mut()
        .filter_map(|members| members.get_mut("items")?.as_array_mut())
        .flatten()
    {
        let name = text(member, "/name");
        if reports.is_alive(name)
            || [restarting.as_deref(), rebooting.as_deref()].contains(&Some(name))
        {
            member.set("connected", true);
        }
    }
    let loads = reports.parts("", &mut problems);
    let facts = NodeFacts {
        nodes: &nodes,
        members: members.as_ref(),
        loads: &loads,
        now: now.as_second(),
    };
    // What a removed server knows about the others is out of date.
    let mut listed = members.iter().flat_map(|members| list(members, "/items"));
    let own = listed.find(|member| text(member, "/path") == "this server");
    // One that has learned of its removal is no longer among the members.
    let is_removed = match own {
        Some(own) => reports.is_removed(text(own, "/name")),
        None => nodes
            .iter()
            .any(|node| reports.is_removed(text(node, "/metadata/name"))),
    };
    if !is_removed {
        problems.extend(server_problems(
            members.as_ref().unwrap_or(&Value::Null),
            has_quorum,
        ));
        problems.extend(node_problems(&facts));
        if has_quorum {
            problems.extend(unregistered_problems(&facts, checks.uptime_seconds));
        }
        problems.extend(reports.failed_trials(&nodes, restarting.as_deref()));
    }
    problems.extend(reports.own_problems());
    problems.extend(accounts::problems(client, &reports).boxed().await);
    problems.extend(super::contention::problems(&reports));
    problems.extend(super::dns::problems(client).boxed().await);
    problems.extend(
        super::imported_images::problems(client, now.as_second())
            .boxed()
            .await,
    );
    let faults = reports.parts("/containment", &mut problems);
    problems.extend(fault_problems(client, &faults).await);
    let kills = reports.parts::<Vec<Event>>("/kills", &mut problems);
    objects.kills.add_recorded(kills.into_values().flatten());
    objects.kills.report(&mut objects.problems);
    problems.append(&mut objects.problems);
    if let Some(routing) = objects.routing {
        problems.extend(
            routing
                .problems(client, &nodes, &reports, now.as_second())
                .boxed()
                .await,
        );
    }
    problems.extend(upgrade.as_ref().and_then(upgrade_problem));
    problems.extend(certificates.iter().flat_map(certificate_problems));
    problems.extend(certificates.iter().filter_map(unfinished_rotation));
    problems.extend(
        certificates
            .iter()
            .flat_map(|list| expiring_certificates(list, now)),
    );
    problems.extend(capacity.as_ref().and_then(capacity_problem));
    remote.follow(&problems);
    if let Some(list) = certificates
        .as_ref()
        .filter(|list| has_quorum && certificate_problems(list).is_empty())
    {
        remote.keep_certificates(list);
    }
    let mut states = node_states(&facts);
    for node in &mut states {
        node.unreachable |= reports.is_unreachable(&node.name);
        node.ready &= !node.unreachable;
        // Raft remembers its last leader until another one is elected.
        node.leader &= has_quorum;
    }

    let release = release::read(client, &mut problems, now.as_second()).await;
    let knows_sites = has_quorum && !added.iter().any(|problem| problem.code == Code::Unknown);
    problems.extend(added);

    let mut listed = members.iter().flat_map(|members| list(members, "/items"));
    let excuses = Excuses {
        nodes: &nodes,
        turns: &turns,
        has_other_members: listed.all(|member| boolean(member, "/connected")),
    };
    let Presented {
        problems,
        site_problems,
        in_progress,
    } = present(client, problems, excuses, checks, now.as_second()).await;
    Ok(ClusterStatus {
        site_problems: knows_sites.then_some(site_problems),
        release,
        hub: None,
        in_progress,
        time: time(now),
        namespace: None,
        complete: is_complete(&problems),
        forbidden: BTreeSet::new(),
        well: problems
            .iter()
            .all(|problem| problem.severity != Severity::Act),
        problems,
        not_judged: objects.not_judged,
        nodes: states,
        volumes: objects.volumes.into_list(),
        pods: objects.pods,
        unhealthy_pods: objects.unhealthy_pods,
        certificates_expire: certificates.as_ref().and_then(first_expiry),
        last_snapshot,
    })
}

/// Whether these are all problems that exist.
pub(super) fn is_complete(problems: &[Problem]) -> bool {
    let gaps = [Code::Unknown, Code::MoreProblems, Code::NoQuorum];
    !problems
        .iter()
        .any(|problem| gaps.iter().any(|code| problem.code == *code))
}

/// The newer of this server's and the repository's. Other checks report an order that cannot be read.
async fn last_snapshot(client: &Client, own: Option<Value>) -> Option<String> {
    let own = own.and_then(|list| text(&list, "/items/0/created").parse::<Timestamp>().ok());
    let order = read_backup_order(client).await.ok().flatten();
    let uploaded = order.and_then(|order| backup_report(&order).ok()?.last_snapshot);
    own.max(uploaded).map(time)
}

/// What the owner has ordered, and what may therefore be missing.
pub(super) struct Excuses<'a> {
    pub nodes: &'a [Value],
    pub turns: &'a Maintenance,
    /// All members are connected, except perhaps one that reboots.
    pub has_other_members: bool,
}

pub(super) struct Presented {
    pub problems: Vec<Problem>,
    pub site_problems: Vec<Problem>,
    pub in_progress: Vec<Progress>,
}

/// Separates problems from progress, and makes both fit for people.
pub(super) async fn present(
    client: &Client,
    mut found: Vec<Problem>,
    excuses: Excuses<'_>,
    checks: Checks,
    now: i64,
) -> Presented {
    consequences::drop_repetitions(&mut found);
    if checks.is_itemized {
        found.retain(|problem| !sites::is_fleet_code(&problem.code));
    } else {
        for problem in found.iter_mut().filter(|problem| problem.may_be_standby) {
            problem.severity = Severity::Watch;
        }
        maintenance::explain(&mut found, excuses.turns, now);
        found = consequences::fold(found);
        maintenance::excuse(&mut found, excuses.has_other_members);
        super::nodes::excuse_maintenance(&mut found, excuses.nodes, now);
    }

    let (early, mut problems): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|problem| problem.is_early);
    let failed: BTreeSet<_> = (problems.iter())
        .filter(|problem| problem.severity == Severity::Act)
        .flat_map(|problem| problem.object.iter().chain(&problem.affected))
        .collect();
    let mut in_progress: Vec<Progress> = (early.into_iter())
        .filter_map(|problem| {
            Some(Progress {
                object: problem.object?,
                title: problem.title,
                depends_on: problem.depends_on,
            })
        })
        .filter(|progress| checks.is_itemized || !failed.contains(&progress.object))
        .collect();
    if checks.is_itemized {
        return Presented {
            problems,
            site_problems: Vec::new(),
            in_progress,
        };
    }

    silences::apply(client, &mut problems, now).await;
    let site_problems: Vec<Problem> = problems
        .extract_if(.., |problem| sites::is_site_code(&problem.code))
        .collect();
    problems.extend(sites::listed(&site_problems));

    problems.sort_by_key(|problem| problem.severity);
    let more = if let Some(next) = problems.get(PROBLEMS_MAX) {
        let cause = Cause::new(format!(
            "there are {} more problems",
            problems.len() - PROBLEMS_MAX
        ));
        Some((next.severity, cause.mend("correct those above first")))
    } else {
        let cause = Cause::new(format!("more than {PROGRESS_MAX} objects are in progress"));
        (in_progress.len() > PROGRESS_MAX).then_some((Severity::Watch, cause.mend("wait")))
    };

    in_progress.truncate(PROGRESS_MAX);
    problems.truncate(PROBLEMS_MAX);
    problems.extend(
        more.map(|(severity, cause)| Problem::without_object(Code::MoreProblems, severity, cause)),
    );
    Presented {
        problems,
        site_problems,
        in_progress,
    }
}
