//! A layer as downloaded: decompression, then every entry of its tar file.

use coracle_image::formats;

/// Largest decompressed size: small, so that compression bombs end early.
const BYTES_MAX: u64 = 16 * 1024 * 1024;

pub fn run(bytes: &[u8]) {
    if let Ok(summary) = formats::check_blob(bytes, BYTES_MAX) {
        assert!(summary.bytes <= BYTES_MAX);
    }
    let _ = formats::check_layer(bytes, BYTES_MAX);
}
