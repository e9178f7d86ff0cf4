//! The end of a run: the faults stop, and the volume must heal.

use super::disk::BLOCK;
use super::model::ROT;
use super::world::{World, number_of};
use crate::protocol::Outcome;
use coracle_replication::Record;
use std::time::Duration;

impl World<'_> {
    /// Without faults, all copies become current and equal, and each block that one of them has intact can be read.
    pub fn converge(&mut self) -> Result<(), String> {
        self.trace(|| "no more faults".to_owned());
        self.pod = None;
        self.is_patient = true;
        let mut quiet_rounds = 0;
        for round in 0..1000 {
            if round > 100 && quiet_rounds > 30 {
                break;
            }
            if round == 30 || round == 80 {
                self.commit(|record| record.scrub_requests += 1);
            }
            if round % 20 == 19 && self.record().current().next().is_none() {
                self.recover_best_copy()?;
            }
            let before = self.delivered;
            self.settle();
            quiet_rounds = if self.delivered == before {
                quiet_rounds + 1
            } else {
                0
            };
        }
        if quiet_rounds <= 30 {
            return Err("the copies never stop sending".to_owned());
        }
        let record = self.record().clone();
        if record.current().count() < record.copies.len() {
            return Err(format!("not all copies have become current: {record:?}"));
        }

        let primary = number_of(&record.primary);
        if self.nodes[primary].mount.is_none() {
            self.use_volume(primary)?;
        }
        (0..3).for_each(|_| self.settle());
        if !self.is_mounted(primary) {
            return Err("the volume cannot be mounted".to_owned());
        }
        for block in 0..record.formatted_bytes as usize / BLOCK {
            self.check_converged(&record, block)?;
        }
        Ok(())
    }

    /// Only a card or the cluster that has gone back in time may need a person, or the removal of the last good node.
    fn recover_best_copy(&mut self) -> Result<(), String> {
        if !self.may_have_forked && !self.has_older_cards && !self.has_removed_last_copy {
            return Err(format!("no copy is current: {:?}", self.record()));
        }
        let rank = |node: &usize| {
            let card = self.nodes[*node].disk.0.borrow();
            let is_whole = card.state.as_ref().map(|state| state.is_complete);
            (is_whole, self.model.is_all_on(&card))
        };
        let best = (0..3).max_by_key(rank).unwrap();
        let is_torn = rank(&best).0 != Some(true);
        // The check for torn copies is off with rot.
        self.has_rot |= is_torn;
        self.force(best, is_torn);
        Ok(())
    }

    fn check_converged(&mut self, record: &Record, block: usize) -> Result<(), String> {
        let primary = number_of(&record.primary);
        let mut outcome = self.read(primary, block)?;
        for _ in 0..20 {
            if outcome == Some(Outcome::Busy) {
                self.settle();
                outcome = self.read(primary, block)?;
            }
        }

        let content = |name: &str| self.nodes[number_of(name)].disk.0.borrow().block(block);
        let own = content(&record.primary).unwrap();
        let is_flushed = |write: u64| {
            let mut promises = self.model.promises[block].iter();
            promises.any(|promise| promise.write == write && !promise.is_abandoned)
        };
        // The zeros of a new copy are no evidence of a block that was never written and has lost its checksum.
        let is_placeholder =
            own & !ROT == 0 && !self.nodes[primary].disk.0.borrow().has_checksum(block);
        match outcome {
            Some(Outcome::Done) if record.current().all(|name| content(name) == Some(own)) => {
                Ok(())
            }
            Some(Outcome::Done) => Err(format!("the copies differ in block {block}")),
            Some(Outcome::Damaged)
                if own & ROT != 0
                    && !is_placeholder
                    && is_flushed(own & !ROT)
                    && !self.rotten_entries.contains(&block)
                    && record
                        .current()
                        .any(|name| content(name) == Some(own & !ROT)) =>
            {
                Err(format!("block {block} stays damaged beside an intact one"))
            }
            Some(Outcome::Damaged) if self.has_rot => Ok(()),
            _ => Err(format!("block {block} cannot be read")),
        }
    }

    fn settle(&mut self) {
        self.now += Duration::from_millis(200);
        for node in 0..3 {
            self.nodes[node].is_cut_off = false;
            self.nodes[node].is_removed = false;
            self.nodes[node].disk.0.borrow_mut().fails_after = None;
            if self.nodes[node].replica.is_none() {
                self.start(node);
            }
            self.tell(node, self.record().clone());
            self.propose(node);
            while let Some(proposal) = self.proposals.pop() {
                self.store(proposal);
            }
            for other in 0..3 {
                self.connect(node, other);
                (0..12).for_each(|_| self.deliver(node, other));
            }
        }
        self.reconcile();
    }
}
