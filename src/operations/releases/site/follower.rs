//! The follower's loop: finishes a trial, reads the channel, and prepares the next release.

use super::choice::{Situation, Standing};
use super::error::SiteError;
use super::prepare::{Preparation, clean};
use super::report::{self, DelayReason};
use super::settings::Settings;
use super::state::{Attempt, Nodes, State, Verdict};
use super::store::{Stored, write_plan};
use super::upgrade::{self, Binaries};
use super::{Site, holds, inventory, nodes, trial};
use crate::migration;
use crate::source::Visit;
use crate::undeclared::find_undeclared;
use coracle_channel::index::{self, IndexError, Seen, Verified};
use coracle_channel::requests::{self, Requests};
use coracle_channel::sealing::SiteKey;
use coracle_channel::site_objects::CONFIG_MAPS;
use coracle_client::informer::{self, Event, Scope};
use coracle_host::back_off::exponential;
use coracle_manifests::dependencies;
use coracle_manifests::manifest::RELEASE;
use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use coracle_object::clock;
use futures::StreamExt;
use futures::future::OptionFuture;
use serde_json::Value;
use std::borrow::Cow;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

const RETRY_MIN: Duration = Duration::from_secs(2);
/// Errors of the cluster itself cost no traffic, and may interrupt a trial.
const API_RETRY_MAX: Duration = Duration::from_secs(10);
/// Each import that fails on a full disk wears the SD card.
const IMPORT_RETRY_MAX: Duration = Duration::from_mins(30);

pub fn channel_duty(settings: &Settings) -> Duty {
    let limit = Duration::from_secs(settings.error_alarm_seconds());
    Duty {
        code: HostCode::ChannelUnreadable,
        subject: Cow::Borrowed(""),
        task: Cow::Borrowed("read its release channel"),
        remedy: "check the link and --release-channel; the site gets no new release until then",
        is_urgent: true,
        timeout: limit.max(IMPORT_RETRY_MAX),
        retry_time: limit,
    }
}

struct Follower<'a> {
    site: &'a Site,
    settings: &'a Settings,
    binaries: watch::Sender<Binaries>,
    /// The serial of the release whose binaries the nodes have.
    upgraded: watch::Receiver<Option<u64>>,
    /// A trial that this follower finds at its start was interrupted.
    is_new: bool,
    /// The running release's serial and the nodes, when they last had its images and binaries.
    supplied: Option<(u64, Nodes)>,
    has_supply_failed: bool,
    failures: u32,
}

/// Never returns.
pub async fn follow(site: &Site, settings: &Settings) {
    let (binaries, to_install) = watch::channel(Binaries::default());
    let (on_upgrade, upgraded) = watch::channel(None);
    let mut follower = Follower {
        site,
        settings,
        binaries,
        upgraded,
        is_new: true,
        supplied: None,
        has_supply_failed: false,
        failures: 0,
    };
    let following = async {
        loop {
            if let Err(error) = Box::pin(follower.step()).await {
                let pause = follower.report(&error, None).await;
                sleep(pause.min(API_RETRY_MAX)).await;
            }
        }
    };
    tokio::join!(
        following,
        Box::pin(upgrade::upgrade_nodes(
            &site.upgrader,
            to_install,
            on_upgrade
        ))
    );
}

impl Follower<'_> {
    async fn step(&mut self) -> Result<(), SiteError> {
        let client = &self.site.client;
        let mut stored = Stored::load(client).await?;
        if stored.state().follower != self.site.node || !stored.state().is_active() {
            return Err(SiteError::Outdated);
        }

        let mut situation = self.situation().await?;
        let upgraded = *self.upgraded.borrow_and_update();
        report::update(self.site, |status| {
            report::describe(status, stored.state(), &situation.requests);
            status.site_key = SiteKey::from_bytes(stored.state().site_key)
                .public()
                .to_string();
            if let Some(hub) = &mut status.hub {
                hub.is_upgrading &= upgraded != Some(hub.running_serial);
            }
        })
        .await?;
        migration::site::await_former_follower(self.site, &mut stored, &situation.nodes).await?;

        let mut verdict = None;
        if self.is_new {
            verdict = stored.update(|state| state.resume(situation.now)).await?;
            self.is_new = false;
        }
        if stored.state().trial.is_some() {
            channel_duty(self.settings).retire();
            return self.run_trial(&mut stored, verdict, situation).await;
        }

        let unreadable = match self.read_channel(stored.state()).await {
            Ok(Some(verified)) => {
                self.accept(&mut stored, &verified, &situation.requests)
                    .await?;
                situation.channel = Some(verified.channel);
                None
            }
            other => other.err(),
        };
        match stored.state().choose(&situation) {
            Some(attempt) => self.prepare(&mut stored, attempt, &situation).await,
            None => self.rest(stored.state(), &situation, unreadable).await,
        }
    }

    /// Keeps reading the channel meanwhile, because a withdrawal or a newer release may end the trial.
    async fn run_trial(
        &self,
        stored: &mut Stored,
        verdict: Option<Verdict>,
        mut situation: Situation,
    ) -> Result<(), SiteError> {
        let state = stored.state().clone();
        let (sender, standing) = watch::channel(Standing::Wanted);
        let watching = async {
            // The site may have been off for days.
            if state.trial.as_ref().is_some_and(|trial| trial.starts > 0)
                && let Ok(Some(verified)) = self.read_channel(&state).await
            {
                situation.channel = Some(verified.channel);
            }

            loop {
                sender.send_replace(state.standing(&situation));
                self.refresh(&state, &mut situation).await;
            }
        };

        tokio::select! {
            result = Box::pin(trial::run(self.site, stored, verdict, &standing)) => result,
            never = Box::pin(watching) => never,
        }
    }

    /// Without the channel.
    async fn situation(&self) -> Result<Situation, SiteError> {
        Ok(Situation {
            channel: None,
            requests: Requests::read(&self.site.client).await?,
            nodes: nodes::readiness(&nodes::list(&self.site.client).await?),
            now: clock::now().as_second(),
        })
    }

    /// `None`: the stick is not plugged in.
    async fn read_channel(&self, state: &State) -> Result<Option<Verified>, SiteError> {
        let reading = async {
            let access = self.settings.access()?;
            if let Some(hub) = self.site.hub(self.settings) {
                let offer = hub.offer().await.map_err(SiteError::Source)?;
                let mut verified = offer.verify(&access.keys, &state.seen)?;
                verified.channel.allowance = Some(offer.allowance);
                check_placeholders(&state.seen, &verified, &Visit::Hub(hub.clone())).await?;
                return Ok(Some(verified));
            }

            match access
                .source
                .visit(Some(self.site.archives.images()), &access.trust)
                .await
                .map_err(SiteError::Source)?
            {
                Some((visit, text)) => {
                    let verified = index::verify(&text, &access.keys, &state.seen)?;
                    check_placeholders(&state.seen, &verified, &visit).await?;
                    Ok(Some(verified))
                }
                None if state.has_options(&self.site.node) && state.seen.serial > 0 => Ok(None),
                None => Err(SiteError::NoChannel(self.site.node.clone())),
            }
        };

        let duty = channel_duty(self.settings);
        duty.begin();
        let result = Box::pin(reading).await;
        match &result {
            // That is an alarm of its own.
            Ok(_) | Err(SiteError::Index(IndexError::Untrusted | IndexError::Regression(_))) => {
                duty.succeeded();
            }
            Err(error) => duty.failed(error),
        }
        duty.due_in(self.settings.interval());
        result
    }

    async fn accept(
        &self,
        stored: &mut Stored,
        verified: &Verified,
        requests: &Requests,
    ) -> Result<(), SiteError> {
        let observe = |state: &mut State| {
            state.seen.clone_from(&verified.seen);
            state.observe(&verified.channel);
        };
        stored.update(observe).await?;

        report::update(self.site, |status| {
            report::describe(status, stored.state(), requests);
            status.trusted_keys = verified.keys.iter().map(ToString::to_string).collect();
            status.older_target = stored.state().older_target(&verified.channel);
            if let Some(hub) = &mut status.hub {
                hub.withheld = stored.state().withheld(&verified.channel);
            }
        })
        .await?;
        Ok(())
    }

    fn preparation<'p>(
        &'p self,
        state: &'p State,
        situation: &'p Situation,
        attempt: &'p Attempt,
    ) -> Preparation<'p> {
        Preparation {
            site: self.site,
            settings: self.settings,
            state,
            situation,
            values: &attempt.values,
            binaries: &self.binaries,
        }
    }

    /// Begins the trial, unless the release fails its checks or another takes its place.
    async fn prepare(
        &mut self,
        stored: &mut Stored,
        mut attempt: Attempt,
        situation: &Situation,
    ) -> Result<(), SiteError> {
        let state = stored.state();
        let preparation = self.preparation(state, situation, &attempt);
        let prepared = tokio::select! {
            prepared = Box::pin(preparation.run(attempt.release.clone())) => prepared,
            () = self.superseded(state, situation) => return Ok(()),
        };

        let number = attempt.release.number;
        match prepared {
            Ok(None) => {
                stored
                    .update(|state| state.confirm_failure(&attempt.release))
                    .await?;
            }
            Ok(Some(prepared)) => {
                // The release may have been withdrawn since the last check.
                let mut now = self.situation().await?;
                now.channel = match self.read_channel(state).await {
                    Ok(Some(verified)) => Some(verified.channel),
                    Err(SiteError::Index(_)) => None,
                    // The download is complete, so the stick or the link may be gone.
                    _ => situation.channel.clone(),
                };
                if state.choose(&now).as_ref() != Some(&attempt) {
                    return Err(SiteError::Outdated);
                }

                let plan = write_plan(stored, &prepared.plan).await?;
                attempt.release = prepared.release;
                attempt.checksum = prepared.plan.checksum;
                stored.update(|state| state.begin(attempt, plan)).await?;
                tracing::info!("trying release {number}");
                self.failures = 0;
            }
            Err(error) if error.is_final() => {
                tracing::warn!("release {number} is refused, because {error}");
                stored
                    .update(|state| state.refuse(&attempt, &error.to_string()))
                    .await?;
                self.site.health.request_check();

                let kept = stored
                    .state()
                    .running
                    .iter()
                    .chain([&attempt])
                    .map(|attempt| &attempt.release)
                    .collect();
                clean(self.site, kept).await?;
            }
            Err(error) => {
                let pause = self.report(&error, Some(number)).await;
                tokio::select! {
                    () = self.pause(pause, situation) => {}
                    () = self.superseded(state, situation) => {}
                }
            }
        }
        Ok(())
    }

    /// Keeps reading the channel, and returns when the choice has changed.
    async fn superseded(&self, state: &State, first: &Situation) {
        let identity = |situation: &Situation| {
            state
                .choose(situation)
                .map(|attempt| (attempt.release.files, attempt.inputs))
        };
        let mut situation = first.clone();
        while identity(&situation) == identity(first) {
            self.refresh(state, &mut situation).await;
        }
    }

    /// Waits for the next check, and updates the parts that can be read.
    async fn refresh(&self, state: &State, situation: &mut Situation) {
        self.pause(self.settings.interval(), situation).await;
        match self.situation().await {
            Ok(now) => {
                *situation = Situation {
                    channel: situation.channel.take(),
                    ..now
                }
            }
            Err(_) => sleep(API_RETRY_MAX).await,
        }
        if let Ok(Some(verified)) = self.read_channel(state).await {
            situation.channel = Some(verified.channel);
        }
    }

    /// Waits for the next check, with nothing to try.
    async fn rest(
        &mut self,
        state: &State,
        situation: &Situation,
        unreadable: Option<SiteError>,
    ) -> Result<(), SiteError> {
        let error = unreadable.or_else(|| state.blocked_reason(situation).map(SiteError::from));
        self.has_supply_failed &= state.running.is_some();
        let is_well = error.is_none() && !self.has_supply_failed;
        let namespaces =
            holds::namespaces(&inventory::read(&self.site.client).await?.status.objects);
        report::update(self.site, |status| {
            status.namespaces = namespaces;
            status.delay.take_if(|_| is_well);
        })
        .await?;
        Box::pin(dependencies::sweep(&self.site.client, |entry| {
            entry == RELEASE
        }))
        .await?;

        if is_well {
            self.failures = 0;
        }
        let mut pause = match &error {
            Some(error) => self.report(error, None).await,
            None => self.settings.interval(),
        };

        if let Some(running) = &state.running {
            let supplied = Some((running.release.serial, situation.nodes.clone()));
            if self.supplied != supplied || self.has_supply_failed {
                let preparation = self.preparation(state, situation, running);
                let result = tokio::select! {
                    result = Box::pin(preparation.supply(&running.release)) => result,
                    () = self.superseded(state, situation) => return Ok(()),
                };
                match result {
                    Ok(()) => {
                        self.supplied = supplied;
                        // The next step clears the alarm.
                        if std::mem::take(&mut self.has_supply_failed) {
                            return Ok(());
                        }
                    }
                    Err(SiteError::Outdated) => return Err(SiteError::Outdated),
                    Err(cause) if error.is_none() => {
                        self.has_supply_failed = true;
                        pause = self.report(&SiteError::Supply(Box::new(cause)), None).await;
                    }
                    Err(cause) => tracing::warn!("{}", SiteError::Supply(Box::new(cause))),
                }
            }
        }

        let mut upgraded = self.upgraded.clone();
        tokio::select! {
            () = self.pause(pause, situation) => {}
            Ok(()) = upgraded.changed() => {}
        }
        Ok(())
    }

    /// Ends early for a request, when a node comes or goes, and when the hub changes its offer.
    async fn pause(&self, duration: Duration, situation: &Situation) {
        let client = &self.site.client;
        let requested = async {
            let mut events = informer::informer_at::<Value>(
                client,
                CONFIG_MAPS.to_owned(),
                Scope::named(requests::NAME),
            );
            while let Some(Event::Restarted(found)) = events.next().await
                && found.first().map_or_default(Requests::of) == situation.requests
            {}
        };
        let offered = OptionFuture::from(self.site.hub(self.settings).map(|hub| hub.changed()));

        tokio::select! {
            () = sleep(duration) => {}
            Some(()) = offered => {}
            () = requested => {}
            () = nodes::changed(client, &situation.nodes) => {}
        }
    }

    /// Returns the pause before the next attempt.
    async fn report(&mut self, error: &SiteError, number: Option<u64>) -> Duration {
        if matches!(error, SiteError::Outdated) {
            return RETRY_MIN;
        }
        if self.failures == 0 {
            tracing::warn!("cannot follow the release channel: {error}");
        }

        let reason = DelayReason::of(error, number, self.settings);
        if let Err(error) = report::update(self.site, |status| reason.record(status)).await {
            tracing::debug!("cannot write the status of releases: {error}");
        }

        let longest = match error {
            SiteError::Import { .. } | SiteError::Delivery { .. } | SiteError::NoDigests(_) => {
                self.settings.interval().max(IMPORT_RETRY_MAX)
            }
            _ => self.settings.interval(),
        };
        self.failures = self.failures.saturating_add(1);
        exponential(RETRY_MIN, self.failures - 1, longest)
    }
}

/// Refuses a new copy of the channel that would leave a value or secret as plain text.
async fn check_placeholders(seen: &Seen, copy: &Verified, visit: &Visit) -> Result<(), SiteError> {
    if copy.seen.serial == seen.serial {
        return Ok(());
    }

    let found = find_undeclared(&seen.history, &copy.channel, visit).await;
    match found.map_err(SiteError::Source)? {
        Some(regression) => Err(IndexError::from(regression).into()),
        None => Ok(()),
    }
}
