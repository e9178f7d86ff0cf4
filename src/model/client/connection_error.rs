//! Describes errors of connections to users.

use std::error::Error;
use std::io;

/// Says plainly if the server closed the connection too early, for which hyper and rustls have several messages.
/// Otherwise returns the error with its causes.
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let mut text = String::new();
    let mut next = Some(error);
    while let Some(cause) = next {
        if is_early_end(cause) {
            return "the server closed the connection before its answer was complete".to_owned();
        }
        // Some errors repeat the text of their cause.
        let more = cause.to_string();
        if text.is_empty() {
            text = more;
        } else if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        next = cause.source();
    }
    text
}

fn is_early_end(error: &(dyn Error + 'static)) -> bool {
    let io_error = error.downcast_ref::<io::Error>();
    let hyper_error = error.downcast_ref::<hyper::Error>();
    io_error.is_some_and(|error| error.kind() == io::ErrorKind::UnexpectedEof)
        || hyper_error.is_some_and(hyper::Error::is_incomplete_message)
}
