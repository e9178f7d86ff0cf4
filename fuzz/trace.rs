//! What the current input has done. The bytes of a structured target's input say nothing to a reader.

use std::sync::{LazyLock, Mutex};

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// For failures without a panic: timeouts, stack overflows, too much memory.
static PRINTS_AT_ONCE: LazyLock<bool> = LazyLock::new(|| std::env::var_os("FUZZ_TRACE").is_some());

const LINE_CHARS_MAX: usize = 600;

pub fn add(line: String) {
    let line: String = line.chars().take(LINE_CHARS_MAX).collect();
    if *PRINTS_AT_ONCE {
        eprintln!("trace: {line}");
    } else if let Ok(mut lines) = LINES.lock() {
        lines.push(line);
    }
}

pub fn clear() {
    if let Ok(mut lines) = LINES.lock() {
        lines.clear();
    }
}

pub fn print() {
    for line in LINES.lock().iter().flat_map(|lines| lines.iter()) {
        eprintln!("trace: {line}");
    }
}
