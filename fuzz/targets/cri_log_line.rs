//! Lines of CRI logs: a parsed line begins with its time and ends with its text.

use coracle_runtime::logs::format::parse;

pub fn run(bytes: &[u8]) {
    if let Some(line) = parse(bytes) {
        assert!(bytes.ends_with(line.text));
        assert!(bytes.starts_with(line.time));
        assert!(line.time.len() + line.stream.len() + line.text.len() < bytes.len());
    }
}
