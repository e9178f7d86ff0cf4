//! Hides secrets in free text: the values that this host's configuration has, and whatever has the form of a secret.
//! In doubt it hides too much.

use std::collections::BTreeSet;
use std::ops::Range;

pub const HIDDEN: &str = "[hidden]";

/// Shorter values occur in every text by chance.
const SECRET_BYTES_MIN: usize = 4;
/// Longer than the hash in a pod's name.
const RANDOM_BYTES_MIN: usize = 12;
/// Longer than an English word.
const WORD_BYTES_MAX: usize = 20;
/// A longer line is a dump of data.
const LINE_BYTES_MAX: usize = 4096;
/// Endings of the names of secret values.
const SECRET_NAMES: &str = "auth authorization cookie credential credentials key key-data pass passphrase passwd password \
     psk secret ssid token username";
/// Fields of log lines whose quoted values are shown.
const PUBLIC_FIELDS: [&str; 5] = ["node=", "peer=", "pod=", "namespace=", "container="];
const QUOTES: [char; 2] = ['"', '\''];

#[derive(Debug, Default)]
pub struct Redactor {
    secrets: BTreeSet<String>,
}

impl Redactor {
    pub fn learn(&mut self, secret: &str) {
        let secret = secret.trim().trim_matches(QUOTES);
        if secret.len() >= SECRET_BYTES_MIN {
            self.secrets.insert(secret.to_owned());
        }
    }

    /// Learns named secrets and the credentials in URLs. The text may have any format, and need not be valid.
    pub fn learn_from(&mut self, text: &str) {
        for line in text.split(['\n', '\0']) {
            for start in named_secrets(line) {
                let rest = line.get(start..).unwrap_or_default().trim_start();
                let value = match rest.chars().next().filter(|first| QUOTES.contains(first)) {
                    Some(quote) => rest.split(quote).nth(1),
                    None => rest.split(" #").next(),
                };
                self.learn(value.unwrap_or_default());
            }

            let urls = line
                .split_whitespace()
                .filter_map(|word| word.split_once("://"));
            for (credentials, _) in urls.filter_map(|(_, rest)| rest.rsplit_once('@')) {
                self.learn(
                    credentials
                        .split_once(':')
                        .map_or(credentials, |(_, password)| password),
                );
            }
        }
    }

    /// All rules see the original line, so that one cannot cut up what another would recognise.
    pub fn filter(&self, line: &str) -> String {
        if line.len() > LINE_BYTES_MAX {
            return HIDDEN.to_owned();
        }

        let known = self
            .secrets
            .iter()
            .flat_map(|secret| line.match_indices(secret.as_str()));
        let mut hidden: Vec<Range<usize>> = known
            .map(|(start, secret)| start..start + secret.len())
            .collect();
        hidden.extend(named_secrets(line).map(|start| start..line.len()));

        let mut start = 0;
        for word in line.split(' ') {
            let end = start + word.len();
            if is_suspect(word) {
                hidden.push(start..end);
            }
            if precedes_secret(word) {
                hidden.push(end + 1..line.len());
            }
            if let Some(offset) = opening_quote(word) {
                hidden.push(quotation(line, start + offset));
            }
            start = end + 1;
        }

        let mut shown = String::new();
        for (index, character) in line.char_indices() {
            if !hidden.iter().any(|range| range.contains(&index)) {
                shown.push(character);
            } else if !shown.ends_with(HIDDEN) {
                shown.push_str(HIDDEN);
            }
        }
        shown
    }
}

fn is_secret_name(name: &str) -> bool {
    SECRET_NAMES.split(' ').any(|ending| {
        let end = name.get(name.len().saturating_sub(ending.len())..);
        end.is_some_and(|end| end.eq_ignore_ascii_case(ending))
    })
}

/// Where the values of `password=…` and `"token": …` begin.
fn named_secrets(line: &str) -> impl Iterator<Item = usize> {
    line.match_indices([':', '=']).filter_map(|(index, _)| {
        let (before, after) = line.split_at_checked(index)?;
        let name = before.trim_end_matches([' ', '"', '\'', '\\']);
        (is_secret_name(name) && !after.starts_with("::")).then_some(index + 1)
    })
}

/// Parsers quote a line of their input after a bar.
fn precedes_secret(word: &str) -> bool {
    matches!(word, "Bearer" | "Basic" | "|") || (word.starts_with("--") && is_secret_name(word))
}

/// A URL is hidden as a whole, because any part of a webhook's may be its secret.
fn is_suspect(word: &str) -> bool {
    let has_query = word.contains('?') && word.contains('=');
    let mut runs = word.split(|character: char| !character.is_ascii_alphanumeric());
    word.contains("://")
        || word.contains('@')
        || has_query
        || word.ends_with("==")
        || runs.any(looks_random)
}

/// Whether these letters and digits are neither a number, a word, nor words in camel case.
fn looks_random(run: &str) -> bool {
    let digits = run.bytes().filter(u8::is_ascii_digit).count();
    let capitals = run.bytes().filter(u8::is_ascii_uppercase).count();
    if run.len() < RANDOM_BYTES_MIN {
        false
    } else if digits == run.len() || capitals == run.len() || digits + capitals == 0 {
        run.len() > WORD_BYTES_MAX
    } else {
        digits > 0 || capitals * 3 > run.len()
    }
}

/// Errors quote the input that they refuse. An apostrophe opens no quotation.
fn opening_quote(word: &str) -> Option<usize> {
    let (before, after) = word.split_at_checked(word.find(QUOTES)?)?;
    let is_inside_or_last = before.ends_with(char::is_alphanumeric);
    let is_public = PUBLIC_FIELDS.contains(&before) && after.matches(QUOTES).count() == 2;
    (!is_inside_or_last && !is_public).then_some(before.len())
}

/// Reaches to the line's last quotation mark of the same kind, because the text may itself have some.
fn quotation(line: &str, start: usize) -> Range<usize> {
    let mark = line.get(start..=start).unwrap_or_default();
    let last = line.rfind(mark).filter(|last| *last > start);
    start..last.map_or(line.len(), |last| last + 1)
}
