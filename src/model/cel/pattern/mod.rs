//! Regular expressions in Go's syntax: of rules, and of schemas (`pattern`).

mod class;
#[cfg(test)]
mod tests;
mod translate;

use crate::budget::{BYTE_STEPS, CompileBudget};
use parking_lot::Mutex;
use regex::{Regex, RegexBuilder};
use std::collections::VecDeque;
use std::sync::Arc;
use translate::{FOLDED_MAX, translate};

/// Maximum size of a compiled expression. Typical ones have less than a hundred states.
const STATES_MAX: u64 = 50_000;

/// The same in bytes.
const BYTES_MAX: usize = 8 << 20;

/// Compiled expressions that are remembered.
const RECENT_MAX: usize = 64;
/// The sum of their sizes, so that they take a few megabytes.
const RECENT_STATES_MAX: u64 = 2 * STATES_MAX;
/// The cache limit of a search for one expression, in each direction.
const SEARCH_CACHE_BYTES: usize = 128 << 10;
/// Steps of compiling: for any expression, and for each of its states.
const COMPILE_STEPS: u64 = 500;
const STEPS_PER_STATE: u64 = 4;
/// Expressions with fewer states and groups, and without Unicode classes, are within the limits of the `regex` crate.
const CERTAIN_STATES_MAX: u64 = 10_000;
const CERTAIN_GROUPS_MAX: usize = 50;

/// A compiled expression.
#[derive(Debug)]
pub struct Pattern {
    source: Box<str>,
    regex: Regex,
    /// The highest cost of a comparison with one byte.
    pub states: u64,
}

impl Pattern {
    /// Fails with Go's message about the problem.
    fn compile(source: &str) -> Result<Pattern, String> {
        let translation = translate(source)?;
        if translation.states > STATES_MAX {
            return Err(format!(
                "error parsing regexp: expression too large: `{source}`"
            ));
        }
        let regex = RegexBuilder::new(&translation.pattern)
            .size_limit(BYTES_MAX)
            .dfa_size_limit(SEARCH_CACHE_BYTES)
            .build()
            .map_err(|problem| match problem {
                regex::Error::CompiledTooBig(_) => "expression too large".to_owned(),
                regex::Error::Syntax(text) if text.contains("nested") => {
                    "expression nests too deeply".to_owned()
                }
                // The only other difference: names of Unicode classes.
                _ => "it has a Unicode class that is not supported".to_owned(),
            })?;
        Ok(Pattern {
            source: source.into(),
            regex,
            states: translation.states,
        })
    }

    /// The states, and the text, which may have parts without states.
    fn size(&self) -> u64 {
        self.states.max(self.source.len() as u64)
    }

    pub fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// All matches that do not overlap.
    pub fn find_iter<'t>(&self, text: &'t str) -> impl Iterator<Item = &'t str> {
        self.regex.find_iter(text).map(|found| found.as_str())
    }
}

/// Finds what is wrong with an expression.
pub fn check(source: &str, budget: &CompileBudget) -> Result<(), String> {
    budget.spend(source.len() * BYTE_STEPS)?;
    let translation = translate(source);
    let folded = translation
        .as_ref()
        .map_or(FOLDED_MAX, |found| found.folded);
    budget.spend(folded as usize)?;
    let states = translation?.states;
    // Only these need to be compiled to find out.
    let is_doubtful = states > CERTAIN_STATES_MAX
        || source.matches('(').count() > CERTAIN_GROUPS_MAX
        || source.contains("\\p")
        || source.contains("\\P");
    if is_doubtful {
        let size = states.min(STATES_MAX) + source.len() as u64;
        budget.spend((COMPILE_STEPS + STEPS_PER_STATE * size) as usize)?;
        Pattern::compile(source)?;
    }
    Ok(())
}

/// Compiles an expression, unless it was used recently.
pub fn get(source: &str) -> Result<Arc<Pattern>, String> {
    find(source).0
}

/// The same, and the steps that compiling it took.
pub fn find(source: &str) -> (Result<Arc<Pattern>, String>, u64) {
    static RECENT: Mutex<VecDeque<Arc<Pattern>>> = Mutex::new(VecDeque::new());
    let recent = || RECENT.lock();
    if let Some(known) = recent().iter().find(|known| *known.source == *source) {
        return (Ok(known.clone()), 0);
    }
    let new = match Pattern::compile(source) {
        Ok(new) => Arc::new(new),
        Err(problem) => return (Err(problem), STATES_MAX),
    };
    let mut recent = recent();
    recent.push_front(new.clone());
    recent.truncate(RECENT_MAX);
    while recent.iter().map(|known| known.size()).sum::<u64>() > RECENT_STATES_MAX {
        recent.pop_back();
    }
    let steps = COMPILE_STEPS + new.size();
    (Ok(new), steps)
}
