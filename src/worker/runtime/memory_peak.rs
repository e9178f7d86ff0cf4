//! The kernel's high-water mark of a cgroup's memory, which also has the peaks between two readings.
//! <https://docs.kernel.org/admin-guide/cgroup-v2.html#memory-interface-files>

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The file stays open, because cgroup v2 resets the mark only for the descriptor that asks. v1 resets it for everybody.
#[derive(Debug)]
pub struct MemoryPeak {
    file: File,
    /// Linux 5.19 to 6.11 cannot reset the mark of v2, so only a higher one is new.
    unreset_bytes: u64,
}

impl MemoryPeak {
    pub(crate) fn open(path: &Path) -> io::Result<MemoryPeak> {
        let writable = File::options().read(true).write(true).open(path);
        Ok(MemoryPeak {
            file: writable.or_else(|_| File::open(path))?,
            unreset_bytes: 0,
        })
    }

    /// The most bytes since the last call, with the page cache. `None`: the kernel cannot tell. Fails once the cgroup is gone.
    pub fn take(&mut self) -> io::Result<Option<u64>> {
        let mut buffer = [0; 24];
        let length = self.file.read_at(&mut buffer, 0)?;
        let text = String::from_utf8_lossy(buffer.get(..length).unwrap_or_default());
        let bytes: u64 = text.trim().parse().map_err(io::Error::other)?;

        let is_new = bytes > self.unreset_bytes;
        if self.file.write_at(b"0\n", 0).is_err() {
            self.unreset_bytes = bytes;
        }
        Ok(is_new.then_some(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_that_cannot_be_reset_counts_only_when_it_rises() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut peak = MemoryPeak {
            file: File::open(file.path()).unwrap(),
            unreset_bytes: 0,
        };

        let taken = ["4096\n", "4096\n", "8192\n"].map(|mark| {
            std::fs::write(file.path(), mark).unwrap();
            peak.take().unwrap()
        });
        assert_eq!(taken, [Some(4096), None, Some(8192)]);
    }
}
