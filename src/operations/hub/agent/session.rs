//! One link at the site, from the hello to its end.

use super::dial::Link;
use super::{Agent, LinkState};
use crate::options::SiteSettings;
use crate::protocol::frames::{self, FrameError};
use crate::protocol::stream::{self, StreamLimits};
use crate::protocol::{
    ANSWER_TIMEOUT, CloseOnDrop, Hello, KEEP_ALIVE_SECONDS_MAX, OpenError, Origin, Refusal,
    SiteMessage, Standing, tls,
};
use crate::rotation::Offer;
use crate::{OnDrop, update};
use coracle_client::token_bucket::Rate;
use coracle_hub_api::clock::TimeSender;
use coracle_hub_api::report::{ApplicationState, Report};
use coracle_hub_api::skew;
use coracle_object::names::check_label;
use futures::future::OptionFuture;
use quinn::{Connection, ConnectionError, RecvStream, SendStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Each request of the hub's users is a stream.
pub const STREAMS: StreamLimits = StreamLimits {
    open_max: 128,
    rate: Rate {
        burst: 512,
        interval: Duration::from_millis(2),
    },
};
/// An enrolment is a write at a hub that may have a thousand others to do.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(30);
/// Reports of a site whose problems keep changing get 64 KB at once, and then 216 KB a day.
const REPORT_BURST_BYTES: u32 = 64_000;
const TIME_PER_REPORT_BYTE: Duration = Duration::from_millis(400);
/// The headers of a report's packet, and its acknowledgement.
const REPORT_OVERHEAD_BYTES: u32 = 150;
const REPORT_PAUSE: Duration = Duration::from_secs(1);
/// Time to read the hub's last packet after its tunnel has ended.
const TUNNEL_LINGER: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error("it has stopped answering")]
    Timeout,
    #[error("the connection was lost")]
    Lost,
    #[error("its messages are malformed")]
    Malformed,
    #[error("{}", Refusal::Superseded)]
    Superseded,
    #[error("{}", Refusal::OutdatedHub)]
    OutdatedHub,
}

impl From<FrameError> for SessionError {
    fn from(error: FrameError) -> SessionError {
        match error {
            FrameError::Io(_) => SessionError::Lost,
            FrameError::TooLarge | FrameError::Malformed(_) => SessionError::Malformed,
        }
    }
}

impl From<ConnectionError> for SessionError {
    fn from(_: ConnectionError) -> SessionError {
        SessionError::Lost
    }
}

type Ended = Result<std::convert::Infallible, SessionError>;

struct Session<'a> {
    agent: &'a Agent,
    connection: &'a Connection,
    output: Mutex<SendStream>,
    time: TimeSender,
}

impl Agent {
    /// Returns the state after the link's end.
    pub(super) async fn run_session(&self, link: Link, settings: &SiteSettings) -> LinkState {
        let connection = CloseOnDrop(link.connection);
        let _linked = OnDrop(|| drop(self.0.connection.send_replace(None)));

        let error = tokio::select! {
            Err(error) = self.converse(&connection.0, settings) => error,
            Some(_) = OptionFuture::from(link.tunnel) => {
                let _ = timeout(TUNNEL_LINGER, connection.0.closed()).await;
                SessionError::Lost
            }
        };

        if matches!(error, SessionError::OutdatedHub) {
            Refusal::OutdatedHub.close(&connection.0);
            return LinkState::Refused(Refusal::OutdatedHub);
        }
        match Refusal::of(&connection.0) {
            Some(refusal) if refusal.is_transient() => LinkState::Unreachable(refusal.to_string()),
            Some(refusal) => LinkState::Refused(refusal),
            None => LinkState::Unreachable(error.to_string()),
        }
    }

    async fn converse(&self, connection: &Connection, settings: &SiteSettings) -> Ended {
        let hello = self.hello(settings).await;
        let (mut output, mut input) = connection.open_bi().await?;
        frames::write(&mut output, &hello).await?;

        let session = Session {
            agent: self,
            connection,
            output: Mutex::new(output),
            time: TimeSender::default(),
        };
        let agent = self.clone();
        let find_handler = move |kind| {
            agent
                .0
                .handlers
                .lock()
                .get(&kind)
                .cloned()
                .ok_or(OpenError::Unsupported)
        };
        tokio::select! {
            ended = session.follow_standing(&mut input) => ended,
            ended = session.send_reports() => ended,
            ended = session.keep_alive(Duration::from_secs(hello.keep_alive_seconds)) => ended,
            () = stream::accept_all(connection, STREAMS, Arc::new(find_handler)) => Err(SessionError::Lost),
        }
    }

    async fn hello(&self, settings: &SiteSettings) -> Hello {
        let origin = Origin {
            has_quorum: self.0.servers.has_quorum().await,
            server: self.0.servers.members().own.0,
            process: self.0.process,
            sequence: self.0.sequence.fetch_add(1, Ordering::Relaxed),
        };
        Hello {
            name: settings.name.clone(),
            token: settings.token.clone(),
            receipt: self.0.receipt.borrow().clone(),
            access: settings.access,
            keep_alive_seconds: settings.keep_alive_seconds.clamp(1, KEEP_ALIVE_SECONDS_MAX),
            origin,
            is_key_query: false,
        }
    }
}

impl Session<'_> {
    async fn send(&self, mut message: SiteMessage) -> Result<(), FrameError> {
        message.time = self.time.next(message.report.is_some());
        frames::write(&mut *self.output.lock().await, &message).await
    }

    async fn follow_standing(&self, input: &mut RecvStream) -> Ended {
        let shared = &self.agent.0;
        let first = timeout(ADMISSION_TIMEOUT, frames::read(input)).await;
        let mut standing: Standing = first.map_err(|_| SessionError::Timeout)??;
        skew::check_hub(standing.version.as_deref()).map_err(|_| SessionError::OutdatedHub)?;
        shared
            .connection
            .send_replace(Some(self.connection.clone()));

        let mut answered = 0;
        loop {
            // The name becomes part of commands that `coracle status` suggests.
            check_label(&standing.name).map_err(|_| SessionError::Malformed)?;
            update(&shared.state, state_of(&standing));
            update(&shared.reporting, standing.is_approved);
            if standing.receipt.is_some() {
                update(&shared.receipt, standing.receipt);
            }
            if let Some(succession) = standing.succession {
                let sender = tls::peer_fingerprint(self.connection);
                update(&shared.offer, Some(Offer { succession, sender }));
            }

            if std::mem::replace(&mut answered, standing.probes) != standing.probes {
                let (has_quorum, must_give_way) =
                    tokio::join!(shared.servers.has_quorum(), self.agent.must_give_way());
                if must_give_way {
                    return Err(SessionError::Superseded);
                }
                self.send(SiteMessage {
                    has_quorum: Some(has_quorum),
                    ..SiteMessage::default()
                })
                .await?;
            }
            standing = frames::read(input).await?;
        }
    }

    async fn send_reports(&self) -> Ended {
        let is_approved = |state: &LinkState| matches!(state, LinkState::Approved { .. });
        drop(self.agent.state().wait_for(is_approved).await);

        let mut reports = self.agent.0.reports.subscribe();
        let mut sent: Option<Report> = None;
        loop {
            let newest = reports.borrow_and_update().clone().map(Report::sanitized);
            let Some(report) = newest.filter(|report| Some(report) != sent.as_ref()) else {
                reports.changed().await.map_err(|_| SessionError::Lost)?;
                continue;
            };

            if self.charge(&report)? || is_urgent(sent.as_ref(), &report) {
                sent = Some(report);
                self.send(SiteMessage {
                    report: sent.clone(),
                    ..SiteMessage::default()
                })
                .await?;
            }
            sleep(REPORT_PAUSE).await;
        }
    }

    /// Takes the report's bytes from the budget, if that has enough.
    fn charge(&self, report: &Report) -> Result<bool, FrameError> {
        let bytes = frames::encode(report)?.len() as u32 + REPORT_OVERHEAD_BYTES;
        let rate = Rate {
            burst: REPORT_BURST_BYTES / bytes,
            interval: TIME_PER_REPORT_BYTE * bytes,
        };
        Ok(self
            .agent
            .0
            .report_budget
            .lock()
            .take(rate, self.agent.0.started.elapsed()))
    }

    /// Unlike QUIC's own keep-alive, this notices a dead hub server at the first missing acknowledgement.
    async fn keep_alive(&self, interval: Duration) -> Ended {
        let acknowledgements = || self.connection.stats().frame_rx.acks;
        let mut sent_at = Instant::now();
        loop {
            sleep_until(sent_at + interval).await;
            let before = acknowledgements();
            self.send(SiteMessage::default()).await?;
            sent_at = Instant::now();

            while acknowledgements() == before {
                if sent_at.elapsed() >= ANSWER_TIMEOUT.max(self.connection.rtt() * 4) {
                    return Err(SessionError::Timeout);
                }
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

/// A rollout must learn at once that a release was undone, or that the site is no longer well. The way back to well
/// still waits for the budget.
fn is_urgent(sent: Option<&Report>, report: &Report) -> bool {
    let works = |report: &Report| report.application == Some(ApplicationState::Working);
    sent.is_none_or(|sent| {
        sent.release != report.release
            || sent.is_well() && !report.is_well()
            || works(sent) && !works(report)
    })
}

fn state_of(standing: &Standing) -> LinkState {
    let name = standing.name.clone();
    if standing.is_cloned {
        LinkState::Cloned { name }
    } else if standing.is_approved {
        LinkState::Approved { name }
    } else {
        LinkState::Pending { name }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_hub_api::report::Verdict::{Unknown, Unwell, Well};

    #[test]
    fn the_end_of_being_well_does_not_wait_for_the_budget() {
        let report = |verdict| Report {
            verdict,
            ..Report::default()
        };
        for (sent, next, expected) in [
            (None, Well, true),
            (Some(Well), Unwell, true),
            (Some(Well), Unknown, true),
            (Some(Unwell), Unknown, false),
            (Some(Unwell), Well, false),
        ] {
            let found = is_urgent(sent.map(report).as_ref(), &report(next));
            assert_eq!(found, expected, "{sent:?} to {next:?}");
        }
    }
}
