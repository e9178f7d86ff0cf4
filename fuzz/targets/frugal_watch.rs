//! The compressed events of a watch, as an agent reads them.

use coracle_client::frugal::{Window, decode};
use futures::FutureExt;

pub fn run(input: &[u8]) {
    let read = |wire: Vec<u8>| axum::body::to_bytes(decode(wire.into()), usize::MAX).now_or_never();
    assert!(read(input.to_vec()).is_some());
    let mut window = Window::default();
    let events = input.split_inclusive(|byte| *byte == b'\n');
    let text = read(events.flat_map(|event| window.encode(event)).collect());
    assert_eq!(text.and_then(Result::ok).as_deref(), Some(input));
}
