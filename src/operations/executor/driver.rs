//! Takes one operation from its stored state to its end.

use crate::leader::Open;
use crate::record::{Record, Status, generation_id};
use crate::task::Task;
use crate::{Clients, Error};
use coracle_client::{Client, ClientError};
use coracle_object::clock;
use coracle_orders::progress::Progress;
use coracle_orders::{Failure, State};
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

/// Reports within this time share a write. A checkpoint is stored at once.
const REPORT_DELAY: Duration = Duration::from_millis(250);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause of a driver whose record cannot be read or written.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A task starts again after transient errors for this long, which is more than an election.
const RETRY_TIME: Duration = Duration::from_secs(45);
const CLEAN_UP_TIMEOUT: Duration = Duration::from_mins(10);
/// Nobody expects a later start, as after the upgrade of a leader that has ignored the order.
const BEGIN_WITHIN_SECONDS: i64 = 900;
/// A step may quote a long answer.
const MESSAGE_CHARS_MAX: usize = 16_000;

/// Returns when the record has ended or is gone. No step is taken while the record cannot be stored.
///
/// Operations begin one at a time, each while it holds `beginning`.
pub async fn drive(
    clients: &Clients,
    id: String,
    open: watch::Receiver<Open>,
    beginning: &Mutex<()>,
) {
    let mut changes = open.clone();
    let driving = async {
        let mut pause = RETRY_PAUSE;
        while let Err(error) = attempt(clients, &id, &open, beginning).await {
            if pause == RETRY_PAUSE {
                tracing::warn!("operation {id} is interrupted, and will go on: {error}");
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    };
    tokio::select! {
        () = driving => {}
        _ = changes.wait_for(|open| !open.contains_key(&id)) => {}
    }
}

async fn attempt(
    clients: &Clients,
    id: &str,
    open: &watch::Receiver<Open>,
    beginning: &Mutex<()>,
) -> Result<(), Error> {
    let found = Record::find(&clients.own, id).await?;
    let Some((Some(task), record)) = found.map(|mut record| (record.task.take(), record)) else {
        return Ok(());
    };
    let driver = Driver {
        task,
        own: &clients.own,
        user: (clients.of_user)(record.request.user.clone()),
        progress: Progress::new(record.status.journal.clone()),
        record,
        open,
        beginning,
    };
    Ok(driver.run().await?)
}

struct Driver<'a> {
    own: &'a Client,
    user: Client,
    record: Record,
    task: Task,
    progress: Progress,
    open: &'a watch::Receiver<Open>,
    beginning: &'a Mutex<()>,
}

impl Driver<'_> {
    async fn run(&self) -> Result<(), ClientError> {
        let Record {
            request, status, ..
        } = &self.record;
        let is_restored = generation_id(self.own).await? != request.generation;
        if !is_restored && status.state == State::Waiting && !self.begin().await? {
            return Ok(());
        }

        let (state, failure) = match status.failure.clone() {
            Some(failure) => (status.state, failure),
            None if is_restored => {
                let failure = Failure::new("the cluster has been restored or recovered meanwhile");
                // Only a deletion's Job is a danger to the restored data. Any other cleaning might be one.
                if !request.header.deletes_data {
                    return self.end(State::Failed, Some(failure)).await;
                }
                (State::Running, failure)
            }
            None => match self
                .while_storing(State::Running, None, self.work())
                .await?
            {
                Some(stopped) => stopped,
                None => return self.end(State::Done, None).await,
            },
        };

        // The next leader must not run the task again once the cleaning has begun.
        self.store(state, Some(&failure)).await?;
        self.while_storing(state, Some(&failure), self.clean_up())
            .await?;
        let end = match state {
            State::Cancelling => State::Cancelled,
            _ => State::Failed,
        };
        self.end(end, Some(failure)).await
    }

    /// Returns `false` if the operation has ended before its first step.
    async fn begin(&self) -> Result<bool, ClientError> {
        let request = &self.record.request;
        let mut open = self.open.clone();
        let is_due = |open: &Open| request.replaces.iter().all(|id| !open.contains_key(id));
        let cancellation = tokio::select! {
            biased;
            reason = self.cancellation() => Some(reason),
            _ = open.wait_for(is_due) => None,
        };

        if let Some(reason) = cancellation {
            self.end(State::Cancelled, Some(Failure::new(reason)))
                .await?;
            return Ok(false);
        }
        if clock::age_seconds(request.ordered, clock::now().as_second()) > BEGIN_WITHIN_SECONDS {
            let failure = Failure::new("it was not begun in time, so nothing was changed");
            self.end(State::Failed, Some(failure)).await?;
            return Ok(false);
        }

        // Two servers can each accept an order before they see the other's record.
        let _guard = self.beginning.lock().await;
        let mut records = Record::list(self.own).await?.into_iter().flatten();
        let is_rival = |other: &Record| {
            other.status.state != State::Waiting && other.conflicts_with(&request.header)
        };
        if let Some(rival) = records.find(is_rival) {
            let title = rival.request.header.title;
            let failure = Failure::new(format!(
                "the {title} has begun first, so nothing was changed"
            ));
            self.end(State::Failed, Some(failure)).await?;
            return Ok(false);
        }

        tracing::info!(
            "operation {}: the {} begins, for {}",
            self.record.id,
            request.header.title,
            request.user.name
        );
        self.store(State::Running, None).await?;
        Ok(true)
    }

    /// `None`: all of it has happened. Otherwise it returns the state during the cleaning.
    async fn work(&self) -> Option<(State, Failure)> {
        let cancelled = async {
            let reason = self.cancellation().await;
            let _ = (self.progress.subscribe())
                .wait_for(|journal| !journal.is_shielded)
                .await;
            reason
        };
        let task = &self.task;
        tokio::select! {
            biased;
            reason = cancelled => Some((State::Cancelling, Failure::new(reason))),
            result = repeating(|| task.run(&self.user, &self.progress)) => {
                result.err().map(|error| (State::Running, failure(&error)))
            }
        }
    }

    async fn clean_up(&self) {
        let task = &self.task;
        let cleaning = repeating(|| task.clean_up(&self.user, &self.progress));
        match timeout(CLEAN_UP_TIMEOUT, cleaning).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                (self.progress).warn(format!("The cleaning up has failed: {error:#}"));
            }
            Err(_) => self.progress.warn("The cleaning up has not ended in time."),
        }
    }

    /// Returns its reason.
    async fn cancellation(&self) -> String {
        if let Some(reason) = &self.record.cancellation {
            return reason.clone();
        }
        let reason = |open: &Open| open.get(&self.record.id).cloned().flatten();
        let mut open = self.open.clone();
        let found = open.wait_for(|open| reason(open).is_some()).await;
        found
            .ok()
            .and_then(|open| reason(&open))
            .unwrap_or_default()
    }

    /// Stores the journal's changes until `work` ends. An error drops the work.
    async fn while_storing<T>(
        &self,
        state: State,
        failure: Option<&Failure>,
        work: impl Future<Output = T>,
    ) -> Result<T, ClientError> {
        let mut changes = self.progress.subscribe();
        let storing = async {
            let mut commits = changes.borrow().commits;
            loop {
                let _ = changes.changed().await;
                let checkpoint = changes.wait_for(|journal| journal.commits > commits);
                let _ = timeout(REPORT_DELAY, checkpoint).await;

                commits = changes.borrow_and_update().commits;
                if let Err(error) = self.store(state, failure).await {
                    return error;
                }
            }
        };
        tokio::select! {
            biased;
            error = storing => Err(error),
            result = work => Ok(result),
        }
    }

    async fn store(&self, state: State, failure: Option<&Failure>) -> Result<(), ClientError> {
        let status = Status {
            state,
            journal: self.progress.subscribe().borrow().clone(),
            failure: failure.cloned(),
            ended: state.has_ended().then(|| clock::now().as_second()),
        };
        self.record.store_status(self.own, &status).await?;
        self.progress.confirm(&status.journal);
        Ok(())
    }

    async fn end(&self, state: State, failure: Option<Failure>) -> Result<(), ClientError> {
        let (id, title) = (&self.record.id, &self.record.request.header.title);
        tracing::info!("operation {id}: the {title} has ended as {state:?}");
        self.store(state, failure.as_ref()).await
    }
}

/// Starts a task again after a transient error, as a new leader would.
async fn repeating<Attempt>(attempt: impl Fn() -> Attempt) -> Result<(), anyhow::Error>
where
    Attempt: Future<Output = Result<(), anyhow::Error>>,
{
    let mut failing_since = None;
    loop {
        let began = Instant::now();
        let Err(error) = attempt().await else {
            return Ok(());
        };

        // A long attempt has got past the last outage.
        failing_since.take_if(|_| began.elapsed() > RETRY_TIME * 4);
        let since = *failing_since.get_or_insert_with(Instant::now);
        let is_transient = error.downcast_ref().is_some_and(ClientError::is_transient);
        if !is_transient || since.elapsed() > RETRY_TIME {
            return Err(error);
        }
        sleep(RETRY_PAUSE).await;
    }
}

fn failure(error: &anyhow::Error) -> Failure {
    let pod = error
        .downcast_ref::<Failure>()
        .and_then(|own| own.pod.clone());
    let message = format!("{error:#}");
    Failure {
        message: message.chars().take(MESSAGE_CHARS_MAX).collect(),
        pod,
    }
}
