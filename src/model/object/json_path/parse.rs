//! Parses templates of kubectl's JSONPath dialect.

use serde_json::{Number, Value, json};

/// Longest template.
const BYTES_MAX: usize = 64 << 10;
/// Deepest nesting of filters and unions; kubectl's syntax allows no useful third level.
const DEPTH_MAX: usize = 4;

/// An expression between a pair of braces, or a text between two of them.
pub type Action = Vec<Step>;

#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// A text between quotes or outside of braces.
    Text(Value),
    /// A number or a truth value.
    Literal(Value),
    Field(String),
    /// `.*`
    Wildcard,
    /// `..`
    Recursive,
    Slice(Slice),
    Union(Vec<Action>),
    Filter(Filter),
    /// `range`: the actions up to `end` are repeated for each value.
    Range,
    End,
    /// Any other word; an error once it is evaluated.
    Unknown(String),
}

/// `[from:to:step]`, `[index]` or `[*]`
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Slice {
    pub from: Option<i64>,
    pub to: Option<i64>,
    pub step: Option<i64>,
    /// Selects the single item at `from`.
    pub single: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Filter {
    pub left: Action,
    /// Operator and right side; without them, the left side must exist.
    pub comparison: Option<(String, Action)>,
}

pub fn template(text: &str) -> Result<Vec<Action>, String> {
    if text.len() > BYTES_MAX {
        return Err(format!("the template is longer than {BYTES_MAX} bytes"));
    }
    let mut actions = Vec::new();
    let mut rest = text;
    while let Some((before, inside)) = rest.split_once('{') {
        if !before.is_empty() {
            actions.push(vec![Step::Text(json!(before))]);
        }
        let (action, after) = action(inside, DEPTH_MAX)?;
        actions.push(action);
        rest = after;
    }
    if !rest.is_empty() {
        actions.push(vec![Step::Text(json!(rest))]);
    }
    Ok(actions)
}

/// Parses up to the closing brace; returns the text behind it too.
fn action(text: &str, depth: usize) -> Result<(Action, &str), String> {
    let mut steps = Vec::new();
    let mut rest = text;
    loop {
        if let Some(after) = rest.strip_prefix('}') {
            return Ok((steps, after));
        }
        if let Some(after) = rest.strip_prefix("[?(") {
            let (step, after) = filter(after, depth)?;
            steps.push(step);
            rest = after;
            continue;
        }
        if let Some(after) = rest.strip_prefix("..") {
            if steps.last() == Some(&Step::Recursive) {
                return Err("invalid multiple recursive descent".to_owned());
            }
            steps.push(Step::Recursive);
            rest = after;
            if rest.starts_with(is_word) {
                let (step, after) = field(rest);
                steps.push(step);
                rest = after;
            }
            continue;
        }
        let mut letters = rest.chars();
        let first = letters.next();
        let after = letters.as_str();
        let step;
        (step, rest) = match first {
            None | Some('\r' | '\n') => return Err("unclosed action".to_owned()),
            // The current object is where every path starts.
            Some(' ' | '@' | '$') => {
                rest = after;
                continue;
            }
            Some('[') => {
                let (found, after) = bracket(after, depth)?;
                steps.extend(found);
                rest = after;
                continue;
            }
            Some(quote @ ('"' | '\'')) => quoted(after, quote)?,
            Some('.') => field(after),
            Some('+' | '-' | '0'..='9') => number(rest)?,
            Some(letter) if is_word(letter) => word(rest),
            Some(other) if other.is_control() => {
                return Err(format!(
                    "unrecognized character in action: U+{:04X}",
                    u32::from(other)
                ));
            }
            Some(other) => {
                return Err(format!(
                    "unrecognized character in action: U+{:04X} '{other}'",
                    u32::from(other)
                ));
            }
        };
        steps.push(step);
    }
}

fn is_word(letter: char) -> bool {
    letter == '_' || letter.is_alphanumeric()
}

/// Whether a name ends before this character.
fn is_terminator(letter: char) -> bool {
    matches!(
        letter,
        ' ' | '\t' | '\r' | '\n' | '.' | ',' | '[' | ']' | '$' | '@' | '{' | '}'
    )
}

/// A field's name, in which a backslash makes the next character part of the name.
fn field(text: &str) -> (Step, &str) {
    let mut escaped = false;
    let end = text.find(|letter| {
        let ends = !escaped && is_terminator(letter);
        escaped = !escaped && letter == '\\';
        ends
    });
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    let step = match name {
        "*" => Step::Wildcard,
        _ => Step::Field(name.replace('\\', "")),
    };
    (step, rest)
}

fn word(text: &str) -> (Step, &str) {
    let (name, rest) = text.split_at(text.find(is_terminator).unwrap_or(text.len()));
    let step = match name {
        "true" => Step::Literal(json!(true)),
        "false" => Step::Literal(json!(false)),
        "range" => Step::Range,
        "end" => Step::End,
        _ => Step::Unknown(name.to_owned()),
    };
    (step, rest)
}

fn number(text: &str) -> Result<(Step, &str), String> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let rest = digits.trim_start_matches(|letter: char| letter == '.' || letter.is_ascii_digit());
    let number = text.strip_suffix(rest).unwrap_or(text);
    let whole = number.parse::<i64>().ok().map(Number::from);
    let parsed = whole.or_else(|| number.parse().ok().and_then(Number::from_f64));
    let parsed = parsed.ok_or_else(|| format!("cannot parse number {number}"))?;
    Ok((Step::Literal(Value::Number(parsed)), rest))
}

/// Splits at the closing quote. As in kubectl, a quote after a backslash never closes.
fn split_at_quote(text: &str, quote: char) -> Option<(&str, &str)> {
    let mut before = None;
    text.split_once(|letter| before.replace(letter) != Some('\\') && letter == quote)
}

fn quoted(text: &str, quote: char) -> Result<(Step, &str), String> {
    let parts = split_at_quote(text, quote).filter(|(inside, _)| !inside.contains('\n'));
    let (inside, rest) = parts.ok_or("unterminated quoted string")?;
    let unescaped = unescape(inside, quote)
        .ok_or_else(|| format!("unquote string {quote}{inside}{quote} error invalid syntax"))?;
    Ok((Step::Text(json!(unescaped)), rest))
}

/// Resolves Go's escape sequences.
fn unescape(text: &str, quote: char) -> Option<String> {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, escape)) = rest.split_once('\\') {
        plain.push_str(before);
        let mut letters = escape.chars();
        let kind = letters.next()?;
        rest = letters.as_str();
        let (digits, radix) = match kind {
            'x' => (2, 16),
            'u' => (4, 16),
            'U' => (8, 16),
            '0'..='7' => {
                rest = escape;
                (3, 8)
            }
            _ => {
                plain.push(match kind {
                    'a' => '\x07',
                    'b' => '\x08',
                    'f' => '\x0c',
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    'v' => '\x0b',
                    '\\' => '\\',
                    _ if kind == quote => quote,
                    _ => return None,
                });
                continue;
            }
        };
        let (code, after) = rest.split_at_checked(digits)?;
        // `from_str_radix` would accept a sign.
        let code = code
            .chars()
            .all(|digit| digit.is_digit(radix))
            .then_some(code)?;
        plain.push(char::from_u32(u32::from_str_radix(code, radix).ok()?)?);
        rest = after;
    }
    plain.push_str(rest);
    Some(plain)
}

/// Parses what follows a `[`: a union, a quoted name or a slice.
fn bracket(text: &str, depth: usize) -> Result<(Vec<Step>, &str), String> {
    let parts = text
        .split_once(']')
        .filter(|(inside, _)| !inside.contains('\n'));
    let (inside, rest) = parts.ok_or("unterminated array")?;
    if inside.contains(',') {
        let members = inside
            .split(',')
            .map(|member| nested(&format!("[{}]", member.trim_matches(' ')), depth));
        return Ok((vec![Step::Union(members.collect::<Result<_, _>>()?)], rest));
    }
    let name = inside
        .strip_prefix('\'')
        .and_then(|name| name.strip_suffix('\''));
    if let Some(name) = name.filter(|name| !name.contains('\'')) {
        return Ok((nested(&format!(".{name}"), depth)?, rest));
    }
    Ok((vec![Step::Slice(slice(inside)?)], rest))
}

/// Parses a part of an action as an action of its own.
fn nested(text: &str, depth: usize) -> Result<Action, String> {
    if depth == 0 {
        return Err("nested too deep".to_owned());
    }
    Ok(action(&format!("{text}}}"), depth - 1)?.0)
}

fn slice(text: &str) -> Result<Slice, String> {
    if text == "*" {
        return Ok(Slice::default());
    }
    let invalid = || format!("invalid array index {text}");
    let mut numbers = [None; 3];
    let mut count = 0;
    for part in text.split(':') {
        let digits = part.strip_prefix('-').unwrap_or(part);
        let place = numbers.get_mut(count).ok_or_else(invalid)?;
        if !digits.chars().all(|digit| digit.is_ascii_digit()) {
            return Err(invalid());
        }
        if !part.is_empty() {
            let number = part.parse();
            *place = Some(number.map_err(|_| format!("array index {part} is not a number"))?);
        }
        count += 1;
    }
    let [from, to, step] = numbers;
    Ok(Slice {
        from,
        to,
        step,
        single: count == 1,
    })
}

/// Parses what follows a `[?(`.
fn filter(text: &str, depth: usize) -> Result<(Step, &str), String> {
    let (inside, rest) = split_filter(text).ok_or("unterminated filter")?;
    let rest = rest.strip_prefix(']').ok_or("unclosed array expect ]")?;
    let is_sign = |letter: char| matches!(letter, '!' | '<' | '>' | '=');
    let sides = inside
        .find(is_sign)
        .filter(|start| *start > 0)
        .map(|start| {
            let (left, right) = inside.split_at(start);
            let signs = right.find(|letter| !is_sign(letter));
            (left, right.split_at(signs.unwrap_or(right.len() - 1)))
        })
        .filter(|(_, (operator, _))| !operator.is_empty());
    let filter = match sides {
        None => Filter {
            left: nested(inside, depth)?,
            comparison: None,
        },
        Some((left, (operator, right))) => Filter {
            left: nested(left, depth)?,
            comparison: Some((operator.to_owned(), nested(right, depth)?)),
        },
    };
    Ok((Step::Filter(filter), rest))
}

/// Splits at the first `)` outside of the first quoted text.
fn split_filter(text: &str) -> Option<(&str, &str)> {
    let mut letters = text.chars();
    let rest = match letters.find(|letter| matches!(letter, '"' | '\'' | ')'))? {
        ')' => letters.as_str(),
        quote => {
            split_at_quote(letters.as_str(), quote)?
                .1
                .split_once(')')?
                .1
        }
    };
    let inside = text.strip_suffix(rest)?.strip_suffix(')')?;
    (!inside.contains('\n')).then_some((inside, rest))
}
