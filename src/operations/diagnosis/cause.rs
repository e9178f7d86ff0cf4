//! A cause, and the report that prints causes.

use serde::{Deserialize, Serialize};
use std::fmt::Write;

/// Messages of the node or the registry are cut at this length; `describe` shows them in full.
const MESSAGE_CHARS_MAX: usize = 400;

/// How to fix a cause: advice in words, or a command to type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Fix {
    Advice(String),
    Command(String),
}

impl std::fmt::Display for Fix {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Fix::Advice(advice) => write!(f, "fix: {advice}"),
            Fix::Command(command) => write!(f, "$ {command}"),
        }
    }
}

/// The causes of a pod for which a client has its own words or remedy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PodFault {
    ImageMissing,
    ImageNameInvalid,
    /// A container exits, and is restarted.
    Crashing,
    OutOfMemory,
    #[default]
    #[serde(other)]
    Other,
}

/// One reason why an object is not healthy. Texts are sentences without a capital and a full stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Cause {
    pub problem: String,
    /// Deeper reasons: each explains the one before.
    pub because: Vec<String>,
    /// The original message of the node, the scheduler or the registry.
    pub message: String,
    pub fix: Vec<Fix>,
    /// The container that a pod's cause is about.
    #[serde(skip)]
    pub container: Option<String>,
    #[serde(skip)]
    pub fault: PodFault,
}

impl Cause {
    pub fn new(summary: impl Into<String>) -> Cause {
        Cause {
            problem: summary.into(),
            because: Vec::new(),
            message: String::new(),
            fix: Vec::new(),
            container: None,
            fault: PodFault::Other,
        }
    }

    pub fn in_container(mut self, name: &str) -> Cause {
        self.container = Some(name.to_owned());
        self
    }

    pub fn with_fault(mut self, fault: PodFault) -> Cause {
        self.fault = fault;
        self
    }

    pub fn because(mut self, why: impl Into<String>) -> Cause {
        self.because.push(why.into());
        self
    }

    /// An empty message adds nothing.
    pub fn said(mut self, message: &str) -> Cause {
        let line = message.replace(char::is_control, " ");
        let mut letters = line.trim().chars();
        self.message = letters.by_ref().take(MESSAGE_CHARS_MAX).collect();
        self.message.extend(letters.next().map(|_| '…'));
        self
    }

    pub fn mend(mut self, advice: impl Into<String>) -> Cause {
        self.fix.push(Fix::Advice(advice.into()));
        self
    }

    pub fn disk_full(self) -> Cause {
        self.because("the node's disk is full")
            .mend("remove images or files")
            .command("coracle image ls")
    }

    pub fn command(mut self, command: impl Into<String>) -> Cause {
        self.fix.push(Fix::Command(command.into()));
        self
    }
}

/// Capitalises the first letter and ends the text with a full stop.
pub fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    let first: String = letters
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .collect();
    let stop = if text.ends_with(['.', '!', '?', ':']) {
        ""
    } else {
        "."
    };
    format!("{first}{}{stop}", letters.as_str())
}

/// A report: headline, causes and notes.
pub fn report(headline: &str, causes: &[Cause], notes: Vec<String>) -> String {
    let mut out = String::new();
    // Writing into a String cannot fail.
    let _ = writeln!(out, "{headline}");
    for (index, cause) in causes.iter().enumerate() {
        let _ = writeln!(out, "\n{}. {}", index + 1, sentence(&cause.problem));
        for why in &cause.because {
            let _ = writeln!(out, "   because {}", why.trim_end_matches('.'));
        }
        if !cause.message.is_empty() {
            let _ = writeln!(out, "   message: {}", cause.message);
        }
        write_fixes(&mut out, &cause.fix);
    }
    if !notes.is_empty() {
        out.push('\n');
    }
    for note in notes {
        let _ = writeln!(out, "note: {}", sentence(&note));
    }
    out
}

/// Each command stands below its advice.
pub(crate) fn write_fixes(out: &mut String, fixes: &[Fix]) {
    for fix in fixes {
        let _ = match fix {
            Fix::Advice(_) => writeln!(out, "   {fix}"),
            Fix::Command(_) => writeln!(out, "        {fix}"),
        };
    }
}

/// The administrator's own shell must not expand a pod's text.
pub fn shell_word(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./=:,@".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
