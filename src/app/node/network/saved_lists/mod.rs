//! Keeps the objects from which DNS, policies and the ingress make their tables, so that the next process needs no store.
//!
//! Invariants: a saved list is never older than what its readers have seen; what cannot be kept so is dropped. The lists
//! have Secrets, so they exist only in a run directory that is in memory. Nothing else holds a copy after the start.

mod file;
#[cfg(test)]
mod tests;

pub use file::Header;

use coracle_client::informer::{Event, ListSaver, SavedList};
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use coracle_object::json_text;
use file::{Change, ListFile, Lists, Objects};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const FILE: &str = "traffic-lists";
/// It only lengthens the next restart, so a day is enough to tell the owner.
const FAILURE_SHOWN: Duration = Duration::from_hours(24);

/// Clones share the state. The default saves nothing.
#[derive(Clone, Default)]
pub struct SavedLists {
    state: Arc<Mutex<State>>,
    caught_up: CancellationToken,
}

#[derive(Default)]
struct State {
    path: PathBuf,
    /// `None`: this process saves nothing.
    file: Option<ListFile>,
    /// The previous process's, until the store has caught up with them.
    inherited: Lists,
    inherited_revision: u64,
    readers: BTreeMap<String, Readers>,
    /// Readers that end with the node leave their lists.
    stop: CancellationToken,
}

/// Those of one list.
#[derive(Default)]
struct Readers {
    count: usize,
    /// Of the one that is furthest ahead.
    revision: u64,
}

struct Handle {
    state: Arc<Mutex<State>>,
    key: String,
    inherited: Option<Objects>,
    revision: u64,
}

impl SavedLists {
    /// Inherits the lists in `run_dir` if `check` returns a header for them. Its error completes "because …".
    pub fn take_over(
        run_dir: &Path,
        stop: CancellationToken,
        check: impl FnOnce(Header) -> Result<Header, &'static str>,
    ) -> SavedLists {
        let path = run_dir.join(FILE);
        let usable = match coracle_host::if_found(ListFile::read(&path)) {
            Ok(None) => Ok(Default::default()),
            Ok(Some((header, lists))) => check(header)
                .map(|header| (header, lists))
                .map_err(str::to_owned),
            Err(error) => Err(format!("{} is unreadable: {error}", path.display())),
        };
        let (header, inherited) = usable.unwrap_or_else(|why| {
            tracing::info!("traffic waits for the store, because {why}");
            Default::default()
        });

        let created = ListFile::create(&path, header, inherited.clone());
        let mut state = State {
            path,
            inherited,
            inherited_revision: header.revision,
            stop,
            ..State::default()
        };
        match created {
            Ok(file) => state.file = Some(file),
            Err(error) => state.give_up(&error),
        }
        SavedLists {
            state: Arc::new(Mutex::new(state)),
            caught_up: CancellationToken::new(),
        }
    }

    /// Drops the inherited lists. Call it before any reader opens one.
    pub fn start_empty(&self) {
        let mut state = self.state.lock();
        state.inherited.clear();
        state.inherited_revision = 0;
        state.write(|file| {
            file.update_header(|header| *header = Header::default())?;
            file.rewrite(Lists::new())
        });
    }

    pub fn inherited_revision(&self) -> u64 {
        self.state.lock().inherited_revision
    }

    /// Lets the readers turn to the store, which has this revision.
    pub fn catch_up(&self, revision: u64) {
        let mut state = self.state.lock();
        for key in std::mem::take(&mut state.inherited).into_keys() {
            if !state.readers.contains_key(&key) {
                state.write(|file| file.append(&key, Change::Forget, 0));
            }
        }
        state.write(|file| file.update_header(|header| header.revision = revision));
        self.caught_up.cancel();
    }

    pub fn update_header(&self, update: impl FnOnce(&mut Header)) {
        self.state.lock().write(|file| file.update_header(update));
    }

    /// Removes the file, and saves nothing more.
    pub fn discard(&self) {
        let mut state = self.state.lock();
        if state.file.is_some() {
            state.remove();
        }
    }
}

/// Removes the saved lists of a run directory when it is dropped, so that their Secrets do not outlast the node.
pub struct SavedListsGuard {
    run_dir: Option<PathBuf>,
}

impl SavedListsGuard {
    pub fn new(run_dir: &Path) -> SavedListsGuard {
        let run_dir = Some(run_dir.to_owned());
        SavedListsGuard { run_dir }
    }

    /// Leaves the lists to a process that follows at once.
    pub fn keep(mut self) {
        self.run_dir = None;
    }
}

impl Drop for SavedListsGuard {
    fn drop(&mut self) {
        // Without the lock, the lists are those of another node, which runs.
        if let Some(run_dir) = &self.run_dir
            && run_dir.join(FILE).exists()
            && let Ok(_lock) = coracle_host::lock_directory(run_dir)
            && let Err(error) = coracle_host::remove_if_present(run_dir.join(FILE))
        {
            tracing::error!("cannot remove {}: {error}", run_dir.join(FILE).display());
        }
    }
}

impl State {
    fn write(&mut self, write: impl FnOnce(&mut ListFile) -> io::Result<()>) {
        if let Some(Err(error)) = self.file.as_mut().map(write) {
            self.give_up(&error);
        }
    }

    fn give_up(&mut self, error: &io::Error) {
        let remedy = match error.kind() {
            io::ErrorKind::FileTooLarge => "delete unused Services and Ingresses",
            _ => "check the free space there",
        };
        let problem = HostProblem {
            predicate: format!(
                "cannot save the rules of DNS and the ingress in {}: {error}",
                self.path.display()
            ),
            remedy: format!("{remedy}, or traffic waits for the store at the next restart"),
            is_urgent: false,
        };
        let code = HostCode::SavedRulesOutdated;
        host_problems::set_for_a_while(code, "file", problem, FAILURE_SHOWN);
        self.remove();
    }

    /// Either step is enough.
    fn remove(&mut self) {
        let invalidated = self.file.take().map(ListFile::invalidate);
        if let Err(error) = coracle_host::remove_if_present(&self.path)
            && !matches!(invalidated, Some(Ok(())))
        {
            tracing::error!("cannot remove {}: {error}", self.path.display());
        }
    }
}

impl ListSaver for SavedLists {
    fn open(&self, key: String) -> Box<dyn SavedList> {
        let mut state = self.state.lock();
        state.readers.entry(key.clone()).or_default().count += 1;
        Box::new(Handle {
            state: self.state.clone(),
            inherited: state.inherited.get(&key).cloned(),
            key,
            revision: 0,
        })
    }

    fn has_inherited(&self, key: &str) -> bool {
        self.state.lock().inherited.contains_key(key)
    }

    fn caught_up(&self) -> &CancellationToken {
        &self.caught_up
    }
}

impl SavedList for Handle {
    fn take_inherited(&mut self) -> Option<Vec<Vec<u8>>> {
        let objects = self.inherited.take()?.into_values();
        Some(objects.map(String::into_bytes).collect())
    }

    fn is_saving(&self) -> bool {
        self.state.lock().file.is_some()
    }

    fn record(&mut self, version: &str, event: Event<Vec<u8>>) {
        self.revision = self.revision.max(version.parse().unwrap_or_default());
        let mut state = self.state.lock();
        if let Some(readers) = state.readers.get_mut(&self.key) {
            // Another reader has saved this change, and later ones.
            if self.revision < readers.revision {
                return;
            }
            readers.revision = self.revision;
        }
        state.write(|file| file.append(&self.key, change_of(event)?, self.revision));
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        let Some(readers) = state.readers.get_mut(&self.key) else {
            return;
        };
        readers.count -= 1;
        if readers.count == 0 && !state.stop.is_cancelled() {
            state.readers.remove(&self.key);
            state.inherited.remove(&self.key);
            state.write(|file| file.append(&self.key, Change::Forget, 0));
        }
    }
}

fn change_of(event: Event<Vec<u8>>) -> io::Result<Change> {
    let named = |json: Vec<u8>| -> io::Result<(String, String)> {
        let metadata = json_text::field(&json, "metadata").unwrap_or_default();
        let field = |pointer| json_text::text(metadata, pointer);
        let name = format!("{}/{}", field("/namespace"), field("/name"));
        Ok((name, String::from_utf8(json).map_err(io::Error::other)?))
    };
    match event {
        Event::Restarted(all) => {
            let objects: io::Result<Objects> = all.into_iter().map(named).collect();
            objects.map(Change::Replace)
        }
        Event::Applied(json) => named(json).map(|(name, json)| Change::Put { name, json }),
        Event::Deleted(json) => named(json).map(|(name, _)| Change::Delete { name }),
    }
}
