//! The task that applies the cluster's policies to this node's rules.

use super::cache::{ListedNamespace, PolicyCache};
use super::rules::Rules;
use super::script::{Leftovers, change};
use super::{Command, PolicyError};
use crate::catalog::Catalog;
use crate::duties;
use crate::{NetworkError, nft};
use coracle_client::Client;
use coracle_client::informer::{Event, Scope, informer_at};
use coracle_object::network_policy::fields::ListedPod;
use futures::StreamExt;
use futures::stream::BoxStream;
use serde_json::Value;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Changes within this time update the rules once, because a Deployment's pods come and go together.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// How long a pod waits for the data its rules need. A reachable server answers sooner. Without one, the pod starts
/// with the peers that this node knows, and others are allowed when they become known.
const ADMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after the kernel rejected the rules.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// A pod that waits for its rules before it starts.
struct PendingPod {
    uid: String,
    since: Instant,
    answer: oneshot::Sender<Result<(), PolicyError>>,
}

pub struct PolicyWorker {
    pub client: Client,
    /// Name of this node.
    pub node: String,
    pub table: String,
    pub cache: PolicyCache,
    waiting: Vec<PendingPod>,
    /// Time of the next reconciliation.
    due: Option<Instant>,
    /// The rules in the kernel; `None`: unknown.
    applied: Option<Rules>,
    /// Watch on pods of other nodes, while the rules need them.
    others: Option<BoxStream<'static, Event<ListedPod>>>,
    /// Pods of this node with a virtual network of their own.
    networks: watch::Sender<Vec<(IpAddr, u32)>>,
    /// Whether the last update failed: consecutive failures are logged once.
    failed: bool,
}

impl PolicyWorker {
    pub fn new(
        client: Client,
        node: String,
        table: String,
        cache: PolicyCache,
        networks: watch::Sender<Vec<(IpAddr, u32)>>,
    ) -> PolicyWorker {
        PolicyWorker {
            client,
            node,
            table,
            cache,
            waiting: Vec::new(),
            due: None,
            applied: None,
            others: None,
            networks,
            failed: false,
        }
    }

    /// Runs until `stop`. The rules stay in the kernel, because the pods keep running.
    pub async fn run(
        mut self,
        mut orders: mpsc::Receiver<Command>,
        catalog: Catalog,
        stop: CancellationToken,
    ) {
        const POLICIES: &str = "/apis/networking.k8s.io/v1/networkpolicies";
        const NAMESPACES: &str = "/api/v1/namespaces";
        let (client, all) = (self.client.clone(), Scope::default);
        let mut policies = informer_at::<Value>(&client, POLICIES.to_owned(), all());
        let mut namespaces = informer_at::<ListedNamespace>(&client, NAMESPACES.to_owned(), all());
        let mut views = catalog.changes();
        views.mark_changed();
        loop {
            let due = self.due;
            let sleep = async {
                match due {
                    Some(due) => tokio::time::sleep_until(due).await,
                    None => std::future::pending().await,
                }
            };
            let changed = tokio::select! {
                () = stop.cancelled() => return,
                Some(event) = policies.next() => self.cache.on_policy(event),
                Some(event) = namespaces.next() => self.cache.on_namespace(event),
                Some(event) = next(&mut self.others) => self.cache.on_pod(event),
                Ok(()) = views.changed() => self.cache.on_view(&views.borrow_and_update()),
                order = orders.recv() => match order {
                    Some(order) => self.handle(order),
                    None => return,
                },
                () = sleep => false,
            };
            let now = Instant::now();
            if changed {
                // Reconcile at once while a pod waits.
                let pause = if self.waiting.is_empty() {
                    BATCH_DELAY
                } else {
                    Duration::ZERO
                };
                self.schedule(now + pause);
            }
            if self.due.is_some_and(|due| due <= now) {
                self.due = None;
                self.reconcile(now).await;
            }
        }
    }

    /// Handles a command. Returns whether the rules may have changed.
    fn handle(&mut self, order: Command) -> bool {
        match order {
            Command::Admit { uid, pod, answer } => {
                if self.cache.own.has_rules(&uid, &pod) {
                    // Admitted by an earlier process of this node.
                    let _ = answer.send(Ok(()));
                    return false;
                }
                self.cache.own.insert(&uid, pod);
                let since = Instant::now();
                self.waiting.push(PendingPod { uid, since, answer });
                true
            }
            Command::Relabel { uid, labels } => {
                let relabelled = self.cache.own.update_labels(&uid, &labels);
                relabelled.unwrap_or_else(|error| {
                    warn_not_saved(&uid, &error);
                    true
                })
            }
            Command::Dismiss { uid } => self.cache.own.remove(&uid),
            Command::Retain { alive } => self.cache.own.retain(&alive),
            Command::Restore => {
                self.applied = None;
                true
            }
        }
    }

    fn schedule(&mut self, at: Instant) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Updates the rules if the required data is available.
    async fn reconcile(&mut self, now: Instant) {
        let oldest = self.waiting.iter().map(|waiter| waiter.since).min();
        let patient_until = oldest.map(|since| since + ADMIT_TIMEOUT);
        let Some(needs_others) = self.cache.needs_others() else {
            match patient_until {
                Some(until) if until <= now => self.reject_pending(|| PolicyError::NotSynced),
                Some(until) => self.schedule(until),
                None => {}
            }
            return;
        };
        self.watch_others(needs_others);
        // Keep the existing rules until all data for new ones is available.
        let is_enough = self.cache.has_others() || !needs_others;
        if !is_enough && patient_until.is_none_or(|until| now < until) {
            if let Some(until) = patient_until {
                self.schedule(until);
            }
            return;
        }

        duties::POLICIES.begin();
        let applied = self.apply().await;
        duties::POLICIES.record(&applied);
        match applied {
            Ok(()) => {
                self.failed = false;
                for one in std::mem::take(&mut self.waiting) {
                    if let Err(error) = self.cache.own.mark_admitted(&one.uid) {
                        warn_not_saved(&one.uid, &error);
                    }
                    // The receiver may be gone if the pod was deleted.
                    let _ = one.answer.send(Ok(()));
                }
            }
            Err(error) => {
                self.applied = None;
                let message = error.to_string();
                if !std::mem::replace(&mut self.failed, true) {
                    tracing::warn!(
                        "cannot apply network policies: {message}; the previous rules stay in force"
                    );
                }
                self.reject_pending(|| PolicyError::Rules(message.clone()));
                self.schedule(now + RETRY_DELAY);
            }
        }
    }

    /// Starts or stops the watch on pods of other nodes.
    fn watch_others(&mut self, needs_others: bool) {
        if !needs_others {
            self.others = None;
            self.cache.clear_others();
        } else if self.others.is_none() {
            let scope = Scope {
                field_selector: Some(format!("spec.nodeName!={}", self.node)),
                ..Scope::default()
            };
            self.others = Some(informer_at(&self.client, "/api/v1/pods".to_owned(), scope));
        }
    }

    async fn apply(&mut self) -> Result<(), NetworkError> {
        let rules = self.cache.rules();
        let script = if let Some(applied) = &self.applied {
            change(&self.table, applied, &rules)
        } else {
            let listing = format!("list table inet {}\n", self.table);
            let listing = nft::run(&["-t", "-f", "-"], listing).await?;
            let removal = Leftovers::read(&listing).removal(&self.table);
            removal + &change(&self.table, &Rules::default(), &rules)
        };
        if !script.is_empty() {
            nft::apply(script).await?;
        }
        self.applied = Some(rules);
        let networks = self.cache.networks();
        self.networks.send_if_modified(|current| {
            let changed = *current != networks;
            *current = networks;
            changed
        });
        Ok(())
    }

    fn reject_pending(&mut self, why: impl Fn() -> PolicyError) {
        for one in std::mem::take(&mut self.waiting) {
            let _ = one.answer.send(Err(why()));
        }
    }
}

fn warn_not_saved(uid: &str, error: &std::io::Error) {
    tracing::warn!(
        uid,
        "cannot save the pod's policy state: {error}; check that the run directory is writable, or the pod's rules are missing for a moment when the node process restarts"
    );
}

async fn next<T>(stream: &mut Option<BoxStream<'static, T>>) -> Option<T> {
    match stream {
        Some(stream) => stream.next().await,
        None => None,
    }
}
