//! Calls the user's webhook when somebody must act and when that ends, and sends a heartbeat. Runs on every server; without
//! settings it costs one watch. Its checks also go to the subscribers of [`Health`], with or without a webhook.
//!
//! `alarm` decides when, `sender` who, and `formats` and `alertmanager` in which words. A message is sent until the webhook
//! has taken or refused it, so a lost answer repeats it.

mod alarm;
mod alert;
mod alertmanager;
mod confirmation;
mod delivery;
mod formats;
mod isolation;
mod ledger;
mod migration;
mod outbox;
mod pacing;
mod sender;
mod site_groups;
#[cfg(test)]
mod tests;
mod webhook;

use coracle_alert_settings::{NAMESPACE, SECRET, Settings};
use coracle_diagnosis::health::PROBING;
pub use delivery::send_test;

use alarm::Alarm;
use coracle_client::Client;
use coracle_client::informer::{Event, Scope, informer};
use coracle_diagnosis::cluster::Checks;
use coracle_diagnosis::cluster::sites::is_fleet_code;
use coracle_diagnosis::health::Health;
use coracle_diagnosis::problem::Code;
use coracle_host::ticks;
use coracle_mesh::Mesh;
use coracle_mesh::rpc::Router;
use coracle_node_health::host_problems::{self, HostProblem};
use coracle_node_health::{HostCode, storage};
use coracle_raft::{MembershipControl, Raft, Writer};
use coracle_records::generation::ServingMode;
use coracle_store::Store;
use futures::StreamExt;
use futures::future::join;
use isolation::Isolation;
use k8s_openapi::api::core::v1::Secret;
use ledger::Ledger;
use parking_lot::Mutex;
use sender::{Election, SharedLedger};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use webhook::Webhook;

pub const FILE: &str = "alerts.json";

/// How often a server looks into its own memory for a reason to check the cluster.
const TICK: Duration = Duration::from_secs(2);
/// Pauses between checks: when an object or a connection has changed or an alarm lasts, and when nothing happens.
const BUSY_INTERVAL: Duration = Duration::from_secs(10);
const IDLE_INTERVAL: Duration = Duration::from_mins(1);

/// Changes when this server has a reason to think that the status has. It reads only memory.
pub fn signs(
    store: &Store,
    writer: &Writer,
    control: &MembershipControl,
) -> impl PartialEq + use<> {
    let members = control.status().members;
    let silent = members
        .iter()
        .filter(|member| member.silence.is_none_or(|silence| silence > TICK))
        .count();
    (
        store.revision(),
        writer.has_leader(),
        silent,
        storage::report(),
        host_problems::report(),
    )
}

pub struct Alerts {
    store: Store,
    writer: Writer,
    control: MembershipControl,
    mesh: Mesh,
    health: Arc<Health>,
    mode: watch::Receiver<ServingMode>,
    file: PathBuf,
    ledger: SharedLedger,
    is_sender: watch::Sender<bool>,
    isolation: Mutex<Isolation>,
}

impl Alerts {
    pub fn open(
        raft: &Raft,
        mesh: Mesh,
        health: Arc<Health>,
        mode: watch::Receiver<ServingMode>,
        data_dir: &Path,
    ) -> Alerts {
        let (file, ledger) = (data_dir.join(FILE), SharedLedger::default());
        match coracle_host::mirror::read(&file) {
            Ok(json) => {
                sender::merge(&ledger, &json);
                sender::change(&ledger, migration::adopt_alarm);
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(
                "cannot read {}, so an alert may be repeated: {error}",
                file.display()
            ),
        }
        let (store, writer, control) = (raft.store.clone(), raft.writer.clone(), raft.control());
        Alerts {
            store,
            writer,
            control,
            mesh,
            health,
            mode,
            file,
            ledger,
            is_sender: watch::Sender::new(false),
            isolation: Mutex::default(),
        }
    }

    /// Adds the messages of other servers.
    pub fn serve(&self, router: Router) -> Router {
        sender::serve(router, self.ledger.clone(), self.writer.clone())
    }

    pub async fn run(self, client: Client) {
        let scope = Scope::named_in(NAMESPACE, SECRET);
        let client = client.with_cached_reads();
        let mut secrets = informer::<Secret>(&client, scope);
        let (current, mut changes) = watch::channel(None);
        let reading = async {
            while let Some(event) = secrets.next().await {
                let secret = match event {
                    Event::Restarted(mut all) => all.pop(),
                    Event::Applied(secret) => Some(secret),
                    Event::Deleted(_) => None,
                };
                if secret.is_none() {
                    self.edit(Ledger::clear);
                }
                let settings = secret.as_ref().map(Settings::read).transpose();
                let problem = settings.as_ref().err().map(|error| HostProblem {
                    predicate: format!("cannot send alerts: {error}"),
                    remedy: delivery::REMEDY.to_owned(),
                    is_urgent: true,
                });
                host_problems::set_for(HostCode::AlertsMisconfigured, "", problem);

                let settings = settings.unwrap_or_default();
                current.send_if_modified(|current| {
                    std::mem::replace(current, settings.clone()) != settings
                });
            }
        };
        let following = async {
            loop {
                let settings = changes.borrow_and_update().clone();
                let working = async {
                    match &settings {
                        Some(settings) => Box::pin(self.work(settings, &client)).await,
                        None => self.watch_cluster(None).await,
                    }
                };
                tokio::select! {
                    _ = changes.changed() => {}
                    () = working => {}
                }
                self.is_sender.send_replace(false);
                delivery::retire_duties();
                self.isolation.lock().reset();
            }
        };
        tokio::join!(
            reading,
            following,
            sender::save(self.ledger.subscribe(), self.file.clone())
        );
    }

    async fn work(&self, settings: &Settings, client: &Client) {
        let calling = async {
            if let Some(url) = &settings.url {
                let webhook = Webhook { url, settings };
                tokio::join!(
                    self.watch_cluster(Some(webhook)),
                    self.deliver(webhook, client),
                    self.resolve_orphans(webhook)
                );
            } else {
                self.watch_cluster(None).await;
            }
        };
        let beating = async {
            if let Some(url) = &settings.heartbeat_url {
                self.beat(Webhook { url, settings }, client).await;
            }
        };
        tokio::join!(self.elect(), calling, beating);
    }

    async fn elect(&self) {
        let mut election = Election {
            mesh: self.mesh.clone(),
            control: self.control.clone(),
            writer: self.writer.clone(),
            ledger: self.ledger.clone(),
            confirmed: BTreeMap::new(),
            leader_seen: Instant::now(),
        };
        let mut changes = self.ledger.subscribe();
        loop {
            let is_sender = election.run().await && self.mode.borrow().is_authoritative();
            let has_changed = self
                .is_sender
                .send_if_modified(|was| std::mem::replace(was, is_sender) != is_sender);
            if is_sender {
                delivery::report_loss(self.ledger.borrow().loss.as_ref());
            } else if has_changed {
                delivery::retire_duties();
                self.isolation.lock().reset();
            }

            tokio::select! {
                _ = changes.changed() => {}
                () = ticks::sleep(TICK) => {}
            }
        }
    }

    async fn await_turn(&self) {
        let _ = self
            .is_sender
            .subscribe()
            .wait_for(|is_sender| *is_sender)
            .await;
    }

    fn signs(&self) -> impl PartialEq + use<> {
        (
            signs(&self.store, &self.writer, &self.control),
            *self.is_sender.borrow(),
            *self.mesh.connections().borrow(),
        )
    }

    async fn watch_cluster(&self, webhook: Option<Webhook<'_>>) {
        let hold = webhook.map_or(BUSY_INTERVAL * 2, |webhook| {
            Duration::from_secs(webhook.settings.after_seconds)
        });
        let mut alarm = Alarm::new(hold);
        let mut probed: Option<Instant> = None;
        loop {
            let own_webhook = webhook.filter(|_| *self.is_sender.borrow());
            if own_webhook.is_none() {
                alarm = Alarm::new(hold);
                if !self.health.has_subscribers() {
                    tokio::select! {
                        () = self.await_turn(), if webhook.is_some() => {}
                        () = self.health.check_requested() => {}
                    }
                    continue;
                }
            }

            let is_calm = |alarm: &Alarm| {
                let ledger = self.ledger.borrow();
                // These may last for weeks.
                let is_lasting = !ledger.open.is_empty()
                    && ledger
                        .open
                        .iter()
                        .all(|alert| alert.is_silenced || is_fleet_code(alert.code()));
                (ledger.firing.is_none() || is_lasting)
                    && !alarm.is_undecided(&ledger)
                    && !self.health.was_unwell()
            };
            let is_probe_due = |probed: Option<Instant>| {
                probed.is_none_or(|probed| probed.elapsed() >= IDLE_INTERVAL)
            };
            // Objects may change all the time, and a probe costs every node two network namespaces.
            let network = !is_calm(&alarm) || is_probe_due(probed);
            probed = network.then(Instant::now).or(probed);
            let signs = self.signs();
            Box::pin(self.check(&mut alarm, Checks { network, ..PROBING }, own_webhook)).await;

            let is_undecided = alarm.is_undecided(&self.ledger.borrow());
            let pause = if is_undecided { hold / 4 } else { hold / 2 };
            let idling = async {
                sleep(pause.clamp(TICK, BUSY_INTERVAL)).await;
                while is_calm(&alarm) && !is_probe_due(probed) && signs == self.signs() {
                    ticks::sleep(TICK).await;
                }
            };
            tokio::select! {
                () = idling => {}
                _ = join(sleep(TICK), self.health.check_requested()) => {}
            }
        }
    }

    async fn check(&self, alarm: &mut Alarm, checks: Checks, webhook: Option<Webhook<'_>>) {
        let began = Instant::now();
        let mut status = self.health.status(checks).await;
        alarm::defer_early_failures(&mut status);
        let has_peers = self.has_peers();
        let lacks_quorum = !self.writer.has_leader()
            || status
                .problems
                .iter()
                .any(|problem| problem.code == Code::NoQuorum);
        let may_be_cut_off = has_peers && lacks_quorum;
        if may_be_cut_off {
            isolation::keep_first_hand(&mut status);
        }

        self.health.publish(&status);
        let Some(webhook) = webhook else {
            return;
        };

        if may_be_cut_off {
            // Once it is reported, probes would only cost traffic.
            let is_reported = {
                let ledger = self.ledger.borrow();
                ledger.outbox.is_empty()
                    && status.urgent().all(|problem| {
                        ledger
                            .open
                            .iter()
                            .any(|alert| alert.covers(problem) && !alert.is_silenced)
                    })
            };
            if !is_reported && webhook.is_reachable().await {
                self.isolation.lock().confirm(began, Instant::now());
            } else {
                self.isolation.lock().reset();
            }
        } else {
            self.isolation.lock().reset();
        }

        if may_be_cut_off && !self.may_report_no_quorum() {
            alarm.note(&status, Instant::now());
        } else if *self.is_sender.borrow() && !self.follows_leader() {
            self.edit(|ledger| {
                if has_peers && !lacks_quorum {
                    ledger.withdraw_no_quorum();
                }
                alarm.observe(ledger, status, Instant::now());
            });
        }
    }

    /// The election of the sender learns this up to a tick later.
    fn follows_leader(&self) -> bool {
        self.writer.has_leader() && !self.control.status().leads
    }

    fn has_peers(&self) -> bool {
        self.control.status().members.len() > 1
    }

    fn may_report_no_quorum(&self) -> bool {
        !self.has_peers() || self.isolation.lock().may_report
    }

    fn edit(&self, change: impl FnOnce(&mut Ledger)) {
        let has_quorum = self.writer.has_leader();
        sender::change(&self.ledger, |ledger| ledger.edit(has_quorum, change));
    }
}
