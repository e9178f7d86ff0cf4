//! A disk in memory that loses what was not synced, and fails on request.

use crate::protocol::{Disk, File, State, initial_entry};
use rand::Rng;
use rand::rngs::SmallRng;
use std::cell::RefCell;
use std::io;
use std::rc::Rc;

/// Both a block of data and an entry of the table.
pub const BLOCK: usize = 8;

#[derive(Default)]
pub struct Content {
    pub cached: Vec<u8>,
    pub durable: Vec<u8>,
    unsynced: Vec<(usize, Vec<u8>)>,
}

#[derive(Default)]
pub struct Card {
    pub data: Content,
    pub table: Content,
    pub state: Option<State>,
    /// The changes that it still makes before it fails.
    pub fails_after: Option<u32>,
}

impl Card {
    /// Each block that was not synced is written or not.
    pub fn lose_power(&mut self, random: &mut SmallRng) {
        for content in [&mut self.data, &mut self.table] {
            for (offset, block) in content.unsynced.drain(..).filter(|_| random.random()) {
                content.durable[offset..offset + BLOCK].copy_from_slice(&block);
            }
            content.cached.clone_from(&content.durable);
        }
    }

    fn change(&mut self) -> io::Result<()> {
        match &mut self.fails_after {
            Some(0) => return Err(io::ErrorKind::ReadOnlyFilesystem.into()),
            Some(left) => *left -= 1,
            None => {}
        }
        Ok(())
    }

    fn file(&mut self, file: File) -> &mut Content {
        match file {
            File::Data => &mut self.data,
            File::Table => &mut self.table,
        }
    }
}

#[derive(Clone, Default)]
pub struct Slot(pub Rc<RefCell<Card>>);

impl Disk for Slot {
    const REGION_BYTES: u64 = 4 * BLOCK as u64;
    const CHUNK_BYTES: usize = 2 * BLOCK;
    const BLOCK_BYTES: u64 = BLOCK as u64;

    fn read(&mut self, file: File, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        buffer.copy_from_slice(
            &self.0.borrow_mut().file(file).cached[offset as usize..][..buffer.len()],
        );
        Ok(())
    }

    fn write(&mut self, file: File, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut card = self.0.borrow_mut();
        for (index, block) in data.chunks(BLOCK).enumerate() {
            card.change()?;
            let (content, at) = (card.file(file), offset as usize + index * BLOCK);
            content.cached[at..at + BLOCK].copy_from_slice(block);
            content.unsynced.push((at, block.to_vec()));
        }
        Ok(())
    }

    fn sync(&mut self, file: File) -> io::Result<()> {
        let mut card = self.0.borrow_mut();
        card.change()?;
        let content = card.file(file);
        content.unsynced.clear();
        content.durable.clone_from(&content.cached);
        Ok(())
    }

    fn grow(&mut self, bytes: u64) -> io::Result<()> {
        let mut card = self.0.borrow_mut();
        card.change()?;
        while (card.data.cached.len() as u64) < bytes {
            let Card { data, table, .. } = &mut *card;
            for (content, added) in [
                (data, &[0; Self::REGION_BYTES as usize][..]),
                (table, &initial_entry()),
            ] {
                content.cached.extend(added);
                content.durable.extend(added);
            }
        }
        Ok(())
    }

    fn save(&mut self, state: &State) -> io::Result<()> {
        let mut card = self.0.borrow_mut();
        card.change()?;
        card.state = Some(state.clone());
        Ok(())
    }
}
