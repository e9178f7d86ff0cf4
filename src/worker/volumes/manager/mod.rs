//! The node's part: one task for each copy on this node, and what the kubelet asks of them.

mod copy;
mod deletion;
mod growth;
mod health;
mod inventory;
mod kept;
mod links;
mod mounting;
mod processes;
mod release;
mod scrub_duty;
mod supervisor;
mod watchdog;

pub use growth::GrowthError;
pub use inventory::{StoredCopy, stored_copies};

use crate::deleted::{self, DeletedClaims, Threshold};
use crate::process::frames::{self, Greeting, Status};
use crate::process::{SOCKET, space};
use copy::{LocalCopy, Stored};
use coracle_client::Client;
use coracle_client::informer::Event;
use coracle_mesh::{Mesh, PeerId, Service};
use k8s_openapi::api::core::v1::PersistentVolume;
use kept::Reason;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// In the data directory and in the run directory, with a directory for each volume.
const DIRECTORY: &str = "volumes";

pub type FindPeer = Box<dyn Fn(&str) -> Option<PeerId> + Send + Sync>;

pub struct Config {
    pub node: String,
    pub data_dir: PathBuf,
    pub run_dir: PathBuf,
    pub executable: PathBuf,
    pub client: Client,
    pub mesh: Mesh,
    /// Finds another node by its name.
    pub find_peer: FindPeer,
    pub eviction_threshold: Threshold,
    pub stop: CancellationToken,
}

pub struct Volumes {
    config: Config,
    pub deleted: Arc<DeletedClaims>,
    /// By the name of the PersistentVolume.
    copies: Mutex<BTreeMap<String, Arc<LocalCopy>>>,
}

impl Volumes {
    /// Takes up the copies on the disk, which needs no server. Their processes stay when `stop` ends the tasks.
    pub fn start(config: Config) -> io::Result<Arc<Volumes>> {
        let names = names(&config.data_dir)?;
        let folders = ["storage", DIRECTORY].map(|name| config.data_dir.join(name));
        let deleted = Arc::new(DeletedClaims::open(
            &folders,
            config.eviction_threshold.clone(),
        ));
        let watching = config
            .stop
            .clone()
            .run_until_cancelled_owned(deleted.clone().watch());
        tokio::spawn(coracle_containment::task(
            "deleted claims",
            Box::pin(watching),
        ));

        let volumes = Arc::new(Volumes {
            config,
            deleted,
            copies: Mutex::default(),
        });
        volumes.config.mesh.serve(
            Service::Volume,
            Arc::new(links::Incoming(Arc::downgrade(&volumes))),
        );
        if !names.is_empty() {
            volumes.store_threshold();
        }
        for name in names {
            volumes.add(&name, None);
        }
        Ok(volumes)
    }

    /// Follows the kubelet's watch of PersistentVolumes.
    pub fn observe(self: &Arc<Self>, event: &Event<PersistentVolume>) {
        let mut gone: Vec<Arc<LocalCopy>> = Vec::new();
        match event {
            Event::Restarted(all) => {
                for volume in all {
                    self.observe_volume(volume);
                }
                let is_known = |name: &String| {
                    all.iter()
                        .any(|volume| volume.metadata.name.as_ref() == Some(name))
                };
                gone.extend(
                    self.copies
                        .lock()
                        .values()
                        .filter(|copy| !is_known(&copy.name))
                        .cloned(),
                );
            }
            Event::Applied(volume) => self.observe_volume(volume),
            Event::Deleted(volume) => gone.extend(
                volume
                    .metadata
                    .name
                    .as_ref()
                    .and_then(|name| self.copy(name)),
            ),
        }
        for copy in gone {
            if *copy.kept.lock() != Some(Reason::Diverged) {
                self.set_kept(&copy, Some(Reason::Unknown));
            }
        }
    }

    fn observe_volume(self: &Arc<Self>, volume: &PersistentVolume) {
        let (Some(name), Some(stored)) = (&volume.metadata.name, Stored::of(volume)) else {
            return;
        };
        let is_unknown = |copy: &Arc<LocalCopy>| *copy.kept.lock() == Some(Reason::Unknown);
        if let Some(copy) = self.copy(name).filter(is_unknown) {
            self.set_kept(&copy, None);
        }
        if stored.record.copies.contains_key(&self.config.node) || self.copy(name).is_some() {
            self.add(name, Some(stored));
        }
    }

    fn add(self: &Arc<Self>, name: &str, stored: Option<Stored>) {
        let mut copies = self.copies.lock();
        let copy = copies.entry(name.to_owned()).or_insert_with(|| {
            let copy = Arc::new(LocalCopy::new(name, &self.config));
            let supervising = copy
                .stop
                .clone()
                .run_until_cancelled_owned(self.clone().supervise(copy.clone()));
            tokio::spawn(coracle_containment::task(
                "replicated volume",
                Box::pin(supervising),
            ));
            copy
        });
        copy.stored.send_replace(stored);
    }

    /// A full disk must not keep the copies from starting. They then go by the last threshold.
    fn store_threshold(&self) {
        let directory = self.config.data_dir.join(DIRECTORY);
        if let Err(error) = space::set_threshold(&directory, &*self.config.eviction_threshold) {
            tracing::warn!("cannot store the eviction threshold for replicated volumes: {error}");
        }
    }

    fn copy(&self, name: &str) -> Option<Arc<LocalCopy>> {
        self.copies.lock().get(name).cloned()
    }
}

fn remove_directory(directory: &Path) -> io::Result<()> {
    match coracle_host::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// The volumes with a directory on this node.
fn names(data_dir: &Path) -> io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(data_dir.join(DIRECTORY)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir()
            && entry.file_name() != "lost+found"
            && !deleted::is_set_aside(&entry.path())
        {
            names.extend(entry.file_name().into_string().ok());
        }
    }
    Ok(names)
}

#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("no copy of the volume {0} runs on this node: {1}")]
    NoCopy(String, io::Error),
    #[error(
        "this node's copy is torn: it was being built or catching up, and mixes old and new data; --force takes it anyway"
    )]
    Torn,
    #[error(
        "the volume works: this copy is linked to another current one; --force goes on alone anyway"
    )]
    HasPartner,
}

/// Makes this node's copy the only current one, without a quorum. Its node stores that when it can.
pub fn recover_here(run_dir: &Path, name: &str, is_forced: bool) -> Result<(), RecoverError> {
    let ask = |greeting| ask_process(run_dir, name, greeting);
    let answer = match ask(&Greeting::Recover) {
        Ok(status) if is_forced && (status.is_torn || status.has_partner) => ask(&Greeting::Force),
        answer => answer,
    };
    match answer.map_err(|error| RecoverError::NoCopy(name.to_owned(), error))? {
        Status { is_torn: true, .. } => Err(RecoverError::Torn),
        Status {
            has_partner: true, ..
        } => Err(RecoverError::HasPartner),
        _ => Ok(()),
    }
}

fn ask_process(run_dir: &Path, name: &str, greeting: &Greeting) -> io::Result<Status> {
    let path = run_dir.join(DIRECTORY).join(name).join(SOCKET);
    let mut socket = std::os::unix::net::UnixStream::connect(path)?;
    socket.set_read_timeout(Some(Duration::from_secs(30)))?;
    frames::write_json(&mut socket, greeting)?;

    let mut buffer = vec![0; frames::HEADER_BYTES_MAX];
    Ok(serde_json::from_slice(
        frames::read(&mut socket, &mut buffer)?.0,
    )?)
}
