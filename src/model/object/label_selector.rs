//! Label selectors: equality, sets, existence and numeric comparison.

use super::names::{check_label_value, check_qualified};
use crate::json_fields::FieldsMut;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Deref;

/// Maximum number of requirements in a selector; bounds the work per object.
const REQUIREMENTS_MAX: usize = 1000;

/// A parsed label selector (`app=web,tier in (a,b),!old`).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LabelSelector {
    requirements: Vec<Requirement>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Requirement {
    key: String,
    test: Condition,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Condition {
    Exists,
    DoesNotExist,
    In(Vec<String>),
    NotIn(Vec<String>),
    GreaterThan(i64),
    LessThan(i64),
}

impl Condition {
    fn accepts(&self, label: Option<&str>) -> bool {
        let number = || label.and_then(|text| text.parse::<i64>().ok());
        match self {
            Condition::Exists => label.is_some(),
            Condition::DoesNotExist => label.is_none(),
            Condition::In(values) => label.is_some_and(|label| values.iter().any(|v| v == label)),
            Condition::NotIn(values) => {
                !label.is_some_and(|label| values.iter().any(|v| v == label))
            }
            Condition::GreaterThan(bound) => number().is_some_and(|number| number > *bound),
            Condition::LessThan(bound) => number().is_some_and(|number| number < *bound),
        }
    }
}

impl LabelSelector {
    /// Parses the `labelSelector` query parameter. Errors use upstream's wording.
    pub fn parse(text: &str) -> Result<LabelSelector, String> {
        let mut parser = Parser {
            tokens: tokens(text),
            at: 0,
        };
        let mut requirements = Vec::new();
        while parser.peek() != &Token::End {
            if requirements.len() == REQUIREMENTS_MAX {
                return Err(format!("more than {REQUIREMENTS_MAX} requirements"));
            }
            requirements.push(parser.requirement()?);
            match parser.next() {
                Token::End => break,
                Token::Comma => {
                    if !matches!(parser.peek(), Token::Word(_) | Token::Not) {
                        return Err(format!(
                            "found '{}', expected: identifier after ','",
                            parser.peek().text()
                        ));
                    }
                }
                other => {
                    return Err(format!(
                        "found '{}', expected: ',' or 'end of string'",
                        other.text()
                    ));
                }
            }
        }
        Ok(LabelSelector { requirements })
    }

    /// Parses the selector field of an object: `{matchLabels, matchExpressions}`.
    pub fn from_json(selector: &Value) -> Result<LabelSelector, String> {
        let mut requirements = Vec::new();
        for (key, value) in super::json_fields::map(selector, "/matchLabels") {
            let value = value
                .as_str()
                .ok_or_else(|| format!("matchLabels[{key}] must be a string"))?;
            requirements.push(requirement(key, Condition::In(vec![value.into()]))?);
        }
        for expression in super::json_fields::list(selector, "/matchExpressions") {
            let key = super::json_fields::text(expression, "/key");
            let values: Vec<String> = super::json_fields::list(expression, "/values")
                .iter()
                .filter_map(|value| value.as_str().map(str::to_owned))
                .collect();
            let test = match (
                super::json_fields::text(expression, "/operator"),
                values.is_empty(),
            ) {
                ("In", false) => Condition::In(values),
                ("NotIn", false) => Condition::NotIn(values),
                ("Exists", true) => Condition::Exists,
                ("DoesNotExist", true) => Condition::DoesNotExist,
                ("In" | "NotIn", true) => {
                    return Err("must be specified when `operator` is 'In' or 'NotIn'".into());
                }
                ("Exists" | "DoesNotExist", false) => {
                    return Err(
                        "may not be specified when `operator` is 'Exists' or 'DoesNotExist'".into(),
                    );
                }
                (operator, _) => {
                    return Err(format!(
                        "\"{operator}\" is not a valid label selector operator"
                    ));
                }
            };
            requirements.push(requirement(key, test)?);
        }
        if requirements.len() > REQUIREMENTS_MAX {
            return Err(format!("more than {REQUIREMENTS_MAX} requirements"));
        }
        Ok(LabelSelector { requirements })
    }

    /// Converts to the selector field of an object: `{matchLabels, matchExpressions}`. `None` if it has a numeric
    /// comparison, which that form does not support.
    pub fn to_json(&self) -> Option<Value> {
        let mut selector = serde_json::Map::new();
        for Requirement { key, test } in &self.requirements {
            let (operator, values) = match test {
                Condition::In(values) => match values.as_slice() {
                    [only] => {
                        selector.entry("matchLabels").or_insert_with(|| json!({}))[key] =
                            json!(only);
                        continue;
                    }
                    values => ("In", values),
                },
                Condition::NotIn(values) => ("NotIn", values.as_slice()),
                Condition::Exists => ("Exists", &[][..]),
                Condition::DoesNotExist => ("DoesNotExist", &[][..]),
                Condition::GreaterThan(_) | Condition::LessThan(_) => return None,
            };
            let mut expression = json!({"key": key, "operator": operator});
            if !values.is_empty() {
                expression.set("values", json!(values));
            }
            if let Some(list) = selector
                .entry("matchExpressions")
                .or_insert_with(|| json!([]))
                .as_array_mut()
            {
                list.push(expression);
            }
        }
        Some(Value::Object(selector))
    }

    /// Whether it matches everything.
    pub fn is_empty(&self) -> bool {
        self.requirements.is_empty()
    }

    /// The labels, with their values, that every matching object has.
    pub fn required_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.requirements
            .iter()
            .filter_map(|requirement| match &requirement.test {
                Condition::In(values) if values.len() == 1 => {
                    Some((requirement.key.as_str(), values.first()?.as_str()))
                }
                _ => None,
            })
    }

    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.matches_with(|key| labels.get(key).map(String::as_str))
    }

    /// Matches the `metadata.labels` of an object.
    pub fn matches_object(&self, object: &Value) -> bool {
        let labels = super::json_fields::map(object, "/metadata/labels");
        self.matches_with(|key| labels.get(key).and_then(Value::as_str))
    }

    /// The same without decoding the object.
    pub fn matches_json(&self, json: &[u8]) -> bool {
        use super::json_text::{at, field, string};
        self.is_empty() || {
            let labels = at(json, "/metadata/labels").unwrap_or_default();
            self.matches_with(|key| string(field(labels, key)?))
        }
    }

    fn matches_with<Text: Deref<Target = str>>(
        &self,
        label: impl Fn(&str) -> Option<Text>,
    ) -> bool {
        self.requirements
            .iter()
            .all(|requirement| requirement.test.accepts(label(&requirement.key).as_deref()))
    }
}

/// Formats an object's selector field as text that can be parsed again, in the order of its keys (`a=b,tier in
/// (x,y),!old`); empty if it matches everything.
pub fn written(selector: &Value) -> String {
    use super::json_fields::{list, map, text};
    let mut parts: Vec<(&str, String)> = map(selector, "/matchLabels")
        .iter()
        .map(|(key, value)| {
            let value = value.as_str().unwrap_or_default();
            (key.as_str(), format!("{key}={value}"))
        })
        .collect();
    for expression in list(selector, "/matchExpressions") {
        let key = text(expression, "/key");
        let mut values: Vec<&str> = list(expression, "/values")
            .iter()
            .filter_map(Value::as_str)
            .collect();
        values.sort_unstable();
        let values = values.join(",");
        let part = match text(expression, "/operator") {
            "In" => format!("{key} in ({values})"),
            "NotIn" => format!("{key} notin ({values})"),
            "Exists" => key.to_owned(),
            _ => format!("!{key}"),
        };
        parts.push((key, part));
    }
    parts.sort_by(|one, other| one.0.cmp(other.0));
    let parts: Vec<String> = parts.into_iter().map(|(_, part)| part).collect();
    parts.join(",")
}

fn requirement(key: &str, test: Condition) -> Result<Requirement, String> {
    check_qualified(key).map_err(|rule| format!("key: Invalid value: {key:?}: {rule}"))?;
    if let Condition::In(values) | Condition::NotIn(values) = &test {
        for (index, value) in values.iter().enumerate() {
            check_label_value(value).map_err(|rule| {
                format!("values[{index}][{key}]: Invalid value: {value:?}: {rule}")
            })?;
        }
    }
    Ok(Requirement {
        key: key.into(),
        test,
    })
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    Word(String),
    Not,
    Equals,
    NotEquals,
    Greater,
    Less,
    Open,
    Close,
    Comma,
    Unknown(String),
    End,
}

impl Token {
    fn text(&self) -> &str {
        match self {
            Token::Word(text) | Token::Unknown(text) => text,
            Token::Not => "!",
            Token::Equals => "=",
            Token::NotEquals => "!=",
            Token::Greater => ">",
            Token::Less => "<",
            Token::Open => "(",
            Token::Close => ")",
            Token::Comma => ",",
            Token::End => "",
        }
    }
}

fn tokens(text: &str) -> Vec<Token> {
    const SPECIAL: [char; 7] = ['=', '!', '(', ')', ',', '>', '<'];
    let special = |c: char| SPECIAL.contains(&c);
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let length = if special(first) {
            let operator = |c: char| matches!(c, '=' | '!' | '>' | '<');
            if operator(first) {
                rest.find(|c| !operator(c)).unwrap_or(rest.len())
            } else {
                1
            }
        } else {
            rest.find(|c: char| special(c) || c.is_whitespace())
                .unwrap_or(rest.len())
        };
        let (token, remaining) = rest.split_at(length);
        tokens.push(match token {
            "=" | "==" => Token::Equals,
            "!=" => Token::NotEquals,
            "!" => Token::Not,
            ">" => Token::Greater,
            "<" => Token::Less,
            "(" => Token::Open,
            ")" => Token::Close,
            "," => Token::Comma,
            _ if special(first) => Token::Unknown(token.into()),
            _ => Token::Word(token.into()),
        });
        rest = remaining.trim_start();
    }
    tokens.push(Token::End);
    tokens
}

struct Parser {
    tokens: Vec<Token>,
    at: usize,
}

impl Parser {
    fn peek(&self) -> &Token {
        self.tokens.get(self.at).unwrap_or(&Token::End)
    }

    fn next(&mut self) -> Token {
        let token = self.peek().clone();
        self.at += 1;
        token
    }

    fn requirement(&mut self) -> Result<Requirement, String> {
        let negated = self.peek() == &Token::Not;
        if negated {
            self.next();
        }
        let key = match self.next() {
            Token::Word(key) => key,
            other => {
                return Err(format!(
                    "unable to parse requirement: found '{}', expected: identifier",
                    other.text()
                ));
            }
        };
        if negated {
            return requirement(&key, Condition::DoesNotExist);
        }
        let test = match self.peek().clone() {
            Token::End | Token::Comma => Condition::Exists,
            Token::Equals => Condition::In(vec![self.value()]),
            Token::NotEquals => Condition::NotIn(vec![self.value()]),
            Token::Greater => Condition::GreaterThan(self.number()?),
            Token::Less => Condition::LessThan(self.number()?),
            Token::Word(word) if word == "in" => Condition::In(self.set()?),
            Token::Word(word) if word == "notin" => Condition::NotIn(self.set()?),
            other => {
                return Err(format!(
                    "unable to parse requirement: found '{}', expected: in, notin, =, ==, !=, gt, lt",
                    other.text()
                ));
            }
        };
        requirement(&key, test)
    }

    /// The value after an operator; empty if there is none (`key=`).
    fn value(&mut self) -> String {
        self.next();
        match self.peek().clone() {
            Token::Word(value) => {
                self.next();
                value
            }
            _ => String::new(),
        }
    }

    fn number(&mut self) -> Result<i64, String> {
        let value = self.value();
        value
            .parse()
            .map_err(|_| format!("values[0]: Invalid value: {value:?}: for 'Gt', 'Lt' operators, the value must be an integer"))
    }

    fn set(&mut self) -> Result<Vec<String>, String> {
        self.next();
        let open = self.next();
        if open != Token::Open {
            return Err(format!(
                "unable to parse requirement: found '{}' expected: '('",
                open.text()
            ));
        }
        let mut values = Vec::new();
        loop {
            // `(a,,b)` and `()` contain the empty value, as upstream.
            values.push(match self.peek().clone() {
                Token::Word(value) => {
                    self.next();
                    value
                }
                _ => String::new(),
            });
            match self.next() {
                Token::Comma => {}
                Token::Close => return Ok(values),
                other => {
                    return Err(format!(
                        "unable to parse requirement: found '{}', expected: ',' or ')'",
                        other.text()
                    ));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn matches() {
        let object =
            json!({"metadata": {"labels": {"app": "web", "tier": "a", "n": "5", "in": "x"}}});
        for (text, want) in [
            ("", true),
            ("app", true),
            ("!app", false),
            ("! old", true),
            ("app=web", true),
            ("app == web", true),
            ("app!=web", false),
            ("old!=web", true),
            ("app=web,tier=b", false),
            ("tier in (a,b)", true),
            ("tier in ( b )", false),
            ("tier notin (b,c),app", true),
            ("old notin (b)", true),
            ("old in ()", false),
            ("n>4,n<6", true),
            ("n>5", false),
            ("app>1", false),
            ("app=", false),
            ("in in (x)", true),
        ] {
            let selector = LabelSelector::parse(text).unwrap();
            assert_eq!(selector.matches_object(&object), want, "{text}");
        }
    }

    #[test]
    fn formats_back_to_the_same_selector() {
        let selector = json!({
            "matchLabels": {"b": "2", "a": "1"},
            "matchExpressions": [
                {"key": "tier", "operator": "In", "values": ["y", "x"]},
                {"key": "old", "operator": "DoesNotExist"},
                {"key": "k", "operator": "Exists"},
                {"key": "n", "operator": "NotIn", "values": ["z"]},
            ]
        });
        let text = written(&selector);
        assert_eq!(text, "a=1,b=2,k,n notin (z),!old,tier in (x,y)");
        assert!(LabelSelector::parse(&text).is_ok());
        assert_eq!(written(&json!({})), "");
    }

    #[test]
    fn refuses() {
        for text in [
            "=a", "a b", "a in b", "a in (b", "a=b,", ",a", "a=b c", "a!", "a=!b", "-a=b", "a=b/c",
            "a>x", "!", "a===b",
        ] {
            assert!(LabelSelector::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn from_objects() {
        let selector = LabelSelector::from_json(&json!({
            "matchLabels": {"app": "web"},
            "matchExpressions": [{"key": "tier", "operator": "NotIn", "values": ["b"]}, {"key": "old", "operator": "DoesNotExist"}]
        }))
        .unwrap();
        assert_eq!(
            selector,
            LabelSelector::parse("app=web,tier notin (b),!old").unwrap()
        );
        assert!(
            LabelSelector::from_json(
                &json!({"matchExpressions": [{"key": "a", "operator": "In"}]})
            )
            .is_err()
        );
        assert!(
            LabelSelector::from_json(
                &json!({"matchExpressions": [{"key": "a", "operator": "Like"}]})
            )
            .is_err()
        );
    }

    proptest! {
        #[test]
        fn never_panics(text in "[a-c=!()<>, in]{0,30}|.{0,20}") {
            let _ = LabelSelector::parse(&text);
        }
    }
}
