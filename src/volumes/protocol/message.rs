//! Messages between the primary and another copy. Their order here is part of the protocol: only add at the end.

use serde::{Deserialize, Serialize};

/// The checksums in one message: those of 128 MiB.
pub const CHECKSUMS_MAX: u64 = 128;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// The primary's first message. A copy with another epoch or size closes the link.
    Hello {
        epoch: u64,
        bytes: u64,
    },
    /// With data. From the primary: write it. To the primary: part of a fetched region.
    Write {
        offset: u64,
    },
    /// `is_complete`: the copy has got all regions that differed.
    Flush {
        number: u64,
        is_complete: bool,
    },
    Flushed {
        number: u64,
    },
    /// Asks for checksums, as they are after all earlier messages. The answer may have fewer.
    Compare {
        first: u64,
        count: u64,
    },
    Checksums(Vec<u64>),
    /// The writes before it have covered this region.
    Replace {
        region: u64,
    },
    Replaced,
    /// Asks for a region, if it has this checksum.
    Fetch {
        region: u64,
        checksum: u64,
    },
    /// The checksum that the region has.
    Fetched {
        checksum: u64,
    },
    /// Asks the primary to replace a region.
    Damaged {
        region: u64,
    },
}

/// Decodes any bytes as a message, and checks that it is the same after a round trip.
pub fn fuzz_messages(bytes: &[u8]) {
    if let Ok(message) = postcard::from_bytes::<Message>(bytes) {
        let again = postcard::to_stdvec(&message).and_then(|bytes| postcard::from_bytes(&bytes));
        assert_eq!(again, Ok(message));
    }
}
