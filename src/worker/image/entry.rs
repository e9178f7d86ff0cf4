//! Decides what to create for one tar entry of a layer, and refuses invalid entries. It writes nothing, so that fuzzers
//! can run it on any bytes.
//!
//! Whiteouts `.wh.NAME` and `.wh..wh..opq` are those of the image-spec ("Whiteouts"); for device nodes see
//! [`check_device`].

use super::sparse::{self, SparseFile};
use super::tree::{LayerPath, PATH_BYTES_MAX};
use coracle_host::tar_entries::{HeaderLimit, LimitedReader};
use std::ffi::{OsStr, OsString};
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use tar::{Entry, EntryType};

/// Maximum number of entries of one layer; the largest public images have a few hundred thousand.
const ENTRIES_MAX: u64 = 1_000_000;

/// Maximum unpacked size of one layer. Few boards have a larger disk.
pub const LAYER_BYTES_MAX: u64 = 32 * 1024 * 1024 * 1024;

/// Why a layer could not be unpacked.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The stream is truncated, not a tar archive, or reading it failed.
    #[error("{0}")]
    Source(io::Error),
    /// An invalid entry.
    #[error("{path}: {why}")]
    Entry { path: PathBuf, why: String },
    /// The local file system failed.
    #[error("{path}: {source}")]
    Disk { path: PathBuf, source: io::Error },
}

/// The file to create for an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryAction {
    /// Nothing: the entry describes no file, or one that is not needed.
    Skip,
    /// The layer's root directory: metadata only.
    Root,
    /// Hides everything in its directory that comes from lower layers.
    Opaque,
    /// Hides one name of lower layers.
    Whiteout(OsString),
    Directory,
    File(Option<SparseFile>),
    Symlink(PathBuf),
    HardLink(LayerPath),
    Fifo,
    /// A character device: a standard one or overlayfs' whiteout (0/0).
    Node {
        major: u32,
        minor: u32,
    },
}

/// A checked entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedEntry {
    pub path: LayerPath,
    pub action: EntryAction,
    pub uid: u32,
    pub gid: u32,
    /// Permission bits, at most `0o7777`.
    pub mode: u32,
    /// Seconds since the epoch.
    pub time: i64,
}

/// Size of a layer, found by reading it without unpacking it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LayerSummary {
    pub entries: u64,
    pub bytes: u64,
}

/// Reads a layer's uncompressed tar to its end and checks every entry as unpacking does, but writes nothing.
pub fn check_layer(stream: impl Read, bytes_max: u64) -> Result<LayerSummary, UnpackError> {
    let mut summary = LayerSummary::default();
    for_each_entry(stream, |planned, data| {
        summary.entries += 1;
        if !matches!(planned.action, EntryAction::File(_)) {
            return Ok(());
        }
        let left = bytes_max.saturating_sub(summary.bytes);
        let count = io::copy(&mut data.take(left.saturating_add(1)), &mut io::sink())
            .map_err(UnpackError::Source)?;
        summary.bytes += count;
        if count > left {
            return Err(too_large(&planned.path, bytes_max));
        }
        Ok(())
    })?;
    Ok(summary)
}

pub(super) fn too_large(path: &LayerPath, bytes_max: u64) -> UnpackError {
    UnpackError::Entry {
        path: path.full_path(),
        why: format!("the layer becomes larger than {bytes_max} bytes"),
    }
}

type Data<'e, 'a, R> = Entry<'e, LimitedReader<'a, R>>;

/// Calls `act` for every entry of a tar stream with its data, in order.
pub(super) fn for_each_entry<R: Read>(
    stream: R,
    mut act: impl FnMut(&PlannedEntry, &mut Data<'_, '_, R>) -> Result<(), UnpackError>,
) -> Result<(), UnpackError> {
    let limit = HeaderLimit::default();
    let mut archive = tar::Archive::new(limit.reader(stream));
    let mut entries = archive.entries().map_err(UnpackError::Source)?;
    let mut count = 0;
    loop {
        let Some(entry) = limit.next(&mut entries) else {
            return Ok(());
        };
        let mut entry = entry.map_err(UnpackError::Source)?;
        count += 1;
        if count > ENTRIES_MAX {
            return Err(UnpackError::Entry {
                path: PathBuf::from("/"),
                why: format!("the layer has more than {ENTRIES_MAX} entries"),
            });
        }
        let planned = plan(&mut entry)?;
        act(&planned, &mut entry)?;
        // Skip data of an entry that should have none.
        let rest = (&mut entry).take(LAYER_BYTES_MAX);
        io::copy(&mut { rest }, &mut io::sink()).map_err(UnpackError::Source)?;
    }
}

fn plan<R: Read>(entry: &mut Entry<'_, R>) -> Result<PlannedEntry, UnpackError> {
    let mut raw = entry.path().map_err(UnpackError::Source)?.into_owned();
    let sparse = match entry.pax_extensions().map_err(UnpackError::Source)? {
        None => None,
        Some(extensions) => {
            let mut records = Vec::new();
            for extension in extensions {
                let extension = extension.map_err(UnpackError::Source)?;
                records.push((
                    extension.key_bytes().to_vec(),
                    extension.value_bytes().to_vec(),
                ));
            }
            sparse::parse(&records).map_err(|why| UnpackError::Entry {
                path: raw.clone(),
                why,
            })?
        }
    };
    if let Some(name) = sparse.as_ref().and_then(|sparse| sparse.name.clone()) {
        raw = OsString::from_vec(name).into();
    }
    let refuse = |why: &str| UnpackError::Entry {
        path: raw.clone(),
        why: why.to_owned(),
    };
    let path = LayerPath::parse(&raw).map_err(refuse)?;
    let header = entry.header();
    let kind = header.entry_type();
    let old = header.as_old();
    let small = |field: &[u8], value: io::Result<u64>, why: &str| {
        u32::try_from(parse_number(field, value)?).map_err(|_| refuse(why))
    };
    let (uid, gid, mode, time) = if kind.is_pax_global_extensions() {
        (0, 0, 0, 0)
    } else {
        let why = "its user ID does not fit in 32 bits";
        let uid = small(&old.uid, header.uid(), why)?;
        let why = "its group ID does not fit in 32 bits";
        let gid = small(&old.gid, header.gid(), why)?;
        let mode = parse_number(&old.mode, header.mode().map(u64::from))? & 0o7777;
        let time = parse_number(&old.mtime, header.mtime())?;
        (uid, gid, mode as u32, i64::try_from(time).unwrap_or(0))
    };
    let step = if kind.is_pax_global_extensions() {
        EntryAction::Skip
    } else if path.is_root() {
        if !kind.is_dir() {
            return Err(refuse("the layer's root is not a directory"));
        }
        EntryAction::Root
    } else if let Some(hidden) = path.name().as_bytes().strip_prefix(b".wh.") {
        parse_whiteout(hidden)
    } else {
        match kind {
            EntryType::Directory => EntryAction::Directory,
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                EntryAction::File(sparse)
            }
            EntryType::Symlink => EntryAction::Symlink(link_target(entry).map_err(refuse)?),
            EntryType::Link => {
                let target = link_target(entry).map_err(refuse)?;
                let target = LayerPath::parse(&target).map_err(refuse)?;
                if target.is_root() || target == path {
                    return Err(refuse("a hard link to a directory or to itself"));
                }
                EntryAction::HardLink(target)
            }
            EntryType::Fifo => EntryAction::Fifo,
            EntryType::Char | EntryType::Block => {
                let major = header.device_major().map_err(UnpackError::Source)?;
                let minor = header.device_minor().map_err(UnpackError::Source)?;
                let numbers = (major.unwrap_or_default(), minor.unwrap_or_default());
                check_device(&path.full_path(), kind == EntryType::Block, numbers).map_err(
                    |why| UnpackError::Entry {
                        path: path.full_path(),
                        why,
                    },
                )?
            }
            // Tar has no type for sockets. Unknown types are skipped as by tar(1).
            _ => EntryAction::Skip,
        }
    };
    Ok(PlannedEntry {
        path,
        action: step,
        uid,
        gid,
        mode,
        time,
    })
}

/// A number in a header; a blank field is zero, as in Go, whose tools make images.
fn parse_number(field: &[u8], value: io::Result<u64>) -> Result<u64, UnpackError> {
    if field.iter().all(|byte| matches!(byte, 0 | b' ')) {
        return Ok(0);
    }
    value.map_err(UnpackError::Source)
}

/// `hidden` is the name after `.wh.`.
fn parse_whiteout(hidden: &[u8]) -> EntryAction {
    if hidden == b".wh..opq" {
        return EntryAction::Opaque;
    }
    // Internal files of aufs (`.wh..wh.plnk` and others).
    if hidden.starts_with(b".wh.") || matches!(hidden, b"" | b"." | b"..") {
        return EntryAction::Skip;
    }
    EntryAction::Whiteout(OsStr::from_bytes(hidden).to_owned())
}

fn link_target<R: Read>(entry: &Entry<'_, R>) -> Result<PathBuf, &'static str> {
    let target = entry
        .link_name()
        .ok()
        .flatten()
        .map(|target| target.into_owned())
        .filter(|target| !target.as_os_str().is_empty())
        .ok_or("a link without target")?;
    if target.as_os_str().len() >= PATH_BYTES_MAX || target.as_os_str().as_bytes().contains(&0) {
        return Err("the link's target is too long or contains a NUL byte");
    }
    Ok(target)
}

/// Character devices that every container has in its `/dev` (runtime-spec, "Default Devices"): null, zero, full,
/// random, urandom, tty. Images contain them for services that run in a chroot.
const STANDARD_DEVICES: [(u32, u32); 6] = [(1, 3), (1, 5), (1, 7), (1, 8), (1, 9), (5, 0)];

/// Checks a device node of an image. Nodes below `/dev` are skipped, because the container's own `/dev` covers them.
/// Elsewhere only standard devices and overlayfs' whiteout 0/0 are allowed.
fn check_device(path: &Path, is_block: bool, numbers: (u32, u32)) -> Result<EntryAction, String> {
    let (major, minor) = numbers;
    if !is_block && (numbers == (0, 0) || STANDARD_DEVICES.contains(&numbers)) {
        return Ok(EntryAction::Node { major, minor });
    }
    if path.starts_with("dev") {
        return Ok(EntryAction::Skip);
    }
    let kind = if is_block { "block" } else { "character" };
    Err(format!(
        "it is the {kind} device {major}:{minor}; images may only contain the devices null, zero, full, random, urandom and tty"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_standard_devices_are_allowed() {
        for (path, is_block, numbers, expected) in [
            ("var/chroot/dev/null", false, (1, 3), Some(true)),
            ("gone", false, (0, 0), Some(true)),
            ("dev/sda", true, (8, 0), Some(false)),
            ("dev/mem", false, (1, 1), Some(false)),
            ("sda", true, (8, 0), None),
            ("null", true, (1, 3), None),
            ("mem", false, (1, 1), None),
            ("zero", true, (0, 0), None),
        ] {
            let found = check_device(Path::new(path), is_block, numbers);
            let made = found.as_ref().ok().map(|step| *step != EntryAction::Skip);
            assert_eq!(made, expected, "{path} {numbers:?}: {found:?}");
        }
    }

    fn tar_of(name: &str, size: usize) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(size as u64);
        header.set_mode(0o644);
        header.set_mtime(1);
        builder
            .append_data(&mut header, name, vec![1; size].as_slice())
            .unwrap();
        builder.into_inner().unwrap()
    }

    #[test]
    fn a_layer_is_checked_without_being_unpacked() {
        let tar = tar_of("a/b", 1000);
        assert_eq!(
            check_layer(&tar[..], 1000).unwrap(),
            LayerSummary {
                entries: 1,
                bytes: 1000
            }
        );
        let error = check_layer(&tar[..], 999).unwrap_err().to_string();
        assert!(error.contains("larger than 999"), "{error}");
        assert!(check_layer(&tar[..700], 1000).is_err());
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig::with_cases(64))]
        #[test]
        fn damaged_layers_never_panic(at in 0_usize..1536, value: u8, size in 0_usize..600) {
            let mut tar = tar_of("some/file", size);
            let at = at % tar.len();
            tar[at] = value;
            let _ = check_layer(&tar[..], 1024 * 1024);
        }

        #[test]
        fn noise_never_panics(bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..2048)) {
            let _ = check_layer(&bytes[..], 1024 * 1024);
        }
    }
}
