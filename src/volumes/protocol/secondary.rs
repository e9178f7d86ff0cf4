//! The part of a copy that is not the primary: it does what the primary says, in the order of the link.

use super::message::{CHECKSUMS_MAX, Message};
use super::regions::{Disk, Entry, File, UNKNOWN};
use super::{Link, Links, Replica};
use std::io;
use std::time::Duration;

impl<D: Disk> Replica<D> {
    /// Judges the first message of a link. This is the fencing: a new epoch closes all links, and none of an older one opens.
    pub(super) fn accept(&mut self, name: &str, message: &Message) -> bool {
        let record = &self.state.record;
        let is_primary = record.primary == name
            && *message
                == Message::Hello {
                    epoch: record.epoch,
                    bytes: record.bytes,
                };
        if let Some(peer) = self.peers.get_mut(name) {
            peer.link = Some(Link::Secondary);
        }
        is_primary
    }

    /// Returns whether the message made sense.
    pub(super) fn receive_as_secondary(
        &mut self,
        name: &str,
        (message, data): (Message, &[u8]),
        links: &mut impl Links,
        now: Duration,
    ) -> io::Result<bool> {
        let regions = self.region_count();
        let answer = match message {
            Message::Write { offset } => {
                let Some(touched) = self.regions_of(offset, data.len()) else {
                    return Ok(false);
                };
                for region in touched {
                    // The write makes the expected checksum wrong.
                    if matches!(self.regions.open_for_write(region, now)?, Entry::Damaged(checksum) if checksum != UNKNOWN)
                    {
                        self.regions.set(region, Entry::Damaged(UNKNOWN))?;
                        links.send(name, &Message::Damaged { region }, &[]);
                    }
                }
                self.sweep.written(now);
                return self
                    .regions
                    .disk
                    .write(File::Data, offset, data)
                    .map(|()| true);
            }
            Message::Flush {
                number,
                is_complete,
            } => {
                self.regions.disk.sync(File::Data)?;
                if is_complete && !self.state.is_complete {
                    self.state.is_complete = true;
                    self.regions.disk.save(&self.state)?;
                }
                Message::Flushed { number }
            }
            Message::Compare { first, count }
                if count <= CHECKSUMS_MAX && first <= regions && count <= regions - first =>
            {
                Message::Checksums(self.regions.checksums(first, count)?)
            }
            Message::Replace { region } if region < regions => {
                if let Entry::Damaged(_) = self.regions.entry(region)? {
                    self.regions.disk.sync(File::Data)?;
                    self.regions.set(region, Entry::Open)?;
                    self.repaired += 1;
                }
                Message::Replaced
            }
            Message::Fetch {
                region,
                checksum: wanted,
            } if region < regions => {
                let checksum = self.regions.checksum_if_readable(region)?;
                if checksum == wanted && checksum != UNKNOWN {
                    self.regions.read(region, |offset, chunk| {
                        links.send(name, &Message::Write { offset }, chunk);
                    })?;
                }
                Message::Fetched { checksum }
            }
            _ => return Ok(false),
        };
        links.send(name, &answer, &[]);
        Ok(true)
    }
}
