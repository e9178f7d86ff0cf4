//! The loops that call the webhook and the heartbeat, and report how that goes.

use super::alert::Alert;
use super::alertmanager::{self, Alertmanager, Update};
use super::formats::{self, Render, Size};
use super::ledger::{Ledger, Loss, Notification, State};
use super::pacing::{MESSAGE_INTERVAL, RETRY_MAX, Retries};
use super::webhook::{SendError, Webhook};
use super::{Alerts, TICK, outbox, sender};
use coracle_alert_settings::{Format, NAMESPACE, SECRET, Settings};
use coracle_client::Client;
use coracle_diagnosis::cluster::release::ReleaseStatus;
use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use coracle_node_health::host_problems::{self, HostProblem};
use coracle_object::clock;
use coracle_object::time::unix_seconds;
use coracle_records::generation::{self, ServingMode};
use k8s_openapi::api::core::v1::Secret;
use std::borrow::Cow;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Enough for a former leader to hear of its successor.
const STEP_DOWN_TIME: Duration = Duration::from_secs(3);
/// How long the status shows that a message was given up.
const LOSS_SHOWN_SECONDS: i64 = 24 * 3600;

pub const REMEDY: &str = "check the link and `coracle alerts`, then run `coracle alerts test`";
const WEBHOOK: Duty = duty(HostCode::AlertUndelivered, "deliver an alert");
const HEARTBEAT: Duty = duty(HostCode::HeartbeatUndelivered, "send the heartbeat");

const fn duty(code: HostCode, task: &'static str) -> Duty {
    Duty {
        code,
        subject: Cow::Borrowed(""),
        task: Cow::Borrowed(task),
        remedy: REMEDY,
        is_urgent: false,
        timeout: Duration::from_mins(5),
        retry_time: Duration::ZERO,
    }
}

/// This server is no longer the sender, or has other settings.
pub fn retire_duties() {
    WEBHOOK.retire();
    HEARTBEAT.retire();
    report_loss(None);
}

pub fn report_loss(loss: Option<&Loss>) {
    let is_recent = |loss: &&Loss| {
        unix_seconds(&loss.time)
            .is_some_and(|time| (clock::now().as_second() - time).abs() < LOSS_SHOWN_SECONDS)
    };
    let problem = loss.filter(is_recent).map(|loss| HostProblem {
        predicate: format!("has dropped an alert at {}: {}", loss.time, loss.reason),
        remedy: "check that --format suits the receiver, then run `coracle alerts test`; this notice stays for a day".to_owned(),
        is_urgent: false,
    });
    host_problems::set_for(HostCode::AlertUndelivered, "dropped", problem);
}

/// `None`: the receiver takes alerts instead of messages.
fn renderer(format: Format) -> Option<Render> {
    match format {
        Format::Json => Some(formats::json),
        Format::Ntfy => Some(formats::ntfy),
        Format::Slack => Some(formats::slack),
        Format::Alertmanager => None,
    }
}

fn now() -> String {
    clock::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// `None`: the cluster follows no channel.
async fn running_release(client: &Client) -> Option<String> {
    match timeout(TICK, ReleaseStatus::fetch(client)).await {
        Ok(Ok(status)) => status.map(|status| status.to_string()),
        _ => Some("unknown release".to_owned()),
    }
}

impl Alerts {
    pub(crate) async fn deliver(&self, webhook: Webhook<'_>, client: &Client) {
        let render = renderer(webhook.settings.format);
        let mut alertmanager = Alertmanager::new(webhook);
        let mut changes = self.ledger.subscribe();
        let mut retries = Retries::default();
        loop {
            self.await_turn().await;
            let ledger = self.ledger.borrow().clone();
            let must_wait = !ledger.outbox.is_empty() && !self.may_send(&ledger).await;
            if must_wait || self.follows_leader() {
                sleep(TICK).await;
                continue;
            }

            WEBHOOK.begin();
            let sent = if let Some(render) = render {
                self.send_message(webhook, render, ledger, retries.failures as usize)
                    .await
            } else {
                alertmanager.release = running_release(client).await;
                self.send_alerts(&mut alertmanager, ledger).await
            };
            if *self.is_sender.borrow() {
                WEBHOOK.record(&sent.as_ref().map_err(|error| webhook.describe(error)));
            }

            match sent {
                Ok(refusal) => {
                    retries = Retries::default();
                    if let Some(error) = refusal {
                        let loss = Loss {
                            time: now(),
                            reason: webhook.describe(&error),
                        };
                        self.edit(|ledger| ledger.loss = Some(loss));
                    }

                    sleep(MESSAGE_INTERVAL).await;
                    let has_work =
                        |ledger: &Ledger| !ledger.outbox.is_empty() || !ledger.ended.is_empty();
                    let pause = alertmanager.repeats.next_pause();
                    let _ = timeout(pause, changes.wait_for(has_work)).await;
                }
                Err(error) => {
                    if matches!(error, SendError::Request(_)) {
                        self.isolation.lock().reset();
                    }
                    sleep(retries.pause_after(&error)).await;
                }
            }
        }
    }

    /// A server whose cable is back may get the leader's waiting messages before it knows of that leader. If it led
    /// before, any answer of another server makes it believe for a moment that it still does.
    async fn may_send(&self, ledger: &Ledger) -> bool {
        let had_leader = self.writer.has_leader();
        if had_leader && self.has_peers() {
            let confirmed = timeout(TICK, self.control.read_index()).await;
            // Only a delay, because a leader with a failing disk must still call.
            if !matches!(confirmed, Ok(Ok(()))) {
                sleep(STEP_DOWN_TIME).await;
            }
        }

        let may_be_stale = !(had_leader && self.writer.has_leader())
            || ledger.outbox.iter().any(Notification::reports_no_quorum);
        let is_still_waiting = self.ledger.borrow().outbox.front() == ledger.outbox.front();
        is_still_waiting && (!may_be_stale || self.may_report_no_quorum())
    }

    /// Returns the refusal of a message that was given up.
    async fn send_message(
        &self,
        webhook: Webhook<'_>,
        render: Render,
        ledger: Ledger,
        failures: usize,
    ) -> Result<Option<SendError>, SendError> {
        let mut waiting = Vec::from(ledger.outbox);
        let settings = webhook.settings;
        if settings.format == Format::Json && !settings.reports_each_end {
            // A receiver may open a ticket for each message that fires.
            let is_news = |message: &Notification| {
                message.state != State::Firing
                    || message.new_count() > 0
                    || message.resolved_count == 0
            };
            waiting.retain(is_news);
            self.edit(|ledger| ledger.outbox.retain(is_news));
        }
        let sent = outbox::send_next(webhook, render, &waiting, failures).await?;

        waiting.truncate(sent.settled);
        self.edit(|ledger| {
            ledger.outbox.retain(|message| !waiting.contains(message));
            // The messages name these.
            ledger.ended.clear();
            ledger.repeated_ends.clear();
        });
        Ok(sent.refusal)
    }

    /// The present alerts replace all waiting messages. Returns the refusal of an alert that was given up.
    async fn send_alerts(
        &self,
        alertmanager: &mut Alertmanager<'_>,
        sent: Ledger,
    ) -> Result<Option<SendError>, SendError> {
        let updates = alertmanager::updates(&sent);
        let refusal = match alertmanager.deliver(&updates).await {
            Err(error) if !error.is_refusal() => return Err(error),
            outcome => outcome.err(),
        };
        alertmanager.repeats.record(updates);

        self.edit(|ledger| {
            ledger
                .outbox
                .retain(|message| !sent.outbox.contains(message));
            if alertmanager.repeats.are_complete() {
                ledger
                    .repeated_ends
                    .retain(|alert| !sent.repeated_ends.contains(alert));
            }
            ledger.confirm_ends(&sent.ended);
        });
        Ok(refusal)
    }

    /// Runs on every server, because the sender does not know these alerts.
    pub(crate) async fn resolve_orphans(&self, webhook: Webhook<'_>) {
        let mut alertmanager = Alertmanager::new(webhook);
        let mut changes = self.ledger.subscribe();
        let mut retries = Retries::default();
        while changes
            .wait_for(|ledger| !ledger.orphans.is_empty())
            .await
            .is_ok()
        {
            let Ledger { orphans, open, .. } = self.ledger.borrow().clone();
            let gone = orphans
                .iter()
                .filter(|orphan| !open.iter().any(|alert| alert.labels == orphan.labels));
            let updates: Vec<Update> = gone
                .map(|alert| Update {
                    alert: alert.clone(),
                    state: State::Resolved,
                })
                .collect();

            if webhook.settings.format == Format::Alertmanager && !updates.is_empty() {
                let sent = alertmanager.deliver(&updates).await;
                if let Some(error) = sent.err().filter(|error| !error.is_refusal()) {
                    sleep(retries.pause_after(&error)).await;
                    continue;
                }
                retries = Retries::default();

                alertmanager.repeats.record(updates);
                if !alertmanager.repeats.are_complete() {
                    let has_changed = |ledger: &Ledger| ledger.orphans != orphans;
                    let pause = alertmanager.repeats.next_pause();
                    let _ = timeout(pause, changes.wait_for(has_changed)).await;
                    continue;
                }
            }
            sender::change(&self.ledger, |ledger| {
                ledger.orphans.retain(|alert| !orphans.contains(alert));
            });
        }
    }

    pub(crate) async fn beat(&self, receiver: Webhook<'_>, client: &Client) {
        let interval = Duration::from_secs(receiver.settings.heartbeat_seconds);
        let mut retries = Retries::default();
        loop {
            self.await_turn().await;
            HEARTBEAT.begin();
            let release = running_release(client).await;
            let sent = receiver.heartbeat(release.as_deref()).await;

            let pause = if let Err(error) = &sent {
                interval.min(RETRY_MAX).max(retries.granted_delay(error))
            } else {
                retries = Retries::default();
                interval
            };
            if *self.is_sender.borrow() {
                HEARTBEAT.record(&sent.map_err(|error| receiver.describe(&error)));
                HEARTBEAT.due_in(pause);
            }
            sleep(pause).await;
        }
    }
}

/// Sends a test message and a heartbeat from this server.
pub async fn send_test(client: &Client) -> Result<(), String> {
    let record = client.get(Some(generation::NAMESPACE), generation::NAME);
    let mode = match record.await {
        Ok(record) => ServingMode::of(&record),
        Err(error) if error.is_not_found() => ServingMode::Full,
        Err(error) => return Err(error.to_string()),
    };
    let settings = &match client.get::<Secret>(Some(NAMESPACE), SECRET).await {
        Ok(secret) => Settings::read(&secret)?.in_mode(mode),
        Err(error) if error.is_not_found() => {
            return Err("alerts are off: run `coracle alerts set URL`".to_owned());
        }
        Err(error) => return Err(error.to_string()),
    };
    if settings.url.is_none() && !mode.is_authoritative() {
        let command = generation::CONFIRM_COMMAND;
        return Err(format!(
            "a restored cluster sends no heartbeat before `{command}`"
        ));
    }
    let release = running_release(client).await;

    if let Some(url) = &settings.url {
        let webhook = Webhook { url, settings };
        let sent = post_test(webhook, release.clone()).await;
        sent.map_err(|error| format!("the webhook fails: {}", webhook.describe(&error)))?;
    }
    if let Some(url) = &settings.heartbeat_url {
        let receiver = Webhook { url, settings };
        let sent = receiver.heartbeat(release.as_deref()).await;
        sent.map_err(|error| format!("the heartbeat fails: {}", receiver.describe(&error)))?;
    }
    Ok(())
}

async fn post_test(webhook: Webhook<'_>, release: Option<String>) -> Result<(), SendError> {
    if let Some(render) = renderer(webhook.settings.format) {
        let message = Notification::new(State::Test, &now(), release);
        return webhook
            .post(render(&message, &webhook.settings.name, Size::Full))
            .await
            .map(drop);
    }

    let mut alert = Alert::default();
    "this is a test".clone_into(&mut alert.summary);
    "`coracle alerts test` has sent it.".clone_into(&mut alert.description);
    let mut alertmanager = Alertmanager::new(webhook);
    alertmanager.release = release;
    alertmanager
        .post(
            &[Update {
                alert,
                state: State::Test,
            }],
            Size::Full,
        )
        .await
}
