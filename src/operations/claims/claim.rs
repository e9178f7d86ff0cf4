//! One claim of an operation: its checkpoint, and its phases once the new volume is ordered.

use crate::project::{self, Board};
use crate::redaction::Redaction;
use crate::watch::Watcher;
use anyhow::anyhow;
use coracle_client::Client;
use coracle_orders::progress::Progress;
use coracle_orders::volume::Outcome;
use coracle_records::replacement::{self, Source};
use coracle_restores::objects::{CLAIM, Objects};
use coracle_restores::operations::Operations;
use coracle_restores::order::Start;
use coracle_restores::schedule_changes;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimName {
    pub namespace: String,
    pub name: String,
}

impl std::fmt::Display for ClaimName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// Nothing has been changed.
    #[default]
    New,
    /// The project may be stopped, and the new volume ordered.
    Begun,
    /// The replacement controller is at work.
    Ordered,
    /// Its work has ended, perhaps with an error. The project still waits.
    Filled,
    Ended(Outcome),
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Checkpoint {
    pub phase: Phase,
    /// The claim's volume before the operation.
    pub volume: Option<String>,
    /// The Compose project that waits for its direct binds.
    pub project: Option<String>,
    /// A person has said that the binds' files may be replaced.
    pub has_consent: bool,
    pub resumes_schedule: bool,
    /// Somebody else has ordered the new volume.
    pub attaches: bool,
    /// The first one. It becomes the outcome.
    pub error: Option<String>,
}

/// What the claims of an operation have in common.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub client: &'a Client,
    pub progress: &'a Progress,
    pub source: Source,
    pub board: Board<'a>,
    /// Each note begins with its claim.
    pub names_claims: bool,
    pub error_chars_max: usize,
}

pub struct Claim<'a> {
    pub context: Context<'a>,
    pub id: &'a ClaimName,
    pub checkpoint: Checkpoint,
    /// An earlier leader has begun with it.
    is_resumed: bool,
    redaction: Redaction,
    notify: Box<dyn Fn(&str) + Send + Sync>,
}

impl<'a> Claim<'a> {
    pub fn recall(
        context: Context<'a>,
        id: &'a ClaimName,
        redaction: Redaction,
    ) -> Result<Claim<'a>, serde_json::Error> {
        let prefix = if context.names_claims {
            format!("{id}: ")
        } else {
            String::new()
        };
        let (progress, hiding) = (context.progress.clone(), redaction.clone());
        let notify = move |sentence: &str| {
            let sentence = hiding.apply(sentence);
            match sentence.strip_prefix("Warning: ") {
                Some(warning) => progress.warn(format!("{prefix}{warning}")),
                None => progress.say(format!("{prefix}{sentence}")),
            }
        };

        let checkpoint: Checkpoint =
            (context.progress.recall(&id.to_string())?).unwrap_or_default();
        Ok(Claim {
            is_resumed: checkpoint.phase == Phase::Begun,
            checkpoint,
            context,
            id,
            redaction,
            notify: Box::new(notify),
        })
    }

    pub fn objects(&self) -> Objects<'_> {
        Objects {
            client: self.context.client,
            namespace: &self.id.namespace,
            notify: &*self.notify,
        }
    }

    pub fn replacement(&self) -> Operations<'_> {
        Operations::of(self.objects(), &self.id.name)
    }

    pub fn say(&self, sentence: &str) {
        (self.notify)(sentence);
    }

    pub fn report(&self, state: &str) {
        let state = self.redaction.apply(state);
        self.context.progress.report(&self.id.to_string(), &state);
    }

    pub fn is_to_begin(&self) -> bool {
        matches!(self.checkpoint.phase, Phase::New | Phase::Begun)
    }

    pub async fn enter(&mut self, phase: Phase) {
        if let Phase::Ended(outcome) = &phase {
            self.report(match outcome {
                Outcome::Replaced => "Done",
                Outcome::Kept => "Left as it is",
                Outcome::NeedsConsent(_) => "Needs consent",
                Outcome::Failed(_) => "Failed",
            });
        }
        self.checkpoint.phase = phase;
        let key = self.id.to_string();
        self.context.progress.remember(&key, &self.checkpoint).await;
    }

    /// Comes before the first change.
    pub async fn begin(&mut self) -> Result<(), anyhow::Error> {
        if self.checkpoint.phase == Phase::New {
            self.checkpoint.volume = self.replacement().volume_of_claim().await?;
            self.enter(Phase::Begun).await;
        }
        Ok(())
    }

    pub async fn await_controller(&mut self, start: Start) {
        if start == Start::Running {
            return self.enter(Phase::Ordered).await;
        }
        let name = &self.id.name;
        self.say(&format!("Claim {name} has got its new volume already."));
        self.enter(Phase::Filled).await;
    }

    pub fn note_error(&mut self, result: Result<(), anyhow::Error>) {
        if let Err(error) = result {
            let message = self.redaction.apply(&format!("{error:#}"));
            let message = message.chars().take(self.context.error_chars_max);
            self.checkpoint.error.get_or_insert(message.collect());
        }
    }

    /// Takes the result of a step before [`Phase::Ordered`]. After an error, only the project remains to be started.
    pub async fn stop_at_error(&mut self, result: Result<(), anyhow::Error>) {
        if result.is_ok() {
            return;
        }

        // The controller goes on with an earlier leader's request, whatever has failed in repeating it.
        let is_ordered = if self.is_resumed {
            self.is_ordered().await
        } else {
            Ok(false)
        };
        if matches!(is_ordered, Ok(true)) {
            return self.enter(Phase::Ordered).await;
        }
        self.note_error(result);
        self.enter(Phase::Filled).await;
    }

    async fn is_ordered(&self) -> Result<bool, anyhow::Error> {
        let Some(known) = self.replacement().find().await? else {
            return Ok(false);
        };
        let (request, phase) = (known.operation.request, known.operation.progress.phase);
        let has_effect = phase != replacement::Phase::Ended
            || self.replacement().volume_of_claim().await? != self.checkpoint.volume;
        Ok(request.source == self.context.source && request.job_uid.is_some() && has_effect)
    }

    /// Takes the claim to its end.
    pub async fn complete(&mut self) {
        if self.checkpoint.phase == Phase::Ordered {
            let filled = Watcher::new(self).run().await;
            self.note_error(filled);
            self.enter(Phase::Filled).await;
        }
        if self.checkpoint.phase != Phase::Filled {
            return;
        }

        let removed = self.remove_success().await;
        self.note_error(removed);
        let released = self.release_project().await;
        if let Err(error) = &released
            && self.checkpoint.error.is_some()
        {
            self.say(&format!("Warning: {error:#}"));
        }
        self.note_error(released);

        let is_alone = self.context.source == Source::Backup && !self.context.names_claims;
        if is_alone && self.checkpoint.error.is_none() {
            let described = self.describe_schedule().await;
            self.note_error(described);
        }

        let error = self.checkpoint.error.take();
        let outcome = error.map_or(Outcome::Replaced, Outcome::Failed);
        self.enter(Phase::Ended(outcome)).await;
    }

    /// The controller's record of a failure stays, for `coracle status`.
    async fn remove_success(&self) -> Result<(), anyhow::Error> {
        let Some(known) = self.replacement().find().await? else {
            return Ok(());
        };
        let progress = known.operation.progress;
        if progress.phase == replacement::Phase::Ended && progress.failure.is_none() {
            self.replacement().remove().await?;
        }
        Ok(())
    }

    async fn release_project(&self) -> Result<(), anyhow::Error> {
        match &self.checkpoint.project {
            Some(name) => project::release_and_wait(self, name).await,
            None => Ok(()),
        }
    }

    async fn describe_schedule(&self) -> Result<(), anyhow::Error> {
        let restored = self.objects().get(CLAIM, &self.id.name).await?;
        self.say(&schedule_changes::describe(self.objects(), &restored).await?);
        Ok(())
    }

    /// Ends the replacement, and starts the project again. Once the old claim is deleted, the controller completes its work.
    pub async fn cancel(&mut self) -> Result<(), anyhow::Error> {
        if matches!(self.checkpoint.phase, Phase::New | Phase::Ended(_)) {
            return Ok(());
        }

        let (replacement, name) = (self.replacement(), &self.id.name);
        let known = replacement.find().await?;
        if known.is_some_and(|known| known.operation.request.source == self.context.source) {
            replacement.remove().await?;
        }

        let volume = replacement.volume_of_claim().await?;
        let outcome = match volume {
            Some(volume) if Some(&volume) != self.checkpoint.volume.as_ref() => {
                self.say(&format!(
                    "It was too late to cancel: claim {name} has the volume {volume}."
                ));
                Outcome::Replaced
            }
            _ => Outcome::Kept,
        };

        if let Some(project) = &self.checkpoint.project {
            let released = project::release(self, project).await;
            released.map_err(|error| anyhow!(self.redaction.apply(&format!("{error:#}"))))?;
        }
        self.enter(Phase::Ended(outcome)).await;
        Ok(())
    }
}
