//! The lines in a binary that say which build it is. `cross/stamp.py` completes them after linking, so that a new commit
//! needs no compiler.

use coracle_binary::Version;
use coracle_binary::version::PREFIX;
use std::sync::LazyLock;

/// `cross/stamp.py` has the same number.
const STAMP_BYTES: usize = 160;

/// A newline, a line each for version, commit and tree state, and zeros. Other binaries search for the version's line.
#[used]
static STAMP: [u8; STAMP_BYTES] = {
    let text = concat!("\ncoracle binary v", env!("CARGO_PKG_VERSION"), "+\n\n\n");
    let mut stamp = [0; STAMP_BYTES];
    let (start, _) = stamp.split_at_mut(text.len());
    start.copy_from_slice(text.as_bytes());
    stamp
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// `1.2.3+20261231235959`, with the time of the newest commit if the binary was stamped.
    pub version: &'static str,
    /// Empty unless the binary was stamped.
    pub commit: &'static str,
    /// `clean`, `dirty` or empty.
    pub tree_state: &'static str,
}

impl Stamp {
    /// The stamp of this program.
    pub fn own() -> Stamp {
        #[expect(
            unsafe_code,
            reason = "the optimiser must not use the bytes that it has compiled"
        )]
        static BYTES: LazyLock<[u8; STAMP_BYTES]> = LazyLock::new(|| {
            // SAFETY: the pointer is that of a static, and any bytes are valid.
            unsafe { (&raw const STAMP).read_volatile() }
        });

        let mut lines = str::from_utf8(&*BYTES).unwrap_or_default().lines().skip(1);
        let mut next = || lines.next().unwrap_or_default();
        Stamp {
            version: next().trim_start_matches(PREFIX),
            commit: next(),
            tree_state: next(),
        }
    }
}

/// The version of this program.
pub fn own_version() -> Version {
    Version::parse(Stamp::own().version).unwrap_or(Version::ZERO)
}
