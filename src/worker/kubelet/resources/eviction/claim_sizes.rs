//! Measures local claims while their disk fills, and names those that have filled it.
//!
//! A walk happens only after the free space has changed by a step, and walks take a hundredth of the time at most. The samples
//! are stored, so that the node still knows after a reboot which claim grew.

use super::growth::{GrownClaim, Growth, Sample};
use crate::host::usage::{filesystem, measure_all};
use crate::volumes::claim_directory::claim_of_directory;
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use coracle_object::local_volume::ADOPTED_PREFIX;
use coracle_volumes::deleted::DeletedClaims;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

const FILE: &str = "claim-sizes.json";
const SAMPLES_MAX: usize = 3;
/// The pause after a walk is this many times as long as the walk.
const PAUSE_FACTOR: u32 = 100;
/// The same while the disk is full.
const URGENT_PAUSE_FACTOR: u32 = 20;
/// For a node that has claims and no samples: the pods' start needs the card first.
const FIRST_WALK_DELAY: Duration = Duration::from_mins(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Bytes,
    Inodes,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Samples {
    bytes: Sample,
    inodes: Sample,
}

impl Samples {
    fn of(&self, unit: Unit) -> &Sample {
        match unit {
            Unit::Bytes => &self.bytes,
            Unit::Inodes => &self.inodes,
        }
    }
}

struct Walk {
    samples: Samples,
    ended: Instant,
    took: Duration,
}

#[derive(Clone)]
struct Storage {
    folder: PathBuf,
    deleted: Arc<DeletedClaims>,
}

impl Storage {
    /// Without claims. Deleted ones count as free.
    fn disk(&self) -> Option<Samples> {
        let spare = self.deleted.space_on(&self.folder);
        let disk = filesystem(&self.folder)?.with_freed(spare.bytes, spare.inodes);
        let sample = |capacity, free| Sample {
            capacity,
            free,
            ..Sample::default()
        };
        Some(Samples {
            bytes: sample(disk.capacity_bytes, disk.available_bytes),
            inodes: sample(disk.inodes, disk.inodes_free),
        })
    }

    /// Blocks.
    fn walk(&self) -> io::Result<Walk> {
        let began = Instant::now();
        let mut samples = self.disk().ok_or(io::ErrorKind::NotFound)?;
        let entries = coracle_host::if_found(self.folder.read_dir())?;
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if claim_of_directory(&entry.path()).is_some() && !self.deleted.has(&name) {
                // The files beyond a limit may be those that grow.
                let size = measure_all(&entry.path());
                samples.bytes.claims.insert(name.clone(), size.bytes);
                samples.inodes.claims.insert(name, size.inodes);
            }
        }
        Ok(Walk {
            samples,
            ended: Instant::now(),
            took: began.elapsed(),
        })
    }

    fn start_walk(&self) -> JoinHandle<io::Result<Walk>> {
        let storage = self.clone();
        coracle_containment::spawn_blocking(move || storage.walk())
    }
}

pub struct ClaimSizes {
    storage: Storage,
    file: PathBuf,
    /// From before the shortage, oldest first.
    earlier: Vec<Samples>,
    is_stored: bool,
    walking: Option<JoinHandle<io::Result<Walk>>>,
    next_walk: Instant,
    /// The last walk during the shortage.
    latest: Option<Walk>,
    /// The subjects of the reported problems.
    named: Vec<String>,
}

impl ClaimSizes {
    pub fn new(folder: PathBuf, deleted: Arc<DeletedClaims>) -> ClaimSizes {
        let file = folder.with_file_name(FILE);
        // Without samples, upstream's ranking decides.
        let stored = std::fs::read(&file).ok();
        let earlier = stored.and_then(|text| serde_json::from_slice(&text).ok());
        let is_boot = earlier.is_none() && folder.exists();
        ClaimSizes {
            storage: Storage { folder, deleted },
            file,
            earlier: earlier.unwrap_or_default(),
            is_stored: true,
            walking: None,
            next_walk: Instant::now() + FIRST_WALK_DELAY * u32::from(is_boot),
            latest: None,
            named: Vec::new(),
        }
    }

    pub fn folder(&self) -> &Path {
        &self.storage.folder
    }

    /// Call it while no disk threshold is crossed. It waits for no walk, because memory may run out meanwhile.
    pub async fn follow(&mut self) {
        self.latest = None;
        self.collect().await;
        if self.walking.is_some() || Instant::now() < self.next_walk {
            return;
        }

        let Some(disk) = self.storage.disk() else {
            return;
        };
        let is_due = self.earlier.last().is_none_or(|last| {
            last.bytes.is_outdated(disk.bytes.free) || last.inodes.is_outdated(disk.inodes.free)
        });
        if is_due {
            self.walking = Some(self.storage.start_walk());
        }
    }

    async fn collect(&mut self) {
        let Some(walking) = self.walking.take_if(|walking| walking.is_finished()) else {
            return;
        };
        let Some(walk) = finish(walking).await else {
            return;
        };

        self.next_walk = walk.ended + walk.took * PAUSE_FACTOR;
        let has_claims = !walk.samples.bytes.claims.is_empty();
        self.earlier.push(walk.samples);
        self.earlier
            .drain(..self.earlier.len().saturating_sub(SAMPLES_MAX));
        self.is_stored = false;
        if has_claims {
            self.store().await;
        }
    }

    /// On a full disk this fails, and a later call tries again.
    async fn store(&mut self) {
        if self.is_stored {
            return;
        }
        let (file, text) = (
            self.file.clone(),
            serde_json::json!(self.earlier).to_string(),
        );
        let writing = coracle_containment::spawn_blocking(move || {
            coracle_host::replace(&file, text.as_bytes())
        });
        self.is_stored = matches!(writing.await, Ok(Ok(())));
    }

    /// Finds and reports the claims that have caused the present shortage.
    pub async fn growth(&mut self, unit: Unit) -> Option<Growth> {
        self.collect().await;
        if self.earlier.is_empty() {
            return None;
        }
        let is_recent = |walk: &Walk| walk.ended.elapsed() < walk.took * URGENT_PAUSE_FACTOR;
        let disk = self.storage.disk()?;
        // A claim that grew fills the disk further, or has gone.
        let is_current = |walk: &Walk| !walk.samples.of(unit).is_outdated(disk.of(unit).free);
        if !self
            .latest
            .as_ref()
            .is_some_and(|walk| is_recent(walk) || is_current(walk))
        {
            self.latest = finish(self.storage.start_walk()).await;
        }

        let mut now = self.latest.as_ref()?.samples.of(unit).clone();
        now.free = disk.of(unit).free;
        let mut earlier: Vec<Sample> = self
            .earlier
            .iter()
            .map(|all| all.of(unit).clone())
            .collect();
        // An adopted claim was there before, under another name.
        for (name, size) in now
            .claims
            .iter()
            .filter(|(name, _)| name.starts_with(ADOPTED_PREFIX))
        {
            for sample in &mut earlier {
                sample.claims.entry(name.clone()).or_insert(*size);
            }
        }

        let growth = Growth::find(&earlier, &now);
        if growth.is_some() {
            self.store().await;
        }
        self.report(growth.as_ref().map_or(&[], |growth| &growth.claims), unit);
        growth
    }

    /// The claim as `NAMESPACE/NAME`, and what has happened to it.
    pub fn describe(&self, claim: &GrownClaim, unit: Unit) -> (String, String) {
        let name = claim_of_directory(&self.folder().join(&claim.directory)).unwrap_or_default();
        let amount = |value: u64| match unit {
            Unit::Bytes => format!("{} MiB", value.div_ceil(1 << 20)),
            Unit::Inodes => format!("{value} files"),
        };
        let words = format!(
            "claim {name} has grown by {} to {}",
            amount(claim.growth),
            amount(claim.size)
        );
        (name, words)
    }

    fn report(&mut self, claims: &[GrownClaim], unit: Unit) {
        let mut named = Vec::new();
        for claim in claims {
            let (subject, words) = self.describe(claim, unit);
            let (namespace, name) = subject.split_once('/').unwrap_or_default();
            let problem = HostProblem {
                predicate: format!("has a full disk because {words}"),
                remedy: format!(
                    "delete files in {} on that node, or all of the claim with `coracle delete pvc {name} -n {namespace}`",
                    self.folder().join(&claim.directory).display()
                ),
                is_urgent: true,
            };
            host_problems::set_for(HostCode::DiskFillingUp, &subject, Some(problem));
            named.push(subject);
        }

        self.named.retain(|subject| !named.contains(subject));
        self.clear_problems();
        self.named = named;
    }

    pub fn clear_problems(&mut self) {
        for subject in std::mem::take(&mut self.named) {
            host_problems::set_for(HostCode::DiskFillingUp, &subject, None);
        }
    }
}

async fn finish(walking: JoinHandle<io::Result<Walk>>) -> Option<Walk> {
    let walked = walking.await.unwrap_or_else(|error| Err(error.into()));
    walked
        .inspect_err(|error| tracing::warn!(%error, "local claims not measured"))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_of_a_claim_count() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("storage");
        let claim = folder.join("pvc-1_default_data");
        std::fs::create_dir_all(&claim).unwrap();
        for number in 0..1100 {
            std::fs::write(claim.join(number.to_string()), "").unwrap();
        }
        assert!(crate::host::usage::measure(&claim).inodes < 1100);

        let deleted = Arc::new(DeletedClaims::open(&[], Arc::new(|_| 0)));
        let walk = Storage { folder, deleted }.walk().unwrap();
        assert_eq!(walk.samples.inodes.claims["pvc-1_default_data"], 1101);
    }
}
