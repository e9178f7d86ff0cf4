//! Keeps the values of variables out of a container's commands, which the role `view` can read.
//!
//! Such a word is in a Secret, and the command has `$(NAME)` in its place.

use super::setting::Setting;
use coracle_records::compose::WORD_PREFIX;
use std::collections::BTreeMap;

/// Ends the name of a container's Secret with such words.
pub const SECRET_SUFFIX: &str = "-commands";

/// How the kubelet reads a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// It replaces `$(NAME)` and `$$`.
    Expanded,
    /// As in hooks.
    Verbatim,
}

impl Syntax {
    pub fn quote(self, word: &str) -> String {
        match self {
            Syntax::Expanded => word.replace('$', "$$"),
            Syntax::Verbatim => word.to_owned(),
        }
    }
}

/// The secret words of one container, by the names of their variables.
#[derive(Debug, Default)]
pub struct SecretWords(BTreeMap<String, String>);

impl SecretWords {
    /// Returns the words as the pod's spec has them.
    pub fn hide(&mut self, words: &[Setting], syntax: Syntax) -> Vec<String> {
        let hide = |word: &Setting| {
            if word.is_literal() || word.text().is_empty() {
                return syntax.quote(word.text());
            }
            self.add(word.text().to_owned())
        };
        words.iter().map(hide).collect()
    }

    /// Returns the reference that stands for the word.
    pub fn add(&mut self, word: String) -> String {
        let name = format!("{WORD_PREFIX}{}", self.0.len());
        let reference = format!("$({name})");
        self.0.insert(name, word);
        reference
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub fn data(&self) -> BTreeMap<String, &[u8]> {
        let words = self.0.iter();
        words
            .map(|(name, word)| (name.clone(), word.as_bytes()))
            .collect()
    }
}
