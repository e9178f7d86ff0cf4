//! Bounds a report and makes its texts safe to print. The hub trusts no site to have done that. Pure.

use super::{Report, ReportedProblem, Verdict};
use coracle_diagnosis::problem::Code;

/// A hub keeps the reports of all sites in memory.
const PROBLEMS_MAX: usize = 8;
const VERSIONS_MAX: usize = 3;
const TITLE_BYTES_MAX: usize = 200;
const OBJECT_BYTES_MAX: usize = 120;
const KEY_BYTES_MAX: usize = 100;
const WORD_BYTES_MAX: usize = 40;
/// Keeps columns narrow, and sums over all sites within 32 bits.
const COUNT_MAX: u32 = 9999;

impl Report {
    /// The hub stores nothing else. Sanitizing twice changes nothing.
    pub fn sanitized(mut self) -> Report {
        let urgent = self
            .problems
            .iter()
            .filter(|problem| problem.urgent)
            .count();
        let bounded = |claimed: u32, listed: usize| {
            claimed
                .max(u32::try_from(listed).unwrap_or(u32::MAX))
                .min(COUNT_MAX)
        };
        let urgent_count = bounded(self.urgent_count, urgent);
        let watch_count = bounded(self.watch_count, self.problems.len() - urgent);
        let nodes = self.nodes.min(COUNT_MAX);

        self.problems.sort_by_key(|problem| !problem.urgent);
        let problems = self.problems.iter().take(PROBLEMS_MAX);
        let versions = self
            .versions
            .iter()
            .filter(|version| is_word(version, ".-+"));

        Report {
            verdict: match self.verdict {
                Verdict::Well if urgent_count > 0 => Verdict::Unwell,
                verdict => verdict,
            },
            problems: problems.map(ReportedProblem::sanitized).collect(),
            urgent_count,
            watch_count,
            nodes,
            ready_nodes: self.ready_nodes.min(nodes),
            versions: versions.take(VERSIONS_MAX).cloned().collect(),
            release: self.release,
            application: self.application,
            sealing_key: plain_text(&self.sealing_key, KEY_BYTES_MAX),
        }
    }
}

impl ReportedProblem {
    fn sanitized(&self) -> ReportedProblem {
        let code = if is_word(&self.code, "") {
            &self.code
        } else {
            Code::Unknown.as_str()
        };
        ReportedProblem {
            code: code.to_owned(),
            urgent: self.urgent,
            silenced: self.silenced && !self.urgent,
            object: plain_text(&self.object, OBJECT_BYTES_MAX),
            title: plain_text(&self.title, TITLE_BYTES_MAX),
        }
    }
}

fn is_word(text: &str, punctuation: &str) -> bool {
    (1..=WORD_BYTES_MAX).contains(&text.len())
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || punctuation.contains(letter))
}

/// One line of printable ASCII, without angle brackets and without anything that ends a quotation.
///
/// Coracle's own messages and the names of objects are ASCII. Allowing only that rules out terminal escapes, changes of
/// the writing direction, and invisible or look-alike characters.
pub fn plain_text(text: &str, bytes_max: usize) -> String {
    const ELLIPSIS: &str = "...";

    let mut line = String::new();
    for letter in text.trim().chars() {
        match letter {
            _ if line.len() > bytes_max => break,
            _ if letter.is_whitespace() && line.ends_with(' ') => {}
            _ if letter.is_whitespace() => line.push(' '),
            '"' | '`' => line.push('\''),
            '<' => line.push('('),
            '>' => line.push(')'),
            '…' => line.push_str(ELLIPSIS),
            '°' => {}
            _ if letter.is_ascii_graphic() => line.push(letter),
            _ => line.push('?'),
        }
    }

    if line.len() > bytes_max {
        line.truncate(bytes_max.saturating_sub(ELLIPSIS.len()));
        line.push_str(ELLIPSIS);
        line.truncate(bytes_max);
    }
    line.trim().to_owned()
}
