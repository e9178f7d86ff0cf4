//! The lines on which a document's fields stand, for errors that name a field.

use serde_saphyr::granit_parser::{Event, Parser};

/// The decoder refuses deeper documents.
const DEPTH_MAX: usize = 128;

/// A value of a YAML or JSON document.
#[derive(Debug, Clone, Default)]
pub struct Outline {
    /// In the whole text, from 1. For a field, the line of its key.
    pub line: usize,
    /// Its key, or its index in a list.
    name: String,
    children: Vec<Outline>,
}

impl Outline {
    /// Of the document that begins on `first_line` of `text`. It ends early at a syntax error.
    pub fn of(text: &str, first_line: usize) -> Outline {
        let offset = first_line.saturating_sub(1);
        let skipped = text.split_inclusive('\n').take(offset).map(str::len).sum();
        let rest = text.get(skipped..).unwrap_or_default();

        let parser = Parser::new_from_str(rest.trim_start_matches('\u{feff}'));
        let mut tokens = parser.map_while(Result::ok).filter_map(|(event, span)| {
            let token = match event {
                Event::Scalar { value, .. } => Token::Scalar(value.into_owned()),
                Event::Alias { .. } => Token::Scalar(String::new()),
                Event::MappingStart { .. } => Token::Map,
                Event::SequenceStart { .. } => Token::List,
                Event::MappingEnd { .. } | Event::SequenceEnd { .. } => Token::End,
                _ => return None,
            };
            Some((token, offset + span.start.line()))
        });

        Outline {
            line: first_line,
            ..read_value(&mut tokens, DEPTH_MAX).unwrap_or_default()
        }
    }

    /// The value at a path such as `spec.containers[0].image`, or the last one on that path that exists.
    pub fn find(&self, path: &str) -> &Outline {
        let (mut found, mut rest) = (self, path);
        loop {
            // Keys may have dots, so the longest one wins.
            let children = found.children.iter();
            let steps = children.filter_map(|child| Some((child, after_step(rest, &child.name)?)));
            match steps.min_by_key(|(_, after)| after.len()) {
                Some(step) => (found, rest) = step,
                None => return found,
            }
        }
    }
}

/// The rest of `path`, if its first step is `name`.
fn after_step<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    if let Some(bracketed) = path.strip_prefix('[') {
        return bracketed.strip_prefix(name)?.strip_prefix(']');
    }
    let rest = path.strip_prefix('.').unwrap_or(path).strip_prefix(name)?;
    (rest.is_empty() || rest.starts_with(['.', '['])).then_some(rest)
}

enum Token {
    Scalar(String),
    Map,
    List,
    End,
}

/// `None` at the end of a list or map. A scalar is named by its text, since it may be a key.
fn read_value(tokens: &mut impl Iterator<Item = (Token, usize)>, depth: usize) -> Option<Outline> {
    let depth = depth.checked_sub(1)?;
    let (token, line) = tokens.next()?;
    let mut value = Outline {
        line,
        ..Outline::default()
    };

    match token {
        Token::End => return None,
        Token::Scalar(text) => value.name = text,
        Token::List => {
            while let Some(item) = read_value(tokens, depth) {
                let name = value.children.len().to_string();
                value.children.push(Outline { name, ..item });
            }
        }
        Token::Map => {
            while let Some(key) = read_value(tokens, depth) {
                let children = read_value(tokens, depth).unwrap_or_default().children;
                value.children.push(Outline { children, ..key });
            }
        }
    }
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::parse;

    const YAML: &str = "\
{apiVersion: v1, kind: A}
---
# A comment.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: B}
- apiVersion: v1
  kind: C
  labels: &labels
    a: |
      a.b: text
    a.b: c
  copy: *labels
  ports: [1,
    {port: 2}]
";
    const JSON: &str =
        "{\"apiVersion\": \"v1\", \"kind\": \"A\"}\n\n{\n\"apiVersion\": \"v1\",\n\"kind\": \"B\"}";

    #[test]
    fn fields_have_the_lines_of_the_whole_text() {
        for (text, kind, field, line) in [
            (YAML, "A", "kind", 1),
            (YAML, "B", "", 7),
            (YAML, "C", "missing", 8),
            (YAML, "C", "labels.a", 11),
            (YAML, "C", "labels.a.b", 13),
            (YAML, "C", "labels[a.b]", 13),
            (YAML, "C", "copy.a", 14),
            (YAML, "C", "ports[1].port", 16),
            (YAML, "C", "ports[10]", 15),
            (JSON, "B", "", 3),
            (JSON, "B", "kind", 5),
        ] {
            for text in [text.to_owned(), text.replace('\n', "\r\n")] {
                let documents = parse("file", &text).unwrap();
                let document = documents.iter().find(|one| one.kind() == kind).unwrap();

                let outline = Outline::of(&text, document.line);
                let found = outline.find(&document.item).find(field);
                assert_eq!(found.line, line, "{kind} {field}");
            }
        }
    }
}
