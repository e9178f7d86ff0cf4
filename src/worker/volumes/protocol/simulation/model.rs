//! What was promised to the application. It knows only the blocks' contents, and nothing of epochs or histories.
//!
//! Each write has a number, which is its block's content, and a parent: the write that it has replaced. A promise is a
//! flushed write. A block keeps it by holding that write or a descendant.

use super::disk::Card;
use std::collections::BTreeSet;
use std::rc::Rc;

pub const BLOCKS: usize = 32;
/// The bits that rot sets. No write has them.
pub const ROT: u64 = 0xff << 48;

/// For each block, a write that a file system relies on; 0 for none.
pub type Required = Rc<[u64; BLOCKS]>;

struct Write {
    parent: u64,
    /// What had been flushed when it was made.
    after: Required,
}

#[derive(Clone, Copy)]
pub struct Promise {
    pub write: u64,
    /// The volume has gone on without it. A card must still hold it.
    pub is_abandoned: bool,
}

pub struct Model {
    writes: Vec<Write>,
    /// Usually one for each block; more after the volume has forked.
    pub promises: [Vec<Promise>; BLOCKS],
    pub last_writes: [u64; BLOCKS],
    /// Blocks and rotten contents that may be read.
    pub excused: BTreeSet<(usize, u64)>,
    /// Blocks and writes of those that a card that was away had intact. A card must still hold them.
    pub originals: BTreeSet<(usize, u64)>,
}

impl Model {
    pub fn new() -> Model {
        Model {
            writes: vec![Write {
                parent: 0,
                after: Required::default(),
            }],
            promises: Default::default(),
            last_writes: [0; BLOCKS],
            excused: BTreeSet::new(),
            originals: BTreeSet::new(),
        }
    }

    /// Whether `content`, rot aside, is this write or a descendant.
    pub fn keeps(&self, content: u64, write: u64) -> bool {
        let mut ancestor = content & !ROT;
        while ancestor > write {
            ancestor = self.writes[ancestor as usize].parent;
        }
        ancestor == write
    }

    /// Whether the card keeps a write, or knows that it has lost the block.
    pub fn accounts_for(&self, card: &Card, block: usize, write: u64) -> bool {
        self.keeps(card.block(block).unwrap_or(0), write) || card.is_marked_damaged(block)
    }

    pub fn has_intact(&self, card: &Card, block: usize, write: u64) -> bool {
        card.block(block)
            .is_some_and(|content| content & ROT == 0 && self.keeps(content, write))
    }

    /// Returns the number of a new write to this card.
    pub fn add_write(&mut self, card: &Card, block: usize, after: &Required) -> u64 {
        let content = card.block(block).unwrap() & !ROT;
        let parent = if self.keeps(content, after[block]) {
            content
        } else {
            after[block]
        };
        let after = after.clone();
        self.writes.push(Write { parent, after });
        self.last_writes[block] = self.writes.len() as u64 - 1;
        self.last_writes[block]
    }

    pub fn promise(&mut self, block: usize, write: u64, is_abandoned: bool) {
        let mut promises = std::mem::take(&mut self.promises[block]);
        if !promises.iter().any(|known| self.keeps(known.write, write)) {
            promises.retain(|known| !self.keeps(write, known.write));
            promises.push(Promise {
                write,
                is_abandoned,
            });
        }
        self.promises[block] = promises;
    }

    pub fn abandon_all_but(&mut self, card: &Card) {
        for block in 0..BLOCKS {
            let mut promises = std::mem::take(&mut self.promises[block]);
            for promise in &mut promises {
                promise.is_abandoned |= !self.keeps(card.block(block).unwrap_or(0), promise.write);
            }
            self.promises[block] = promises;
        }
    }

    /// Each block with each of its promises.
    pub fn all(&self) -> impl Iterator<Item = (usize, Promise)> {
        let blocks = self.promises.iter().enumerate();
        blocks.flat_map(|(block, promises)| promises.iter().map(move |promise| (block, *promise)))
    }

    pub fn is_all_on(&self, card: &Card) -> bool {
        self.all()
            .all(|(block, promise)| self.keeps(card.block(block).unwrap_or(0), promise.write))
    }

    /// A card is torn if it has a write, and lacks one that was flushed before that was made.
    pub fn check_whole(&self, card: &Card) -> Result<(), String> {
        let contents = (0..BLOCKS).filter_map(|block| card.block(block));
        let newest = contents.map(|content| content & !ROT).max().unwrap_or(0);
        let mut required = self.writes[newest as usize].after.iter().enumerate();
        match required.find(|(block, write)| !self.accounts_for(card, *block, **write)) {
            Some((block, write)) => Err(format!(
                "block {block} is served torn: it lacks write {write}, which came before {newest}"
            )),
            None => Ok(()),
        }
    }
}
