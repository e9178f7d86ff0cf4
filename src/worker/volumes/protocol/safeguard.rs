//! The rules that the simulation takes out one at a time, to show that it notices. The product always has all.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// A read is checked against the checksum of what was written.
    VerifiedReads,
    /// A block that may have been interrupted is asked of the other copies before it is believed.
    AskOnDoubt,
    /// A copy with the original of a block that was believed in its absence is kept.
    KeepOriginal,
    /// A catch-up does not send a damaged block.
    DamageStaysLocal,
    /// A copy is torn from the first write of a catch-up.
    TornMark,
    /// A copy refuses a primary that lacks its acknowledged writes.
    HistoryCheck,
    /// A copy that lacks what the record or the primary has acknowledged is not current.
    RollbackCheck,
    /// A copy is deleted only after a primary has reported that it has all of it.
    ProvenSuccessor,
    /// A restored record does not shrink the file system.
    SizeGuard,
}

#[cfg(test)]
thread_local! {
    pub static REMOVED: std::cell::Cell<Option<Safeguard>> = const { std::cell::Cell::new(None) };
}

impl Safeguard {
    #[cfg(test)]
    pub fn is_on(self) -> bool {
        REMOVED.get() != Some(self)
    }

    #[cfg(not(test))]
    #[allow(clippy::unused_self)]
    pub const fn is_on(self) -> bool {
        true
    }
}
