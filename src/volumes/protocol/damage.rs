//! Repairs a damaged region of the primary. Any copy may supply it, also a stale one: the checksum says whether it is right.

use super::message::Message;
use super::regions::{Disk, Entry, File, UNKNOWN};
use super::{GRACE, Link, Links, Peer, Replica};
use std::io;
use std::time::Duration;

pub struct Repair {
    region: u64,
    checksum: u64,
    began: Duration,
    /// The copy that is being asked, and since when.
    asking: Option<(String, Duration)>,
    /// Copies that do not have it.
    refused: Vec<String>,
}

impl Repair {
    /// The link to this copy has ended.
    pub fn forget(&mut self, name: &str) {
        self.asking.take_if(|(asked, _)| asked == name);
    }
}

impl<D: Disk> Replica<D> {
    /// One at a time; whoever needs another region asks again.
    pub(super) fn start_repair(&mut self, region: u64, checksum: u64, now: Duration) {
        self.repair.get_or_insert(Repair {
            region,
            checksum,
            began: now,
            asking: None,
            refused: Vec::new(),
        });
    }

    /// For damage that nobody waits for. Without a link it stays, and the comparison of the next link finds it.
    pub(super) fn found_damage(
        &mut self,
        region: u64,
        checksum: u64,
        links: &mut impl Links,
        now: Duration,
    ) {
        if self.is_serving()
            && (self.peers.is_empty() || self.peers.values().any(|peer| peer.session().is_some()))
        {
            self.start_repair(region, checksum, now);
        }
        for (name, _) in self
            .peers
            .iter()
            .filter(|(_, peer)| matches!(peer.link, Some(Link::Secondary)))
        {
            links.send(name, &Message::Damaged { region }, &[]);
        }
    }

    pub(super) fn advance_repair(
        &mut self,
        links: &mut impl Links,
        now: Duration,
    ) -> io::Result<()> {
        let Some(repair) = &mut self.repair else {
            return Ok(());
        };
        if let Some((name, since)) = repair.asking.clone() {
            if now >= since + self.stall_timeout.get(now)
                || self.peers.get(&name).and_then(Peer::session).is_none()
            {
                self.close(&name, links, now);
            }
            return Ok(());
        }
        let Repair {
            region, checksum, ..
        } = *repair;
        let mut unasked = self
            .peers
            .iter()
            .filter(|(name, _)| !repair.refused.contains(name));
        if let Some((name, _)) = unasked.clone().find(|(_, peer)| peer.session().is_some()) {
            links.send(name, &Message::Fetch { region, checksum }, &[]);
            repair.asking = Some((name.clone(), now));
        } else if unasked.next().is_none() || now >= repair.began + GRACE {
            // Most of the region is still right, and the application may be able to repair the rest.
            self.repair = None;
            self.state.has_unreported_loss = true;
            self.regions.disk.save(&self.state)?;
            self.regions.set(region, Entry::Open)?;
            for session in self.peers.values_mut().filter_map(Peer::session_mut) {
                session.replace_later(region);
            }
        }
        Ok(())
    }

    /// Returns whether the message made sense.
    pub(super) fn receive_for_repair(
        &mut self,
        name: &str,
        (message, data): (Message, &[u8]),
    ) -> io::Result<bool> {
        let touched = match message {
            Message::Write { offset } => self.regions_of(offset, data.len()),
            _ => None,
        };
        let Some(repair) = self.repair.as_mut().filter(|repair| {
            repair
                .asking
                .as_ref()
                .is_some_and(|(asked, _)| asked == name)
        }) else {
            return Ok(false);
        };
        let region = repair.region;
        match message {
            Message::Write { offset } if touched == Some(region..region + 1) => {
                self.regions.disk.write(File::Data, offset, data)?;
            }
            Message::Fetched { checksum } => {
                self.regions.disk.sync(File::Data)?;
                // If both have the same data with another checksum, the table was damaged.
                if checksum != UNKNOWN && self.regions.checksum_if_readable(region)? == checksum {
                    self.regions.set(region, Entry::Closed(checksum))?;
                    self.repair = None;
                    self.repaired += 1;
                } else {
                    repair.refused.push(name.to_owned());
                    repair.asking = None;
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
