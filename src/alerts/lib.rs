//! Calls the user's webhook when somebody must act and when that ends, and sends a heartbeat. Runs on every server; without
//! settings it costs one watch.
//!
//! `alarm` decides when, `sender` who, and `formats` in which words. A message is sent until the webhook has taken it, so a
//! lost answer repeats it.

mod alarm;
mod formats;
mod sender;
mod settings;
mod webhook;

pub use settings::{Format, NAMESPACE, SECRET, Settings, host_of};

use alarm::{Alarm, Ledger, Notification, State};
use coracle_client::Client;
use coracle_client::informer::{Event, Scope, informer};
use coracle_containment::host_problems::{self, HostProblem};
use coracle_containment::storage;
use coracle_diagnosis::cluster::Checks;
use coracle_diagnosis::health::{Health, PROBING};
use coracle_mesh::Mesh;
use coracle_mesh::rpc::Router;
use coracle_raft::{MembershipControl, Raft, Writer};
use coracle_store::Store;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Secret;
use sender::{Election, SharedLedger};
use std::collections::BTreeMap;
use std::future::pending;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

pub const FILE: &str = "alerts.json";

const INVALID: &str = "AlertsMisconfigured";
const UNDELIVERED: &str = "AlertUndelivered";
const NO_HEARTBEAT: &str = "HeartbeatUndelivered";

/// How often a server looks into its own memory for a reason to check the cluster.
const TICK: Duration = Duration::from_secs(2);
/// Pauses between checks: when an object or a connection has changed or an alarm lasts, and when nothing happens.
const BUSY_INTERVAL: Duration = Duration::from_secs(10);
const IDLE_INTERVAL: Duration = Duration::from_mins(1);
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_mins(1);
/// Alertmanager forgets its alerts when it restarts.
const ALERTMANAGER_REPEAT: Duration = Duration::from_mins(15);

pub struct Alerts {
    store: Store,
    writer: Writer,
    control: MembershipControl,
    mesh: Mesh,
    health: Arc<Health>,
    file: PathBuf,
    ledger: SharedLedger,
    is_sender: watch::Sender<bool>,
}

impl Alerts {
    pub fn open(raft: &Raft, mesh: Mesh, health: Arc<Health>, data_dir: &Path) -> Alerts {
        let (file, ledger) = (data_dir.join(FILE), SharedLedger::default());
        match coracle_host::mirror::read(&file) {
            Ok(json) => sender::merge(&ledger, &json),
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
            file,
            ledger,
            is_sender: watch::Sender::new(false),
        }
    }

    /// Adds the messages of other servers.
    pub fn serve(&self, router: Router) -> Router {
        sender::serve(router, self.ledger.clone(), self.writer.clone())
    }

    pub async fn run(self, client: Client) {
        let scope = Scope {
            namespace: Some(NAMESPACE.to_owned()),
            field_selector: Some(format!("metadata.name={SECRET}")),
            ..Scope::default()
        };
        let mut secrets = informer::<Secret>(&client.with_cached_reads(), scope);
        let (current, mut changes) = watch::channel(None);
        let reading = async {
            while let Some(event) = secrets.next().await {
                let secret = match event {
                    Event::Restarted(mut all) => all.pop(),
                    Event::Applied(secret) => Some(secret),
                    Event::Deleted(_) => None,
                };
                if secret.is_none() {
                    sender::change(&self.ledger, Ledger::clear);
                }
                let settings = secret.as_ref().map(Settings::read).transpose();
                report(INVALID, "cannot send alerts", settings.as_ref().err(), true);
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
                        Some(settings) => Box::pin(self.work(settings)).await,
                        None => pending().await,
                    }
                };
                tokio::select! {
                    _ = changes.changed() => {}
                    () = working => {}
                }
                self.is_sender.send_replace(false);
                [UNDELIVERED, NO_HEARTBEAT]
                    .into_iter()
                    .for_each(host_problems::clear);
            }
        };
        tokio::join!(
            reading,
            following,
            sender::save(self.ledger.subscribe(), self.file.clone())
        );
    }

    async fn work(&self, settings: &Settings) {
        let calling = async {
            if let Some(url) = &settings.url {
                tokio::join!(self.watch_cluster(settings), self.deliver(settings, url));
            }
        };
        let beating = async {
            if let Some(url) = &settings.heartbeat_url {
                self.beat(url, settings).await;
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
            let is_sender = election.run().await
                && !host_problems::report().contains_key(host_problems::REMOVED);
            if self
                .is_sender
                .send_if_modified(|was| std::mem::replace(was, is_sender) != is_sender)
            {
                [UNDELIVERED, NO_HEARTBEAT]
                    .into_iter()
                    .for_each(host_problems::clear);
            }
            let _ = timeout(TICK, changes.changed()).await;
        }
    }

    async fn await_turn(&self) {
        let _ = self
            .is_sender
            .subscribe()
            .wait_for(|is_sender| *is_sender)
            .await;
    }

    /// Changes when this server has a reason to think that the status has.
    fn signs(&self) -> impl PartialEq + use<> {
        let members = self.control.status().members;
        let silent = members
            .iter()
            .filter(|member| member.silence.is_none_or(|silence| silence > TICK))
            .count();
        let connections = *self.mesh.connections().borrow();
        (
            self.store.revision(),
            self.writer.has_leader(),
            silent,
            connections,
            storage::report(),
            host_problems::report(),
        )
    }

    async fn watch_cluster(&self, settings: &Settings) {
        let (mut alarm, hold) = (
            Alarm::default(),
            Duration::from_secs(settings.after_seconds),
        );
        let mut probed: Option<Instant> = None;
        loop {
            if !*self.is_sender.borrow() {
                alarm = Alarm::default();
                self.await_turn().await;
            }
            let is_calm = |alarm: &Alarm| {
                let ledger = self.ledger.borrow();
                ledger.firing.is_none() && !alarm.is_undecided(&ledger) && !self.health.was_unwell()
            };
            let is_probe_due = |probed: Option<Instant>| {
                probed.is_none_or(|probed| probed.elapsed() >= IDLE_INTERVAL)
            };
            // Objects may change all the time, and a probe costs every node two network namespaces.
            let network = !is_calm(&alarm) || is_probe_due(probed);
            probed = network.then(Instant::now).or(probed);
            let signs = self.signs();
            let status = self.health.status(Checks { network, ..PROBING }).await;
            if *self.is_sender.borrow() {
                sender::change(&self.ledger, |ledger| {
                    alarm.observe(ledger, &status, hold, Instant::now());
                });
            }
            let is_undecided = alarm.is_undecided(&self.ledger.borrow());
            sleep(if is_undecided { hold / 4 } else { hold / 2 }.clamp(TICK, BUSY_INTERVAL)).await;
            while is_calm(&alarm) && !is_probe_due(probed) && signs == self.signs() {
                sleep(TICK).await;
            }
        }
    }

    async fn deliver(&self, settings: &Settings, url: &str) {
        let (mut changes, mut retry) = (self.ledger.subscribe(), RETRY_MIN);
        loop {
            let waiting = timeout(
                ALERTMANAGER_REPEAT,
                changes.wait_for(|ledger| !ledger.outbox.is_empty()),
            );
            let is_repetition = waiting.await.is_err() && settings.format == Format::Alertmanager;
            self.await_turn().await;
            let next = {
                let ledger = self.ledger.borrow();
                ledger
                    .outbox
                    .front()
                    .or(ledger.firing.as_ref().filter(|_| is_repetition))
                    .cloned()
            };
            let Some(next) = next else { continue };
            let sent = webhook::notify(url, &next, settings).await;
            if is_repetition {
                continue;
            }
            report(
                UNDELIVERED,
                "cannot deliver an alert, and tries on",
                sent.as_ref().err(),
                false,
            );
            if sent.is_ok() {
                sender::change(&self.ledger, |ledger| ledger.remove_delivered(&next));
                retry = RETRY_MIN;
            } else {
                sleep(retry).await;
                retry = RETRY_MAX.min(retry * 2);
            }
        }
    }

    async fn beat(&self, url: &str, settings: &Settings) {
        let interval = Duration::from_secs(settings.heartbeat_seconds);
        loop {
            self.await_turn().await;
            let sent = webhook::heartbeat(url, settings).await;
            report(
                NO_HEARTBEAT,
                "cannot send the heartbeat",
                sent.as_ref().err(),
                false,
            );
            sleep(if sent.is_ok() {
                interval
            } else {
                interval.min(RETRY_MAX)
            })
            .await;
        }
    }
}

fn report(code: &'static str, what: &str, error: Option<&String>, is_urgent: bool) {
    match error {
        Some(error) => {
            let remedy =
                "check the link and `coracle alerts`, then run `coracle alerts test`".to_owned();
            host_problems::set(
                code,
                HostProblem {
                    predicate: format!("{what}: {error}"),
                    remedy,
                    is_urgent,
                },
            );
        }
        None => host_problems::clear(code),
    }
}

/// Sends a test message and a heartbeat from this server.
pub async fn send_test(client: &Client) -> Result<(), String> {
    let secret = client.get::<Secret>(Some(NAMESPACE), SECRET).await;
    let secret = secret.map_err(|error| {
        if error.is_not_found() {
            "alerts are off: run `coracle alerts set URL`".to_owned()
        } else {
            error.to_string()
        }
    })?;
    let settings = Settings::read(&secret)?;
    if let Some(url) = &settings.url {
        let time = coracle_object::clock::now()
            .strftime("%Y-%m-%dT%H:%M:%SZ")
            .to_string();
        let test = Notification {
            state: State::Test,
            since: time.clone(),
            time,
            problems: Vec::new(),
            problem_count: 0,
        };
        let sent = webhook::notify(url, &test, &settings).await;
        sent.map_err(|error| format!("the webhook fails: {error}"))?;
    }
    match &settings.heartbeat_url {
        Some(url) => webhook::heartbeat(url, &settings)
            .await
            .map_err(|error| format!("the heartbeat fails: {error}")),
        None => Ok(()),
    }
}
