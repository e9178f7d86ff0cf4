//! Splits a command that is written as one string into words. No shell is involved.

use super::context::Scope;
use super::node::{Data, Node};
use crate::Error;

pub fn expand(node: &mut Node, scope: &Scope) -> Result<(), Error> {
    let Some(text) = node.text() else {
        return Ok(());
    };

    let mut words = Vec::new();
    let mut rest = text.trim_ascii_start();
    while !rest.is_empty() {
        if let Some(operator) = operator(rest) {
            let line = node.location.line;
            let message = format!(
                "as in Docker, the command of line {line} ends before `{operator}`; run it with `sh -c` to use a shell"
            );
            scope.context.warn(&node.location, message)?;
            break;
        }

        let word = node.sibling(Data::Text(take_word(&mut rest)?));
        scope.context.charge(word.bytes())?;
        words.push(word);
        rest = rest.trim_ascii_start();
    }
    node.data = Data::List(words);
    Ok(())
}

const OPERATORS: [char; 5] = [';', '&', '|', '<', '>'];

/// The shell operator that `text` starts with, also in a redirection such as `2>`.
fn operator(text: &str) -> Option<char> {
    if text
        .trim_start_matches(|c: char| c.is_ascii_digit())
        .starts_with('>')
    {
        return Some('>');
    }
    text.chars()
        .next()
        .filter(|first| OPERATORS.contains(first))
}

fn take_word(rest: &mut &str) -> Result<String, Error> {
    let unbalanced = || {
        Error::new(
            "has an unclosed quote, an unquoted parenthesis or a final `\\`; write the command as a list",
        )
    };
    let mut word = String::new();
    // The character that ends the open quote or substitution.
    let mut closer = None;
    let mut characters = rest.chars();
    while let Some(character) = characters.next() {
        match (closer, character) {
            (None, _) if character.is_ascii_whitespace() || OPERATORS.contains(&character) => break,
            (_, '\\') if closer != Some('\'') => {
                word.push(match characters.next().ok_or_else(unbalanced)? {
                    'n' => '\n',
                    't' => '\t',
                    escaped => escaped,
                });
            }
            (None, '"' | '\'') => closer = Some(character),
            (Some('"'), '"') | (Some('\''), '\'') => closer = None,
            _ => {
                // A substitution stays in the word as it is written.
                closer = match (closer, character) {
                    (None, '`') => Some('`'),
                    (None, '(') if word.ends_with('$') => Some(')'),
                    (None, '(' | ')') => return Err(unbalanced()),
                    _ => closer.filter(|closer| *closer != character),
                };
                word.push(character);
            }
        }
        *rest = characters.as_str();
    }

    if closer.is_some() {
        Err(unbalanced())
    } else {
        Ok(word)
    }
}
