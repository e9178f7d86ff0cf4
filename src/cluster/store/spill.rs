//! The temporary file for the old rows of a pinned revision.
//!
//! It has no name, so a crash leaves nothing behind. Its rows are encrypted with a key that is only in memory, because
//! some are Secrets.

use super::disk::{Disk, DiskFile};
use super::encryption_keys::random;
use super::engine::EngineError;
use super::rows::Row;
use bytes::Bytes;
use coracle_cipher::{self as cipher, KEY_BYTES, NONCE_BYTES};
use std::path::PathBuf;
use std::sync::Arc;

/// The file's name between its creation and its removal.
const NAME: &str = "spill";

/// When and where pinned revisions move their old rows to the disk.
#[derive(Debug)]
pub struct SpillOptions {
    pub disk: Arc<dyn Disk>,
    pub dir: PathBuf,
    /// The size of the rows that each pin keeps in memory.
    pub memory_bytes_max: usize,
    /// With less free space the read fails, so that writes can go on.
    pub free_bytes_min: u64,
}

pub struct SpillFile {
    file: Box<dyn DiskFile>,
    key: [u8; KEY_BYTES],
}

impl std::fmt::Debug for SpillFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SpillFile").finish_non_exhaustive()
    }
}

#[derive(Debug, Clone)]
pub struct SpilledRow {
    file: Arc<SpillFile>,
    offset: u64,
    length: usize,
}

impl SpillOptions {
    pub(super) fn check_space(&self) -> Result<(), EngineError> {
        if self.disk.free_bytes(&self.dir)? < self.free_bytes_min {
            let (dir, error) = (self.dir.display(), EngineError::disk_full());
            return Err(EngineError(format!("{dir}: {error}")));
        }
        Ok(())
    }
}

impl SpillFile {
    pub fn create(options: &SpillOptions) -> Result<SpillFile, EngineError> {
        let path = options.dir.join(NAME);
        let file = options.disk.create(&path)?;
        options.disk.remove(&path)?;
        Ok(SpillFile {
            file,
            key: random()?,
        })
    }

    /// Must not be called again after an error, which could repeat a nonce.
    pub fn append(
        self: &Arc<Self>,
        rows: &[(String, Row)],
    ) -> Result<Vec<SpilledRow>, EngineError> {
        let mut offset = self.file.len()?;
        let mut spilled = Vec::with_capacity(rows.len());
        for (key, row) in rows {
            let (nonce, mut sealed) = (nonce(offset), Vec::new());
            cipher::seal(
                &self.key,
                &nonce,
                key.as_bytes(),
                &row.encode(),
                &mut sealed,
            )
            .ok_or_else(|| EngineError(format!("{key}: cannot encrypt its old value")))?;
            self.file.write_all_at(&sealed, offset)?;
            spilled.push(SpilledRow {
                file: Arc::clone(self),
                offset,
                length: sealed.len(),
            });
            offset += sealed.len() as u64;
        }

        // Unwritten pages would pile up, and then stall a flush of the log.
        self.file.sync_data()?;
        Ok(spilled)
    }
}

impl SpilledRow {
    pub fn read(&self, key: &str) -> Result<Row, EngineError> {
        let mut sealed = vec![0; self.length];
        self.file.file.read_exact_at(&mut sealed, self.offset)?;
        let row = cipher::open(&self.file.key, &nonce(self.offset), key.as_bytes(), &sealed)
            .ok_or_else(|| EngineError(format!("{key}: its old value is damaged on the disk")))?;
        Row::decode(Bytes::from(row))
    }
}

/// Each file has its own key, and each offset is written once.
fn nonce(offset: u64) -> [u8; NONCE_BYTES] {
    let mut nonce = [0; NONCE_BYTES];
    for (to, byte) in nonce.iter_mut().zip(offset.to_le_bytes()) {
        *to = byte;
    }
    nonce
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Revision, StdDisk};

    #[test]
    fn a_spilled_row_is_encrypted_and_its_damage_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let options = SpillOptions {
            disk: Arc::new(StdDisk),
            dir: dir.path().to_owned(),
            memory_bytes_max: 0,
            free_bytes_min: 0,
        };
        let row = Row {
            revision: Revision(2),
            created: Revision(1),
            json: Bytes::from_static(b"password"),
        };
        let file = Arc::new(SpillFile::create(&options).unwrap());
        let rows = [("secrets/a".to_owned(), row.clone())];
        let spilled = file.append(&rows).unwrap().remove(0);

        let mut bytes = vec![0; spilled.length];
        file.file.read_exact_at(&mut bytes, 0).unwrap();
        assert!(!bytes.windows(8).any(|part| part == b"password"));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        assert_eq!(spilled.read("secrets/a").unwrap(), row);

        file.file.write_all_at(&[!bytes[0]], 0).unwrap();
        spilled.read("secrets/a").unwrap_err();
    }
}
