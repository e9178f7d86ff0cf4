//! Decides what to create for one tar entry of a layer, and refuses invalid entries. It writes nothing, so that fuzzers
//! can run it on any bytes.
//!
//! Whiteouts `.wh.NAME` and `.wh..wh..opq` are those of the image-spec ("Whiteouts"); for device nodes see
//! [`plan_device`].

use super::sparse::{self, SparseFile};
use super::tar_reader::{Header, TarReader, Timestamp};
use super::tree::{LayerPath, PATH_BYTES_MAX};
use coracle_oci::media::LAYER_BYTES_MAX;
use std::ffi::{CString, OsStr, OsString};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use tar::EntryType;

/// Maximum number of entries of one layer; the largest public images have a few hundred thousand.
const ENTRIES_MAX: u64 = 1_000_000;

/// Maximum length of a layer's tar stream with its headers, which bounds the time for reading it.
pub(super) const STREAM_BYTES_MAX: u64 = 2 * LAYER_BYTES_MAX;

/// containerd counts nanoseconds in 64 bits, and gives files of other times the epoch.
const SECONDS_MAX: i64 = i64::MAX / 1_000_000_000;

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
    /// Only its parents: the entry describes no file, or one that is not needed.
    Skip,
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
    /// Any other device.
    OmittedDevice,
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
    pub time: Timestamp,
    /// The size of its content in the archive.
    pub size: u64,
    /// Names and values of extended attributes.
    pub attributes: Vec<(CString, Vec<u8>)>,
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

/// Calls `act` for every entry of a tar stream with its data, in order.
pub(super) fn for_each_entry(
    stream: impl Read,
    mut act: impl FnMut(&PlannedEntry, &mut dyn Read) -> Result<(), UnpackError>,
) -> Result<(), UnpackError> {
    let mut reader = TarReader::new(stream.take(STREAM_BYTES_MAX));
    let mut count = 0;
    while let Some(header) = reader.next_entry().map_err(UnpackError::Source)? {
        count += 1;
        if count > ENTRIES_MAX {
            return Err(UnpackError::Entry {
                path: PathBuf::from("/"),
                why: format!("the layer has more than {ENTRIES_MAX} entries"),
            });
        }

        let planned = plan(&header).map_err(|why| UnpackError::Entry {
            path: as_path(&header.path).to_owned(),
            why,
        })?;
        act(&planned, &mut reader)?;
    }
    Ok(())
}

fn plan(header: &Header) -> Result<PlannedEntry, String> {
    let sparse = match &header.sparse_map {
        Some(map) => Some(SparseFile::from_map(map.size, &map.numbers)?),
        None => sparse::parse(&header.records)?,
    };
    let sparse_name = sparse.as_ref().and_then(|sparse| sparse.name.as_ref());
    let path = LayerPath::parse(as_path(sparse_name.unwrap_or(&header.path)))?;

    Ok(PlannedEntry {
        action: plan_action(header, &path, sparse)?,
        path,
        uid: owner_id(header.uid).ok_or("its user ID does not fit in 32 bits")?,
        gid: owner_id(header.gid).ok_or("its group ID does not fit in 32 bits")?,
        mode: (header.mode.cast_unsigned() & 0o7777) as u32,
        time: match header.time.seconds {
            0..=SECONDS_MAX => header.time,
            _ => Timestamp::default(),
        },
        size: header.size,
        attributes: attributes(header),
    })
}

fn plan_action(
    header: &Header,
    path: &LayerPath,
    sparse: Option<SparseFile>,
) -> Result<EntryAction, &'static str> {
    // A container's root directory is always owned by root with mode 0755, whatever the layer's entry has.
    if path.is_root() || header.kind.is_pax_global_extensions() {
        return Ok(EntryAction::Skip);
    }
    if let Some(hidden) = path.name().as_bytes().strip_prefix(b".wh.") {
        return Ok(parse_whiteout(hidden));
    }

    Ok(match header.kind {
        EntryType::Directory => EntryAction::Directory,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            EntryAction::File(sparse)
        }
        EntryType::Symlink => EntryAction::Symlink(link_target(header)?.to_owned()),
        EntryType::Link => {
            let target = LayerPath::parse(link_target(header)?)?;
            if target.is_root() || target == *path {
                return Err("a hard link to a directory or to itself");
            }
            EntryAction::HardLink(target)
        }
        EntryType::Fifo => EntryAction::Fifo,
        EntryType::Char | EntryType::Block => plan_device(header.kind, header.device),
        // Tar has no type for sockets. Unknown types are skipped as by tar(1).
        _ => EntryAction::Skip,
    })
}

fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

/// Some systems have signed IDs: `nobody` is -2 on macOS.
fn owner_id(id: i64) -> Option<u32> {
    let signed = || i32::try_from(id).ok().map(i32::cast_unsigned);
    u32::try_from(id).ok().or_else(signed)
}

/// Omits `trusted.` attributes, because an image could forge overlayfs' whiteouts with them, and the labels and hashes
/// of security modules, which belong to this machine.
fn attributes(header: &Header) -> Vec<(CString, Vec<u8>)> {
    let allowed = header.records.iter().filter_map(|(key, value)| {
        let name = key.strip_prefix(b"SCHILY.xattr.")?;
        let is_label = name.starts_with(b"security.") && name != b"security.capability";
        if is_label || name.starts_with(b"trusted.") {
            return None;
        }
        Some((CString::new(name).ok()?, value.clone()))
    });
    allowed.collect()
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

fn link_target(header: &Header) -> Result<&Path, &'static str> {
    if header.link.is_empty() {
        return Err("a link without target");
    }
    if header.link.len() >= PATH_BYTES_MAX || header.link.contains(&0) {
        return Err("the link's target is too long or contains a NUL byte");
    }
    Ok(as_path(&header.link))
}

/// Character devices that every container has in its `/dev` (runtime-spec, "Default Devices"): null, zero, full,
/// random, urandom, tty. Images contain them for services that run in a chroot.
const STANDARD_DEVICES: [(u32, u32); 6] = [(1, 3), (1, 5), (1, 7), (1, 8), (1, 9), (5, 0)];

/// Only standard devices and overlayfs' whiteout 0/0 are created, so that no image brings access to the host's hardware.
fn plan_device(kind: EntryType, numbers: (i64, i64)) -> EntryAction {
    let mut allowed = STANDARD_DEVICES.into_iter().chain([(0, 0)]);
    match allowed.find(|&(major, minor)| (major.into(), minor.into()) == numbers) {
        Some((major, minor)) if kind == EntryType::Char => EntryAction::Node { major, minor },
        _ => EntryAction::OmittedDevice,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_standard_devices_are_created() {
        for (kind, numbers, is_created) in [
            (EntryType::Char, (1, 3), true),
            (EntryType::Char, (0, 0), true),
            (EntryType::Char, (1, 1), false),
            (EntryType::Char, (5, 1), false),
            (EntryType::Block, (1, 3), false),
            (EntryType::Block, (0, 0), false),
        ] {
            let action = plan_device(kind, numbers);
            assert_eq!(
                action != EntryAction::OmittedDevice,
                is_created,
                "{kind:?} {numbers:?}"
            );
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
