//! The file of the saved lists: a header, and then a log of changes.
//!
//! A change counts once the header includes it. So a write that a kill has torn is left out, and every other difference,
//! also a truncation between two changes, fails the checksum.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Change it with the format, or with the meaning of a key. The next upgrade then waits for the store.
const MAGIC: u64 = u64::from_le_bytes(*b"CRCLLST1");
const HEADER_BYTES: u64 = 48;
/// About 1,000 Services with 10,000 endpoints. The run directory is memory, and pods need it too.
const LISTS_BYTES_MAX: u64 = 4 << 20;
/// The log may outgrow its lists by half of their size, and by this.
const SLACK_BYTES: u64 = 16 << 10;

/// JSON by `NAMESPACE/NAME`.
pub type Objects = BTreeMap<String, String>;
pub type Lists = BTreeMap<String, Objects>;

/// Of one list.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Change {
    Replace(Objects),
    Put { name: String, json: String },
    Delete { name: String },
    Forget,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Header {
    /// Tells whether the next process may use the lists.
    pub owner: u64,
    /// The host's uptime from which no process may resume with the lists.
    pub expires_ms: u64,
    /// No list is newer than this revision of the store.
    pub revision: u64,
}

pub struct ListFile {
    file: File,
    header: Header,
    /// Of the log.
    length: u64,
    checksum: crc32fast::Hasher,
    /// A log that would be longer is rewritten.
    length_max: u64,
}

impl ListFile {
    pub fn read(path: &Path) -> io::Result<(Header, Lists)> {
        read(&File::open(path)?)
    }

    /// Replaces the file at `path`.
    pub fn create(path: &Path, header: Header, lists: Lists) -> io::Result<ListFile> {
        coracle_host::remove_if_present(path)?;
        coracle_host::create_private(path)?;
        let mut file = ListFile {
            file: File::options().read(true).write(true).open(path)?,
            header,
            length: 0,
            checksum: crc32fast::Hasher::new(),
            length_max: 0,
        };
        file.rewrite(lists)?;
        Ok(file)
    }

    /// After an error the file may be outdated: call [`ListFile::invalidate`].
    pub fn append(&mut self, key: &str, change: Change, revision: u64) -> io::Result<()> {
        self.header.revision = self.header.revision.max(revision);
        let bytes = encode(key, &change)?;
        if self.length + bytes.len() as u64 <= self.length_max {
            return self.write(&bytes);
        }

        let (_, mut lists) = read(&self.file)?;
        apply(&mut lists, key.to_owned(), change);
        self.rewrite(lists)
    }

    pub fn update_header(&mut self, update: impl FnOnce(&mut Header)) -> io::Result<()> {
        update(&mut self.header);
        self.write(&[])
    }

    /// Needs no free space.
    pub fn invalidate(self) -> io::Result<()> {
        self.file.set_len(0)
    }

    /// In place, which needs no room for a copy. A kill meanwhile leaves no header.
    pub fn rewrite(&mut self, lists: Lists) -> io::Result<()> {
        let mut bytes = Vec::new();
        for (key, objects) in lists {
            bytes.extend(encode(&key, &Change::Replace(objects))?);
        }
        let length = bytes.len() as u64;
        if length > LISTS_BYTES_MAX {
            let message = format!("they take more than {} MiB", LISTS_BYTES_MAX >> 20);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }

        self.file.set_len(0)?;
        self.length = 0;
        self.checksum.reset();
        self.length_max = longest_log(length);
        self.write(&bytes)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, HEADER_BYTES + self.length)?;
        self.length += bytes.len() as u64;
        self.checksum.update(bytes);

        let header = encode_header(self.header, self.length, self.checksum.clone());
        self.file.write_all_at(&header, 0)
    }
}

fn longest_log(lists_bytes: u64) -> u64 {
    lists_bytes + lists_bytes / 2 + SLACK_BYTES
}

fn encode(key: &str, change: &Change) -> io::Result<Vec<u8>> {
    postcard::to_vec(&(key, change)).map_err(|error| io::Error::other(error.to_string()))
}

/// `checksum` has seen the log. The last field extends it to the header.
fn encode_header(header: Header, length: u64, mut checksum: crc32fast::Hasher) -> Vec<u8> {
    let fields = [
        MAGIC,
        header.owner,
        header.expires_ms,
        header.revision,
        length,
    ];
    let mut bytes = fields.map(u64::to_le_bytes).concat();
    checksum.update(&bytes);
    bytes.extend(u64::from(checksum.finalize()).to_le_bytes());
    bytes
}

fn read(file: &File) -> io::Result<(Header, Lists)> {
    let invalid = || io::Error::other("it is damaged, or has another format");
    let mut stored = [[0; 8]; 6];
    file.read_exact_at(stored.as_flattened_mut(), 0)?;
    let [magic, owner, expires_ms, revision, length, _] = stored.map(u64::from_le_bytes);
    if magic != MAGIC || length > longest_log(LISTS_BYTES_MAX) {
        return Err(invalid());
    }

    let mut log = vec![0; length as usize];
    file.read_exact_at(&mut log, HEADER_BYTES)?;
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&log);
    let header = Header {
        owner,
        expires_ms,
        revision,
    };
    if encode_header(header, length, checksum) != stored.as_flattened() {
        return Err(invalid());
    }

    let mut lists = Lists::new();
    let mut rest = log.as_slice();
    while !rest.is_empty() {
        let ((key, change), next) = postcard::take_from_bytes(rest).map_err(|_| invalid())?;
        apply(&mut lists, key, change);
        rest = next;
    }
    Ok((header, lists))
}

/// Only a whole list creates one, so that a part of it never passes for all.
pub fn apply(lists: &mut Lists, key: String, change: Change) {
    match (change, lists.get_mut(&key)) {
        (Change::Replace(objects), _) => drop(lists.insert(key, objects)),
        (Change::Put { name, json }, Some(objects)) => drop(objects.insert(name, json)),
        (Change::Delete { name }, Some(objects)) => drop(objects.remove(&name)),
        (Change::Forget, _) => drop(lists.remove(&key)),
        (_, None) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use std::os::unix::fs::MetadataExt;

    fn change() -> impl Strategy<Value = Change> {
        let json = || (0..6000_usize).prop_map(|length| "x".repeat(length));
        prop_oneof![
            prop::collection::btree_map("[ab]", json(), 0..3).prop_map(Change::Replace),
            ("[ab]", json()).prop_map(|(name, json)| Change::Put { name, json }),
            "[ab]".prop_map(|name| Change::Delete { name }),
            Just(Change::Forget),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(64) })]

        #[test]
        fn a_file_gives_its_last_state_or_an_error(
            changes in prop::collection::vec(("[xy]", change()), 1..40),
            position: prop::sample::Index,
            flipped_bits in 1..=u8::MAX,
        ) {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("lists");
            let mut file = ListFile::create(&path, Header::default(), Lists::new()).unwrap();
            let mut expected = Lists::new();
            let mut earlier_length = 0;
            for (revision, (key, change)) in (1..).zip(changes) {
                earlier_length = path.metadata().unwrap().len() as usize;
                file.append(&key, change.clone(), revision).unwrap();
                apply(&mut expected, key, change);
                let (header, lists) = ListFile::read(&path).unwrap();
                prop_assert_eq!((header.revision, &lists), (revision, &expected));
            }
            prop_assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);

            let whole = std::fs::read(&path).unwrap();
            prop_assert!(whole.len() as u64 <= HEADER_BYTES + longest_log(25_000));
            let read_as = |bytes: &[u8]| {
                std::fs::write(&path, bytes).unwrap();
                ListFile::read(&path).ok().map(|(_, lists)| lists)
            };
            let position = position.index(whole.len());
            for damaged_at in [position, position % HEADER_BYTES as usize] {
                let mut damaged = whole.clone();
                damaged[damaged_at] ^= flipped_bits;
                prop_assert_eq!(read_as(&damaged), None);
            }
            prop_assert_eq!(read_as(&whole[..position]), None);
            prop_assert_eq!(read_as(&whole[..earlier_length.min(whole.len() - 1)]), None);
            prop_assert_eq!(read_as(&[&whole[..], b"a torn change"].concat()), Some(expected));
        }
    }

    #[test]
    fn the_format_of_this_release_stays_readable() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("lists");
        let log = b"\x01k\x00\x01\x01a\x011\x01k\x01\x01b\x012\x01k\x02\x01a\x01j\x03";
        let fields = [1, 2, 3, log.len() as u64].map(u64::to_le_bytes).concat();
        let header = [&b"CRCLLST1"[..], &fields].concat();
        let checksum = u64::from(crc32fast::hash(&[&log[..], &header].concat()));
        std::fs::write(&path, [&header[..], &checksum.to_le_bytes(), log].concat()).unwrap();

        let (header, lists) = ListFile::read(&path).unwrap();
        assert_eq!(
            (header.owner, header.expires_ms, header.revision),
            (1, 2, 3)
        );
        assert_eq!(format!("{lists:?}"), r#"{"k": {"b": "2"}}"#);
    }
}
