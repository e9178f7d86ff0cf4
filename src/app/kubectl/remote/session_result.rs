//! The result of a session: the `Status` on the error channel.

use coracle_object::json_fields::{at, text};
use serde_json::Value;

#[derive(Debug, PartialEq, Eq)]
pub enum SessionResult {
    Success,
    /// The command's exit code, other than 0.
    Exit(i32),
    /// The command could not be started, or was interrupted.
    Failure(String),
}

impl SessionResult {
    pub fn read(content: &[u8]) -> SessionResult {
        let Ok(status) = serde_json::from_slice::<Value>(content) else {
            return SessionResult::Failure(String::from_utf8_lossy(content).into_owned());
        };
        if text(&status, "/status") == "Success" {
            return SessionResult::Success;
        }
        let exit = at(&status, "/details/causes")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .find(|cause| cause["reason"] == "ExitCode")
            .and_then(|cause| cause["message"].as_str()?.parse().ok());
        match exit {
            Some(code) if text(&status, "/reason") == "NonZeroExitCode" => {
                SessionResult::Exit(code)
            }
            _ => SessionResult::Failure(
                status
                    .get("message")
                    .and_then(Value::as_str)
                    .unwrap_or("unknown")
                    .to_owned(),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_session_results() {
        let exit = r#"{"status":"Failure","reason":"NonZeroExitCode","message":"command terminated with non-zero exit code","details":{"causes":[{"reason":"ExitCode","message":"42"}]}}"#;
        for (text, expected) in [
            (r#"{"status":"Success"}"#, SessionResult::Success),
            (exit, SessionResult::Exit(42)),
            (
                r#"{"status":"Failure","message":"no such file"}"#,
                SessionResult::Failure("no such file".to_owned()),
            ),
            ("plain", SessionResult::Failure("plain".to_owned())),
        ] {
            assert_eq!(SessionResult::read(text.as_bytes()), expected, "{text}");
        }
    }
}
