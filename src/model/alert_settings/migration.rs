//! Reads the settings that earlier releases have stored.

/// For settings of 0.3.0, which stored no such field, and sent these messages.
pub fn reports_each_end() -> bool {
    true
}
