//! Errors of an expression's text, shown with the place as upstream does.

use std::fmt::Write;

/// Longer lines are left out of messages.
const LINE_LENGTH_MAX: usize = 16384;
/// Later errors of an expression are only counted.
const ERRORS_MAX: usize = 100;

/// An error at a byte of the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceError {
    pub position: u32,
    pub message: String,
}

/// All errors, in the order of their places.
pub fn display(source: &str, mut errors: Vec<SourceError>) -> String {
    errors.sort_by_key(|error| error.position);
    let rest = errors.len().saturating_sub(ERRORS_MAX);
    let mut text = String::new();
    for error in errors.iter().take(ERRORS_MAX) {
        if !text.is_empty() {
            text.push('\n');
        }
        display_one(&mut text, source, error);
    }
    if rest > 0 {
        let _ = write!(text, "\n{rest} more errors were truncated");
    }
    text
}

fn display_one(text: &mut String, source: &str, error: &SourceError) {
    let parts = source.split_at_checked(error.position as usize);
    let (before, after) = parts.unwrap_or((source, ""));
    let left = before.rsplit('\n').next().unwrap_or_default();
    let line_number = before.matches('\n').count() + 1;
    let column = left.chars().count() + 1;
    let _ = write!(
        text,
        "ERROR: <input>:{line_number}:{column}: {}",
        error.message
    );
    let line = [left, after.split('\n').next().unwrap_or_default()].concat();
    if line.len() > LINE_LENGTH_MAX {
        return;
    }
    let _ = write!(text, "\n | {}\n | ", line.replace('\t', " "));
    // Wide characters are marked with wide dots, so that the pointer stands below the place.
    for character in left.chars() {
        text.push(if character.is_ascii() {
            '.'
        } else {
            '\u{ff0e}'
        });
    }
    let at = after.chars().next();
    text.push(if at.is_none_or(|c| c.is_ascii()) {
        '^'
    } else {
        '\u{ff3e}'
    });
}
