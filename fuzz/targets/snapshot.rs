//! Snapshot files given to a restore: any bytes, and arbitrary content with valid checksums.

use coracle_snapshots::{SnapshotHeader, Writer, verify_stream};
use std::io::Write;

pub fn run(bytes: &[u8]) {
    let _ = verify_stream(bytes, "input", None);
    let header = SnapshotHeader {
        node: "boat".to_owned(),
        created: jiff::Timestamp::UNIX_EPOCH,
        revision: 1,
        cluster: "e3b0c44298fc1c14".to_owned(),
        program: String::new(),
        encryption: None,
    };
    if let Ok(mut writer) = Writer::begin(Vec::new(), header, None)
        && writer.write_all(bytes).is_ok()
        && let Ok(whole) = writer.finish()
    {
        let _ = verify_stream(whole.as_slice(), "input", None);
    }
}
