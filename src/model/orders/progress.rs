//! What a running operation tells its clients, and the next leader.
//!
//! A new leader starts the operation again from its beginning. So each step can be repeated, or is skipped by a checkpoint.

use crate::{Note, Part};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// Of parts, and of notes. The record must fit into a Secret, so the oldest parts and the newest notes are left out.
const ENTRIES_MAX: usize = 500;
/// The only checkpoint that clients see.
pub const RESULT: &str = "result";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Journal {
    pub parts: Vec<Part>,
    pub notes: Vec<Note>,
    checkpoints: BTreeMap<String, Value>,
    /// A cancellation has to wait.
    pub is_shielded: bool,
    /// Counts the changes that a step waits for until they are stored.
    pub commits: u64,
}

impl Journal {
    pub fn result(&self) -> Option<&Value> {
        self.checkpoints.get(RESULT)
    }
}

#[derive(Clone)]
pub struct Progress(Arc<Shared>);

struct Shared {
    journal: watch::Sender<Journal>,
    stored_commits: watch::Sender<u64>,
}

impl Progress {
    pub fn new(stored: Journal) -> Progress {
        Progress(Arc::new(Shared {
            stored_commits: watch::Sender::new(stored.commits),
            journal: watch::Sender::new(stored),
        }))
    }

    /// Whoever stores the journal follows this, and calls [`Progress::confirm`].
    pub fn subscribe(&self) -> watch::Receiver<Journal> {
        self.0.journal.subscribe()
    }

    pub fn confirm(&self, stored: &Journal) {
        self.0.stored_commits.send_replace(stored.commits);
    }

    pub fn report(&self, name: &str, state: &str) {
        let part = Part {
            name: name.to_owned(),
            state: state.to_owned(),
        };
        self.0.journal.send_if_modified(|Journal { parts, .. }| {
            if parts.contains(&part) {
                return false;
            }
            parts.retain(|other| other.name != name);
            parts.drain(..parts.len().saturating_sub(ENTRIES_MAX - 1));
            parts.push(part);
            true
        });
    }

    pub fn say(&self, text: impl Into<String>) {
        self.add_note(text.into(), false);
    }

    pub fn warn(&self, text: impl Into<String>) {
        self.add_note(text.into(), true);
    }

    fn add_note(&self, text: String, is_warning: bool) {
        let note = Note { text, is_warning };
        self.0.journal.send_if_modified(|Journal { notes, .. }| {
            let is_new = !notes.contains(&note) && notes.len() < ENTRIES_MAX;
            notes.extend(is_new.then_some(note));
            is_new
        });
    }

    pub fn recall<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, serde_json::Error> {
        let journal = self.0.journal.borrow();
        journal.checkpoints.get(key).map(T::deserialize).transpose()
    }

    /// Returns when the checkpoint is stored.
    pub async fn remember(&self, key: &str, value: impl Serialize) {
        let value = json!(value);
        self.commit(|journal| drop(journal.checkpoints.insert(key.to_owned(), value)))
            .await;
    }

    /// While it is shielded, the operation takes steps that must not be left half done.
    pub async fn set_shielded(&self, is_shielded: bool) {
        self.commit(|journal| journal.is_shielded = is_shielded)
            .await;
    }

    async fn commit(&self, change: impl FnOnce(&mut Journal)) {
        let mut number = 0;
        self.0.journal.send_modify(|journal| {
            change(journal);
            journal.commits += 1;
            number = journal.commits;
        });

        // `self` has the sender, so the wait cannot fail.
        let mut stored = self.0.stored_commits.subscribe();
        let _ = stored.wait_for(|stored| *stored >= number).await;
    }
}
