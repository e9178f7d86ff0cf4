//! Keeps the process of a copy running, exchanges records with it, and removes a copy that is no longer wanted.

use super::copy::{CommitError, LocalCopy, send};
use super::{ORPHANED, Volumes};
use crate::process::frames::{self, Command, Greeting, Status};
use crate::process::{FAILURE, SOCKET, VERB, files};
use crate::protocol::State;
use coracle_containment::host_problems::HostProblem;
use coracle_host::back_off::exponential;
use coracle_object::replication::{CopyState, RESTORED_FOR, Record};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

pub const RETRY: Duration = Duration::from_millis(250);
/// Pauses after a copy has failed; they double.
const FAILURE_PAUSE_MIN: Duration = Duration::from_secs(5);
const FAILURE_PAUSE_MAX: Duration = Duration::from_mins(10);
/// A process that is killed this often without a long run counts as failed.
const DEATHS_MAX: u32 = 5;
/// Of a failure in the record.
const REASON_CHARS_MAX: usize = 200;
const FAILED: &str = "VolumeCopyFailed";
const REFUSED: &str = "VolumeRecordRefused";
const WAITS: &str = "VolumeWaits";

impl Volumes {
    pub(super) async fn supervise(self: Arc<Self>, copy: Arc<LocalCopy>) {
        tokio::select! {
            () = self.keep_running(&copy) => {}
            () = self.follow_mount(&copy) => {}
            () = self.follow_health(&copy) => {}
            () = super::growth::keep_reserving(&copy) => {}
        }
        for code in [FAILED, WAITS, ORPHANED] {
            self.set_problem(code, &copy.name, None);
        }
    }

    async fn keep_running(self: &Arc<Self>, copy: &Arc<LocalCopy>) {
        let (mut failures, mut deaths) = (0, 0);
        loop {
            let began = Instant::now();
            let result = match self.open(copy).await {
                Ok(Some(socket)) => self.serve(copy, socket).await,
                Ok(None) => return,
                Err(error) => Err(error.to_string()),
            };
            if began.elapsed() > FAILURE_PAUSE_MAX {
                (failures, deaths) = (0, 0);
            }
            deaths += 1;
            let Some(reason) = result.err().or_else(|| {
                (deaths > DEATHS_MAX).then(|| "its process ends again and again".to_owned())
            }) else {
                sleep(RETRY).await;
                continue;
            };
            let (mut stored, node) = (copy.stored.subscribe(), &self.config.node);
            let is_unwanted = stored.wait_for(|stored| {
                stored
                    .as_ref()
                    .is_some_and(|stored| !stored.record.is_held_by(node))
            });
            let waiting = async {
                tokio::join!(
                    self.report_failure(copy, &reason),
                    async { is_unwanted.await.map(drop) },
                    sleep(RETRY)
                )
            };
            let _ = timeout(
                exponential(FAILURE_PAUSE_MIN, failures, FAILURE_PAUSE_MAX),
                waiting,
            )
            .await;
            (failures, deaths) = (failures + 1, 0);
        }
    }

    /// Connects to the copy's process, which it starts if needed. `None`: the copy was not wanted, and is gone.
    async fn open(self: &Arc<Self>, copy: &Arc<LocalCopy>) -> io::Result<Option<UnixStream>> {
        loop {
            if let Ok(socket) = copy.connect(&Greeting::Control).await {
                return Ok(Some(socket));
            }
            let directory = copy.directory.clone();
            let state =
                match coracle_containment::spawn_blocking(move || files::read_state(&directory))
                    .await?
                {
                    Err(error)
                        if error.kind() == io::ErrorKind::NotFound
                            || coracle_host::mirror::is_damage(&error)
                            || error.kind() == io::ErrorKind::InvalidData =>
                    {
                        None
                    }
                    state => Some(state?),
                };
            let _ = copy
                .stored
                .subscribe()
                .wait_for(|stored| stored.is_some() || state.is_some())
                .await;
            let stored = copy
                .stored
                .borrow()
                .as_ref()
                .map(|stored| stored.record.clone());
            let records = stored
                .into_iter()
                .chain(state.as_ref().map(|state| state.record.clone()));
            let record = records
                .max_by_key(|record| (record.epoch, record.version))
                .ok_or(io::ErrorKind::NotFound)?;
            if record.is_held_by(&self.config.node) {
                let new = State {
                    node: self.config.node.clone(),
                    record,
                    is_complete: false,
                    has_unreported_loss: false,
                };
                self.spawn(copy, state.is_none().then_some(new)).await?;
                return copy.connect(&Greeting::Control).await.map(Some);
            }
            if self.remove(copy).await? {
                return Ok(None);
            }
            sleep(RETRY).await;
        }
    }

    async fn spawn(&self, copy: &Arc<LocalCopy>, new_state: Option<State>) -> io::Result<()> {
        let shared = copy.clone();
        let listening = coracle_containment::spawn_blocking(move || {
            for directory in [&shared.directory, &shared.run_directory] {
                std::fs::DirBuilder::new()
                    .recursive(true)
                    .mode(0o700)
                    .create(directory)?;
            }
            if let Some(state) = new_state {
                files::write_state(&shared.directory, &state)?;
                shared
                    .directory
                    .ancestors()
                    .skip(1)
                    .take(2)
                    .try_for_each(|above| std::fs::File::open(above)?.sync_all())?;
            }
            for name in [SOCKET, FAILURE] {
                coracle_host::remove_if_present(shared.run_directory.join(name))?;
            }
            std::os::unix::net::UnixListener::bind(shared.run_directory.join(SOCKET))
        });
        let listener = OwnedFd::from(listening.await??);
        self.store_threshold();
        let mut command = tokio::process::Command::new(&self.config.executable);
        command
            .arg(VERB)
            .args([&copy.directory, &copy.run_directory])
            .env_clear();
        command
            .stdin(listener)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map(drop)
    }

    /// Returns whether the copy is gone, also from the record.
    async fn remove(self: &Arc<Self>, copy: &Arc<LocalCopy>) -> io::Result<bool> {
        // `follow_mount` first ends the pods that still use it.
        if !copy.mounts()?.is_empty() {
            return Ok(false);
        }
        let shared = copy.clone();
        let removing = coracle_containment::spawn_blocking(move || {
            [&shared.directory, &shared.run_directory]
                .into_iter()
                .try_for_each(|directory| match coracle_host::remove_dir_all(directory) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    result => result,
                })
        });
        removing.await??;
        let node = &self.config.node;
        let leave = |record: &Record| {
            (record.is_deleted && record.copies.contains_key(node))
                .then(|| record.changed(|next| drop(next.copies.remove(node))))
        };
        if let Err(error) = self.change(copy, leave).await {
            tracing::debug!(volume = copy.name, "{error}");
        }
        let mut copies = self.copies.lock();
        let is_listed = copy
            .stored
            .borrow()
            .as_ref()
            .is_some_and(|stored| stored.record.copies.contains_key(node));
        Ok(!is_listed && copies.remove(&copy.name).is_some())
    }

    /// Runs until the process ends. An error is the reason that it has left.
    async fn serve(
        self: &Arc<Self>,
        copy: &LocalCopy,
        mut socket: UnixStream,
    ) -> Result<(), String> {
        let ((mut input, mut output), (sender, mut commands)) = (socket.split(), mpsc::channel(4));
        *copy.commands.lock() = Some(sender);
        let reading = async {
            let mut repaired = None;
            while let Ok(status) = receive(&mut input).await {
                if repaired
                    .replace(status.repaired)
                    .is_some_and(|before| before < status.repaired)
                {
                    coracle_containment::storage::report_repair(format!(
                        "a damaged region of the volume {} was replaced with that of another copy",
                        copy.name
                    ));
                }
                self.set_problem(FAILED, &copy.name, None);
                copy.status.send_replace(Some(status));
            }
        };
        let writing = async {
            let mut stored = copy.stored.subscribe();
            stored.mark_changed();
            loop {
                let command = tokio::select! {
                    command = commands.recv() => command,
                    _ = stored.changed() => stored.borrow_and_update().as_ref().map(|stored| Command::SetRecord(stored.record.clone())),
                };
                if let Some(command) = command {
                    // The reader notices the end.
                    let _ = send(&mut output, &command).await;
                }
            }
        };
        tokio::select! {
            () = reading => {}
            () = writing => {}
            () = self.store_proposals(copy) => {}
            () = self.keep_links(copy) => {}
        }
        self.set_problem(REFUSED, &copy.name, None);
        copy.status.send_replace(None);
        std::fs::read_to_string(copy.run_directory.join(FAILURE)).map_or(Ok(()), Err)
    }

    async fn store_proposals(self: &Arc<Self>, copy: &LocalCopy) {
        let (mut statuses, mut stored) = (copy.status.subscribe(), copy.stored.subscribe());
        loop {
            let known = stored
                .borrow_and_update()
                .as_ref()
                .map(|stored| stored.record.clone());
            let status = statuses.borrow_and_update().clone();
            let result = match (&status, known) {
                // A snapshot was restored, or a person has decided without a quorum. If the watch is only late, this conflicts.
                (Some(status), Some(known)) if status.record.is_newer_than(&known) => {
                    self.commit(copy, &known, &status.record).await
                }
                (
                    Some(Status {
                        record,
                        proposal: Some(proposal),
                        ..
                    }),
                    known,
                ) if known
                    .as_ref()
                    .is_none_or(|known| !known.is_newer_than(record)) =>
                {
                    self.commit(copy, record, proposal).await
                }
                _ => Ok(()),
            };
            if let Err(CommitError::Refused(why)) = &result {
                let problem = HostProblem {
                    predicate: format!(
                        "cannot store its record of the volume {}: {why}",
                        copy.name
                    ),
                    remedy: format!(
                        "if you have recovered the cluster or the volume, run `coracle annotate --overwrite pv {} {RESTORED_FOR}={}`",
                        copy.name, self.config.node
                    ),
                    is_urgent: true,
                };
                self.set_problem(REFUSED, &copy.name, Some(problem));
                sleep(FAILURE_PAUSE_MIN).await;
                continue;
            }
            self.set_problem(REFUSED, &copy.name, None);

            let waits_for = status
                .map(|status| status.waits_for.join(" and "))
                .filter(|nodes| !nodes.is_empty());
            let problem = waits_for.filter(|_| matches!(result, Err(CommitError::Unavailable(_)))).map(|nodes| HostProblem {
                predicate: format!("holds back writes to the volume {}: it reaches neither the copy on {nodes} nor a quorum", copy.name),
                remedy: format!("bring those nodes back; only if they are off for good, run `sudo coracle volume recover {}` on this node", copy.name),
                is_urgent: true,
            });
            if problem.is_some() || !matches!(result, Err(CommitError::Conflict)) {
                self.set_problem(WAITS, &copy.name, problem);
            }
            if result.is_err() {
                sleep(RETRY).await;
                continue;
            }
            tokio::select! {
                _ = statuses.changed() => {}
                _ = stored.changed() => {}
            }
        }
    }

    /// The last current copy stays current: a disk that fails now may work again.
    async fn report_failure(self: &Arc<Self>, copy: &LocalCopy, reason: &str) {
        let (node, reason) = (
            &self.config.node,
            reason.chars().take(REASON_CHARS_MAX).collect::<String>(),
        );
        let problem = HostProblem {
            predicate: format!("cannot use its copy of the volume {}: {reason}", copy.name),
            remedy: "free space on its disk, or replace the disk; the node tries again by itself"
                .to_owned(),
            is_urgent: copy
                .stored
                .borrow()
                .as_ref()
                .is_none_or(|stored| stored.record.depends_on(node)),
        };
        self.set_problem(FAILED, &copy.name, Some(problem));
        let fail = |record: &Record| {
            let is_new = record.is_held_by(node)
                && record.failure(node).is_none()
                && !(record.is_current(node) && record.depends_on(node));
            is_new.then(|| {
                record.changed(|next| next.set_state(node, CopyState::Failed(reason.clone())))
            })
        };
        while self.change(copy, fail).await.is_err() {
            sleep(RETRY).await;
        }
    }
}

async fn receive(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Status> {
    let mut lengths = [0; 8];
    socket.read_exact(&mut lengths).await?;
    let mut header = vec![0; frames::parse_lengths(lengths, 0)?.0];
    socket.read_exact(&mut header).await?;
    Ok(serde_json::from_slice(&header)?)
}
