//! The few fields of ext4's superblock that decide what to do before a mount.
//! <https://docs.kernel.org/filesystems/ext4/super.html>

use crate::process::files::BLOCK_BYTES;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

const OFFSET: u64 = 1024;
const MAGIC: u32 = 0xef53;
const STATE_ERRORS: u32 = 0x2;
const COMPAT_HAS_JOURNAL: u32 = 0x4;
const COMPAT_ORPHAN_FILE: u32 = 0x1000;
const INCOMPAT_RECOVER: u32 = 0x4;
/// Of a group's descriptor, with the feature `64bit`.
const DESCRIPTOR_BYTES: u64 = 64;
/// mke2fs and resize2fs leave out a last group that has fewer blocks than this beside its tables.
const GROUP_DATA_BLOCKS_MIN: u64 = 50;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Superblock {
    pub blocks: u64,
    pub free_blocks: u64,
    blocks_per_group: u64,
    inode_table_blocks: u64,
    reserved_descriptor_blocks: u64,
    pub mounts_max: u32,
    /// How many errors the kernel has found since the last check; at least 1 if the file system is marked as damaged.
    pub errors: u32,
    /// It was not unmounted, so its journal has to be replayed.
    pub needs_recovery: bool,
    pub has_orphan_file: bool,
    /// 0 without a journal.
    pub journal_bytes: u64,
}

impl Superblock {
    pub fn read(device: &File) -> io::Result<Superblock> {
        let mut bytes = [0; 1024];
        device.read_exact_at(&mut bytes, OFFSET)?;
        Superblock::parse(&bytes)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "invalid superblock"))
    }

    fn parse(bytes: &[u8]) -> Option<Superblock> {
        let word = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
        let half = |at: usize| Some(word(at)? & 0xffff);
        let wide = |at: usize| word(at).map(u64::from);
        if half(0x38)? != MAGIC || word(0x20)? == 0 {
            return None;
        }

        let has_journal = word(0x5c)? & COMPAT_HAS_JOURNAL != 0;
        let is_marked = half(0x3a)? & STATE_ERRORS != 0;
        // The largest volume has 2^30 blocks, so the upper halves of the counts are 0.
        Some(Superblock {
            blocks: wide(0x4)?,
            free_blocks: wide(0xc)?,
            blocks_per_group: wide(0x20)?,
            inode_table_blocks: wide(0x28)? * u64::from(half(0x58)?) / BLOCK_BYTES as u64,
            reserved_descriptor_blocks: half(0xce)?.into(),
            mounts_max: half(0x36)?,
            errors: word(0x194)?.max(is_marked.into()),
            needs_recovery: word(0x60)? & INCOMPAT_RECOVER != 0,
            has_orphan_file: word(0x5c)? & COMPAT_ORPHAN_FILE != 0,
            journal_bytes: if has_journal { wide(0x14c)? } else { 0 },
        })
    }

    /// Whether growing to this size would add blocks. A few MiB are too little for a new group.
    pub fn can_grow_to(&self, bytes: u64) -> bool {
        let added = (bytes / BLOCK_BYTES as u64).saturating_sub(self.blocks);
        if !self.blocks.is_multiple_of(self.blocks_per_group) {
            return added > 0;
        }

        let group = self.blocks / self.blocks_per_group;
        let descriptor_blocks = ((group + 1) * DESCRIPTOR_BYTES).div_ceil(BLOCK_BYTES as u64);
        let backup_blocks = if has_backup(group) {
            1 + descriptor_blocks + self.reserved_descriptor_blocks
        } else {
            0
        };
        let bitmap_blocks = 2;
        added >= bitmap_blocks + self.inode_table_blocks + backup_blocks + GROUP_DATA_BLOCKS_MIN
    }
}

/// With `sparse_super`, the groups whose numbers are powers of 3, 5 or 7 have a copy of the superblock.
fn has_backup(group: u64) -> bool {
    let is_power =
        |base: &u64| group.checked_ilog(*base).map(|power| base.pow(power)) == Some(group);
    [3, 5, 7].iter().any(is_power)
}
