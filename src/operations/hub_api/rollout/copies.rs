//! Records pushed and refused channels, and the servers that lack files. No I/O.

use super::problems::{COPY_ALARM_SECONDS, severity};
use super::state::{RolloutState, ServerCopy};
use coracle_channel::Blob;
use coracle_channel::summary::Summary;
use coracle_diagnosis::cause::Cause;
use coracle_diagnosis::problem::{Code, Problem, Severity};

impl RolloutState {
    pub fn index(&self) -> Option<&Blob> {
        self.channel.as_ref().map(|channel| &channel.index)
    }

    pub fn is_pushed(&self) -> bool {
        self.channel
            .as_ref()
            .is_some_and(|channel| channel.is_pushed)
    }

    /// Makes a checked copy the hub's channel.
    pub fn succeed(&mut self, copy: &Summary) {
        let known = self.channel.clone().unwrap_or_default();
        let next = copy.after(&known, &self.needed_serials());
        if next != known {
            self.adopt(&next);
        }
    }

    pub fn record_push(&mut self, copy: &Summary) {
        if self
            .channel
            .as_ref()
            .is_none_or(|known| known.serial < copy.serial)
        {
            self.succeed(copy);
            // They have judged `--hub-channel` against the previous channel.
            self.servers.clear();
        }
    }

    pub fn record_refusal(&mut self, server: &str, cause: String) {
        let copy = ServerCopy {
            error: Some(format!("its copy is refused, because {cause}")),
            is_refused: true,
            ..ServerCopy::default()
        };
        self.servers.insert(server.to_owned(), copy);
    }

    pub fn forget_copy(&mut self, server: &str) {
        self.servers.remove(server);
    }

    pub fn forget_server(&mut self, server: &str) {
        self.forget_copy(server);
        self.replicas.remove(server);
    }

    /// Keeps the first text of an error, which may vary with each attempt.
    pub fn record_replica(&mut self, server: &str, error: Option<&str>, now: i64) {
        let Some(error) = error else {
            self.replicas.remove(server);
            return;
        };

        self.replicas
            .entry(server.to_owned())
            .or_insert(ServerCopy {
                error: Some(error.to_owned()),
                since: now,
                ..ServerCopy::default()
            });
    }

    /// Whether `--hub-channel` has a copy that the hub does not take: a refused, stale or incomplete one.
    pub fn refuses_copy(&self) -> bool {
        let copies = || self.servers.values();
        let is_served = self.is_pushed() || copies().any(|copy| self.is_current(copy));
        copies().any(|copy| copy.is_refused || !is_served)
    }

    /// The serials of the releases that sites are sent to now.
    pub fn targets(&self) -> Vec<u64> {
        let candidate = self.candidate().map(|(release, _)| release.serial);
        self.stable().take(1).chain(candidate).collect()
    }

    pub(super) fn refusal_problem(&self) -> Option<Problem> {
        let (server, copy) = self.servers.iter().find(|(_, copy)| copy.is_refused)?;
        let cause = Cause::new(
            "the hub refuses the copy in --hub-channel, and serves the previous one",
        )
        .because(format!("on {server}, {}", copy.error.as_ref()?))
        .mend("publish with `coracle release push`, or fetch the hub's channel and build on that")
        .command("coracle release pull channel");
        let problem = Problem::without_object(Code::HubChannelRefused, Severity::Act, cause);
        Some(problem.with_subject("copy"))
    }

    pub(super) fn replica_problem(&self, now: i64) -> Option<Problem> {
        let (server, copy) = self.replicas.iter().min_by_key(|(_, copy)| copy.since)?;
        let cause = Cause::new(format!("server {server} lacks files of the hub's channel"))
            .because(copy.error.clone()?)
            .mend("free its disk or start the other servers; if all have lost a file, publish again from the computer that did so last");
        let severity = severity(copy.since, COPY_ALARM_SECONDS, now);
        let problem = Problem::without_object(Code::HubChannelUnreadable, severity, cause);
        Some(problem.with_subject("files"))
    }
}
