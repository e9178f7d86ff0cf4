//! Regular expressions in kustomizations.

use anyhow::{Context, ensure};
use regex::bytes::{Regex, RegexBuilder};

/// Longest expression, and its largest compiled form.
const SOURCE_BYTES_MAX: usize = 4096;
const BYTES_MAX: usize = 256 << 10;

/// Names are ASCII, so classes such as `\d` need no Unicode tables.
pub fn compile(pattern: &str) -> Result<Regex, anyhow::Error> {
    ensure!(
        pattern.len() <= SOURCE_BYTES_MAX,
        "a regular expression is longer than {SOURCE_BYTES_MAX} bytes"
    );
    RegexBuilder::new(pattern)
        .unicode(false)
        .size_limit(BYTES_MAX)
        .build()
        .with_context(|| format!("the regular expression {pattern:?}"))
}
