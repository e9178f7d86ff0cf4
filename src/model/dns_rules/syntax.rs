//! Splits the text of a Corefile into directives.

use crate::issue::{LineError, Quoted, Reason};

/// A server block, a plugin, and its options.
const DEPTH_MAX: usize = 3;

/// The words of a line, and the lines in the braces after them.
#[derive(Debug, Default)]
pub struct Directive<'a> {
    pub line: usize,
    pub words: Vec<&'a str>,
    pub has_brace: bool,
    pub body: Vec<Directive<'a>>,
}

impl<'a> Directive<'a> {
    pub fn name(&self) -> &'a str {
        self.words.first().copied().unwrap_or_default()
    }

    pub fn arguments(&self) -> &[&'a str] {
        self.words.get(1..).unwrap_or_default()
    }

    pub fn quoted(&self) -> Quoted {
        self.words.join(" ").as_str().into()
    }

    pub fn unsupported(&self) -> LineError {
        Reason::Unsupported(self.quoted()).at(self.line)
    }

    pub fn expected(&self, what: &'static str) -> LineError {
        Reason::Expected(what, self.quoted()).at(self.line)
    }
}

/// Parsing goes on after an error, so that the caller can still tell which names were meant.
#[derive(Default)]
pub struct Corefile<'a> {
    pub directives: Vec<Directive<'a>>,
    pub error: Option<LineError>,
    /// The directives whose closing brace has not come yet.
    open: Vec<Directive<'a>>,
}

impl<'a> Corefile<'a> {
    pub fn parse(text: &'a str) -> Corefile<'a> {
        let mut file = Corefile::default();
        for (text, line) in text.lines().zip(1..) {
            file.add_line(text, line);
        }

        while let Some(directive) = file.open.pop() {
            file.fail(Reason::Unbalanced, directive.line);
            file.siblings().push(directive);
        }
        file
    }

    fn add_line(&mut self, text: &'a str, line: usize) {
        let mut rest = text.trim_start_matches(is_space);
        let mut continues = false;
        while !rest.is_empty() && !rest.starts_with('#') {
            let (word, after) = split_word(rest).unwrap_or_else(|| {
                self.fail(Reason::Unbalanced, line);
                (rest, "")
            });
            match word {
                "{" => self.open_block(line),
                "}" => match self.open.pop() {
                    Some(directive) => self.siblings().push(directive),
                    None => self.fail(Reason::Unbalanced, line),
                },
                _ => self.add_word(word, line, continues),
            }

            continues = !matches!(word, "{" | "}");
            rest = after.trim_start_matches(is_space);
        }
    }

    fn add_word(&mut self, word: &'a str, line: usize, continues: bool) {
        let siblings = self.siblings();
        match siblings.last_mut() {
            Some(directive) if continues => directive.words.push(word),
            _ => siblings.push(Directive {
                line,
                words: vec![word],
                ..Directive::default()
            }),
        }
    }

    fn open_block(&mut self, line: usize) {
        if self.open.len() + 1 >= DEPTH_MAX {
            return self.fail(Reason::TooDeep, line);
        }
        match self.siblings().pop_if(|last| last.body.is_empty()) {
            Some(directive) => self.open.push(Directive {
                has_brace: true,
                ..directive
            }),
            None => self.fail(Reason::Unbalanced, line),
        }
    }

    fn siblings(&mut self) -> &mut Vec<Directive<'a>> {
        match self.open.last_mut() {
            Some(parent) => &mut parent.body,
            None => &mut self.directives,
        }
    }

    fn fail(&mut self, reason: Reason, line: usize) {
        self.error.get_or_insert(reason.at(line));
    }
}

/// Includes the byte order mark.
fn is_space(letter: char) -> bool {
    letter.is_whitespace() || letter == '\u{feff}'
}

/// The first word and the rest. `None`: a quote does not end.
fn split_word(text: &str) -> Option<(&str, &str)> {
    if let Some(quoted) = text.strip_prefix('"') {
        return quoted.split_once('"');
    }
    let end = text.find(|letter| is_space(letter) || letter == '#');
    text.split_at_checked(end.unwrap_or(text.len()))
}
