//! openraft's log storage. A task writes appends and purges in their order, so that openraft goes on during a flush:
//! it sends the entries to followers (Ongaro's thesis, 10.2.1), and answers heartbeats and reads.
//!
//! Votes and truncations wait for that task first, because openraft takes each finished write as proof of all earlier
//! ones.

use super::Log;
use crate::Types;
use crate::types::{Entry, LogId, Vote};
use coracle_store::engine::EngineError;
use openraft::LogState;
use openraft::storage::{IOFlushed, RaftLogStorage};
use std::io;
use tokio::sync::{mpsc, oneshot};

/// openraft waits if more writes are queued. The proposer and the pipeline keep fewer under way.
const QUEUED_MAX: usize = 16;

enum Write {
    Append {
        entries: Vec<Entry>,
        callback: IOFlushed<Types>,
    },
    Purge(LogId),
    /// Answered when all earlier writes are durable.
    Barrier(oneshot::Sender<()>),
}

pub struct LogStorage {
    pub log: Log,
    /// The entries up to this one are applied at the start, without an election.
    pub committed: Option<LogId>,
    queue: mpsc::Sender<Write>,
}

impl LogStorage {
    /// Starts the task. It finishes its queue and ends when the storage is dropped.
    pub fn start(log: Log) -> LogStorage {
        let (queue, writes) = mpsc::channel(QUEUED_MAX);
        tokio::spawn(write_in_order(log.clone(), writes));
        LogStorage {
            log,
            committed: None,
            queue,
        }
    }

    async fn submit(&self, write: Write) -> io::Result<()> {
        self.queue.send(write).await.map_err(|_| self.failure())
    }

    async fn wait_for_writes(&self) -> io::Result<()> {
        let (barrier, passed) = oneshot::channel();
        self.submit(Write::Barrier(barrier)).await?;
        passed.await.map_err(|_| self.failure())
    }

    fn failure(&self) -> io::Error {
        io::Error::other(
            self.log
                .durable()
                .failure()
                .unwrap_or_else(super::durable::closed),
        )
    }
}

/// Writes nothing after a failure, which would leave a gap in the log.
async fn write_in_order(log: Log, mut queue: mpsc::Receiver<Write>) {
    let mut writes = Vec::new();
    let mut result = Ok(());
    while queue.recv_many(&mut writes, QUEUED_MAX).await > 0 {
        let mut writes = writes.drain(..).peekable();
        while let Some(write) = writes.next() {
            match write {
                Write::Append {
                    mut entries,
                    callback,
                } => {
                    // Appends that have waited share a flush.
                    let mut callbacks = vec![callback];
                    let is_append = |write: &Write| matches!(write, Write::Append { .. });
                    while let Some(Write::Append {
                        entries: more,
                        callback,
                    }) = writes.next_if(is_append)
                    {
                        entries.extend(more);
                        callbacks.push(callback);
                    }

                    if result.is_ok() {
                        result = record(&log, log.flush_entries(entries).await);
                    }
                    for callback in callbacks {
                        callback.io_completed(result.clone().map_err(io::Error::other));
                    }
                }
                Write::Purge(upto) if result.is_ok() => {
                    result = record(&log, log.purge_files(upto).await);
                }
                Write::Barrier(barrier) if result.is_ok() => {
                    // openraft may have stopped.
                    let _ = barrier.send(());
                }
                Write::Purge(_) | Write::Barrier(_) => {}
            }
        }
    }
}

fn record(log: &Log, result: Result<(), EngineError>) -> Result<(), EngineError> {
    result.inspect_err(|error| {
        log.durable
            .send_modify(|durable| durable.failure = Some(error.clone()));
    })
}

impl RaftLogStorage<Types> for LogStorage {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let tail = self.log.tail();
        Ok(LogState {
            last_purged_log_id: tail.purged,
            last_log_id: tail.last,
        })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.log.clone()
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.committed)
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.wait_for_writes().await?;
        self.log.save_vote(*vote).await.map_err(io::Error::other)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.log.tail().append(&entries);
        self.submit(Write::Append { entries, callback }).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.wait_for_writes().await?;
        self.log
            .truncate_after(last)
            .await
            .map_err(io::Error::other)
    }

    /// openraft calls this only after the state machine has the entries, also when it installs a snapshot.
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.log.tail().purge(upto);
        self.submit(Write::Purge(upto)).await
    }
}
