//! Follows one run of the cluster's backups, and says how each part has ended.

use anyhow::{Context, ensure};
use coracle_backup_jobs::schedule::served_claim;
use coracle_client::informer::{Event, Scope, informer};
use coracle_client::{Client, ListParams};
use coracle_records::backup_coverage::{Coverage, is_cluster_schedule};
use coracle_records::backup_run::{Outcome, RunState};
use coracle_records::cluster_backup::{NAME, NAMESPACE, REPORT, Report};
use futures::StreamExt;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, PersistentVolumeClaim};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// After this time without news, the claims are listed again: one may have been deleted.
const QUIET_TIME: Duration = Duration::from_mins(1);

/// A claim's namespace and name.
type ClaimName = (String, String);

struct Run {
    number: u64,
    /// The claims that have not ended yet.
    pending: BTreeMap<ClaimName, PendingClaim>,
    has_uploaded: bool,
    succeeded: usize,
    failures: Vec<String>,
}

struct PendingClaim {
    has_own_schedule: bool,
    state: RunState,
}

/// Returns once all parts have ended, or cannot start. It fails unless all have succeeded.
pub async fn follow(client: &Client, number: u64) -> Result<(), anyhow::Error> {
    let mut run = Run::begin(client, number).await?;
    let mut schedules = informer::<CronJob>(client, Scope::default());
    let scope = Scope::named_in(NAMESPACE, NAME);
    let mut records = informer::<ConfigMap>(client, scope);

    while !run.has_ended() {
        tokio::select! {
            Some(event) = schedules.next() => {
                for cron_job in present(event) {
                    run.observe_schedule(&cron_job);
                }
            }
            Some(event) = records.next() => {
                let record = present(event).pop();
                run.observe_report(&record.context("the cluster's backups were switched off")?)?;
            }
            () = tokio::time::sleep(QUIET_TIME) => {
                // A server that restarts does not end the wait.
                if let Ok(coverage) = coverage(client).await {
                    run.pending.retain(|claim, _| coverage.get(claim).copied().is_some_and(is_covered));
                }
                run.say_what_is_left();
            }
        }
    }
    run.end()
}

fn present<K>(event: Event<K>) -> Vec<K> {
    match event {
        Event::Restarted(all) => all,
        Event::Applied(object) => vec![object],
        Event::Deleted(_) => Vec::new(),
    }
}

fn is_covered(coverage: Coverage) -> bool {
    matches!(coverage, Coverage::Own | Coverage::Cluster)
}

async fn coverage(client: &Client) -> Result<BTreeMap<ClaimName, Coverage>, anyhow::Error> {
    let all = ListParams::default();
    let (claims, _) = client.list::<PersistentVolumeClaim>(None, &all).await?;
    let (namespaces, _) = client.list::<Namespace>(None, &all).await?;
    let (schedules, _) = client.list::<CronJob>(None, &all).await?;

    let own_schedules = schedules.iter().filter(|cron_job| is_own(cron_job));
    let with_own: BTreeSet<(&str, &str)> = own_schedules
        .filter_map(|cron_job| served_claim(&cron_job.metadata))
        .collect();
    let namespaces: BTreeMap<_, _> = namespaces
        .iter()
        .map(|namespace| (&namespace.metadata.name, &namespace.metadata))
        .collect();

    let present = claims
        .iter()
        .filter(|claim| claim.metadata.deletion_timestamp.is_none());
    Ok(present
        .map(|claim| {
            let namespace = claim.metadata.namespace.clone().unwrap_or_default();
            let name = claim.metadata.name.clone().unwrap_or_default();
            let has_own = with_own.contains(&(namespace.as_str(), name.as_str()));
            let parent = namespaces.get(&claim.metadata.namespace).copied();
            (
                (namespace, name),
                Coverage::of(claim, parent, has_own, true),
            )
        })
        .collect())
}

fn is_own(cron_job: &CronJob) -> bool {
    let metadata = &cron_job.metadata;
    let [namespace, name] =
        [&metadata.namespace, &metadata.name].map(|text| text.as_deref().unwrap_or_default());
    !is_cluster_schedule(namespace, name)
}

impl Run {
    async fn begin(client: &Client, number: u64) -> Result<Run, anyhow::Error> {
        let mut run = Run {
            number,
            pending: BTreeMap::new(),
            has_uploaded: false,
            succeeded: 0,
            failures: Vec::new(),
        };

        for (claim, coverage) in coverage(client).await? {
            let (namespace, name) = &claim;
            match coverage {
                Coverage::Own | Coverage::Cluster => {
                    let pending = PendingClaim {
                        has_own_schedule: coverage == Coverage::Own,
                        state: RunState::Queued,
                    };
                    run.pending.insert(claim, pending);
                }
                Coverage::Impossible(obstacle) => run.failures.push(format!(
                    "claim {namespace}/{name}: {obstacle}. To accept that: coracle annotate pvc {name} -n {namespace} coracle.dev/backup=false"
                )),
                Coverage::OptedOut => println!("claim {namespace}/{name}: opted out"),
                Coverage::Unbound => println!("claim {namespace}/{name}: has no volume yet"),
                Coverage::Temporary | Coverage::NotOrdered => {}
            }
        }
        Ok(run)
    }

    /// A claim that is held gets its chance until all others have ended.
    fn has_ended(&self) -> bool {
        let mut states = self.pending.values().map(|claim| claim.state);
        self.has_uploaded
            && states.all(|state| matches!(state, RunState::Held(_) | RunState::Suspended))
    }

    fn observe_schedule(&mut self, cron_job: &CronJob) {
        let Some((namespace, name)) = served_claim(&cron_job.metadata) else {
            return;
        };
        let key = (namespace.to_owned(), name.to_owned());
        let pending = self.pending.get_mut(&key);
        let Some(claim) = pending.filter(|claim| claim.has_own_schedule == is_own(cron_job)) else {
            return;
        };

        claim.state = RunState::of(cron_job, self.number);
        match claim.state {
            RunState::Reached(Outcome::Succeeded) => {
                println!("claim {namespace}/{name}: backed up");
                self.succeeded += 1;
            }
            RunState::Reached(Outcome::Failed | Outcome::Skipped) => {
                println!("claim {namespace}/{name}: not backed up");
                self.failures.push(format!(
                    "claim {namespace}/{name}: `coracle volume backup {name} -n {namespace}` tries again, and shows what fails"
                ));
            }
            _ => return,
        }
        self.pending.remove(&key);
    }

    fn observe_report(&mut self, record: &ConfigMap) -> Result<(), anyhow::Error> {
        let text = record.data.as_ref().and_then(|data| data.get(REPORT));
        let report: Report = serde_json::from_str(text.map_or("{}", String::as_str))
            .context("the leader's report is damaged")?;
        if self.has_uploaded || report.run < self.number {
            return Ok(());
        }

        self.has_uploaded = true;
        match report.failure {
            Some(failure) => self
                .failures
                .push(format!("snapshot and images: {failure}")),
            None => println!(
                "snapshot and {} imported images: backed up",
                report.images.len()
            ),
        }
        Ok(())
    }

    fn say_what_is_left(&self) {
        let running = self
            .pending
            .iter()
            .filter(|(_, claim)| claim.state == RunState::Reached(Outcome::Running));
        let mut names: Vec<String> = running
            .map(|((namespace, name), _)| format!("claim {namespace}/{name}"))
            .collect();
        names.extend((!self.has_uploaded).then(|| "the snapshot and images".to_owned()));
        if names.is_empty() {
            names.push("the next claim's turn".to_owned());
        }
        eprintln!(
            "Waiting for {}. The backups go on without this command, and `coracle status` shows what holds them up.",
            names.join(", ")
        );
    }

    fn end(mut self) -> Result<(), anyhow::Error> {
        for ((namespace, name), claim) in &self.pending {
            if claim.state == RunState::Suspended {
                println!("claim {namespace}/{name}: its schedule is suspended");
            } else {
                self.failures.push(format!(
                    "claim {namespace}/{name}: its backups wait, and `coracle status` says why"
                ));
            }
        }

        ensure!(
            self.failures.is_empty(),
            "the backups are ordered, but these parts have none from this run:\n{}",
            self.failures.join("\n")
        );
        println!(
            "The cluster is backed up, with {}. Keep the repository's address, credentials and password outside the cluster.",
            super::counted(self.succeeded, "claim")
        );
        Ok(())
    }
}
