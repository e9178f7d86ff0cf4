//! The part of Go's templates that `--format` has: fields, `if`, `range`, pipes, and a few functions. Pure.

use serde_json::Value;
use std::iter::Peekable;

/// Of `if` and `range` inside each other.
const DEPTH_MAX: usize = 16;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("the template has an unclosed action or an unmatched `end`")]
    Unbalanced,
    #[error("the template is nested too deeply")]
    TooDeep,
    #[error(
        "{0:?} is not supported: a template can have fields, if, range, json, upper, lower, eq and ne; for more, use `--format json` and jq"
    )]
    Unsupported(String),
    #[error("there is no field {0}: `--format json` shows all")]
    NoField(String),
}

#[derive(Debug, Clone)]
pub struct Template(Vec<Node>);

#[derive(Debug, Clone)]
enum Node {
    Text(String),
    Print(Pipeline),
    If(Pipeline, Template, Template),
    Range(Pipeline, Template, Template),
}

/// The words of each command.
type Pipeline = Vec<Vec<String>>;

enum Token<'a> {
    Text(&'a str),
    Action(&'a str),
}

impl Template {
    pub fn parse(text: &str) -> Result<Template, TemplateError> {
        let mut tokens = tokenize(text)?.into_iter().peekable();
        let template = parse_block(&mut tokens, 0)?;
        tokens
            .next()
            .map_or(Ok(template), |_| Err(TemplateError::Unbalanced))
    }

    pub fn render(&self, dot: &Value) -> Result<String, TemplateError> {
        let mut text = String::new();
        for node in &self.0 {
            text += &match node {
                Node::Text(text) => text.clone(),
                Node::Print(pipeline) => display(&evaluate(pipeline, dot)?),
                Node::If(condition, then, _) if is_true(&evaluate(condition, dot)?) => {
                    then.render(dot)?
                }
                Node::If(_, _, otherwise) => otherwise.render(dot)?,
                Node::Range(pipeline, body, otherwise) => match evaluate(pipeline, dot)? {
                    Value::Array(items) if !items.is_empty() => items
                        .iter()
                        .map(|item| body.render(item))
                        .collect::<Result<_, _>>()?,
                    _ => otherwise.render(dot)?,
                },
            };
        }
        Ok(text)
    }
}

fn tokenize(mut rest: &str) -> Result<Vec<Token<'_>>, TemplateError> {
    let mut tokens = Vec::new();
    while let Some((text, tail)) = rest.split_once("{{") {
        let (action, tail) = tail.split_once("}}").ok_or(TemplateError::Unbalanced)?;

        // A dash takes away the white space on its side.
        let (text, action) =
            (action.strip_prefix("- ")).map_or((text, action), |action| (text.trim_end(), action));
        let (action, tail) = (action.strip_suffix(" -"))
            .map_or((action, tail), |action| (action, tail.trim_start()));
        tokens.extend([Token::Text(text), Token::Action(action.trim())]);
        rest = tail;
    }
    tokens.push(Token::Text(rest));
    Ok(tokens)
}

/// Stops before `else` and `end`.
fn parse_block<'a>(
    tokens: &mut Peekable<impl Iterator<Item = Token<'a>>>,
    depth: usize,
) -> Result<Template, TemplateError> {
    if depth > DEPTH_MAX {
        return Err(TemplateError::TooDeep);
    }

    let mut nodes = Vec::new();
    while let Some(token) = tokens.next_if(|token| !matches!(token, Token::Action("else" | "end")))
    {
        let action = match token {
            Token::Text(text) => {
                nodes.push(Node::Text(text.to_owned()));
                continue;
            }
            Token::Action(action) => action,
        };
        let Some((keyword @ ("if" | "range"), argument)) = action.split_once(' ') else {
            nodes.push(Node::Print(parse_pipeline(action)));
            continue;
        };

        let body = parse_block(tokens, depth + 1)?;
        let otherwise = match tokens.next_if(|token| matches!(token, Token::Action("else"))) {
            Some(_) => parse_block(tokens, depth + 1)?,
            None => Template(Vec::new()),
        };
        if !matches!(tokens.next(), Some(Token::Action("end"))) {
            return Err(TemplateError::Unbalanced);
        }
        let node = if keyword == "if" {
            Node::If
        } else {
            Node::Range
        };
        nodes.push(node(parse_pipeline(argument), body, otherwise));
    }
    Ok(Template(nodes))
}

fn parse_pipeline(action: &str) -> Pipeline {
    split_outside_quotes(action, '|')
        .map(|command| {
            split_outside_quotes(command, ' ')
                .map(str::to_owned)
                .collect()
        })
        .collect()
}

fn split_outside_quotes(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let parts = text.split(move |letter| {
        is_quoted ^= letter == '"';
        letter == separator && !is_quoted
    });
    parts.filter(|part| !part.is_empty())
}

/// The result of a command is the last argument of the next.
fn evaluate(pipeline: &Pipeline, dot: &Value) -> Result<Value, TemplateError> {
    let mut result = None;
    for command in pipeline {
        let unsupported = || TemplateError::Unsupported(command.join(" "));
        let (first, words) = command.split_first().ok_or_else(unsupported)?;
        let arguments = words.iter().map(|word| operand(word, dot));
        let arguments: Vec<Value> = arguments
            .chain(result.take().map(Ok))
            .collect::<Result<_, _>>()?;

        result = Some(match (first.as_str(), arguments.as_slice()) {
            (word, []) => operand(word, dot)?,
            ("json", [value]) => value.to_string().into(),
            ("upper", [Value::String(text)]) => text.to_uppercase().into(),
            ("lower", [Value::String(text)]) => text.to_lowercase().into(),
            ("eq", [value, others @ ..]) => others.contains(value).into(),
            ("ne", [one, other]) => (one != other).into(),
            _ => return Err(unsupported()),
        });
    }
    result.ok_or_else(|| TemplateError::Unsupported("{{}}".to_owned()))
}

fn operand(word: &str, dot: &Value) -> Result<Value, TemplateError> {
    match word.strip_prefix('.') {
        Some("") => Ok(dot.clone()),
        Some(name) => {
            (dot.get(name).cloned()).ok_or_else(|| TemplateError::NoField(word.to_owned()))
        }
        None => serde_json::from_str(word).map_err(|_| TemplateError::Unsupported(word.to_owned())),
    }
}

fn is_true(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(is_true) => *is_true,
        Value::Number(number) => number.as_i64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(_) => true,
    }
}

/// As Go prints values.
fn display(value: &Value) -> String {
    let join = |values: Vec<&Value>| {
        values
            .into_iter()
            .map(display)
            .collect::<Vec<_>>()
            .join(" ")
    };
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => format!("[{}]", join(items.iter().collect())),
        Value::Object(fields) => format!("{{{}}}", join(fields.values().collect())),
        _ => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    fn render(text: &str) -> Result<String, TemplateError> {
        let row = json!({"Name": "a-1", "Health": "", "ExitCode": 0, "Publishers": [{"URL": "::", "Port": 80}, {"URL": "", "Port": 81}]});
        Template::parse(text)?.render(&row)
    }

    #[test]
    fn templates_print_what_go_prints() {
        for (text, expected) in [
            ("{{.Name}}: {{ .ExitCode }}", "a-1: 0"),
            ("{{json .Name}} {{.Name | upper}}", r#""a-1" A-1"#),
            (r#"x {{- "| \t" -}} y"#, "x| \ty"),
            ("{{if .Health}}{{.Health}}{{else}}none{{end}}", "none"),
            (
                r#"{{if eq .Name "b" "a-1"}}{{if ne .ExitCode 0}}1{{end}}2{{end}}"#,
                "2",
            ),
            ("{{range .Publishers}}{{.Port}},{{end}}", "80,81,"),
            ("{{.Publishers}}", "[{:: 80} { 81}]"),
        ] {
            assert_eq!(render(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn other_templates_are_refused() {
        for text in ["{{.Name", "{{if .Name}}", "{{end}}"] {
            assert_eq!(render(text), Err(TemplateError::Unbalanced), "{text}");
        }
        for text in [r#"{{printf "%s" .Name}}"#, "{{$x}}", "{{}}"] {
            assert!(
                matches!(render(text), Err(TemplateError::Unsupported(_))),
                "{text}"
            );
        }
        assert_eq!(
            render("{{.Size}}"),
            Err(TemplateError::NoField(".Size".to_owned()))
        );
        assert_eq!(
            render(&"{{if .Name}}".repeat(99)),
            Err(TemplateError::TooDeep)
        );
    }

    /// Well-formed templates, with what they print.
    fn any_template() -> impl Strategy<Value = (String, String)> {
        let text = "[a-cé|\" .-]{0,4}".prop_map(|text| (text.clone(), text));
        let quoted = "[a-cé| .-]{0,4}".prop_map(|text| (format!("{{{{\"{text}\"}}}}"), text));
        let field = Just(("{{ .Name | upper }}".to_owned(), "A-1".to_owned()));

        prop_oneof![text, quoted, field].prop_recursive(4, 16, 2, |inner| {
            (inner.clone(), inner, 0..3).prop_map(|((one, of_one), (other, of_other), form)| {
                let choice =
                    |field| ["{{if ", field, "}}", &one, "{{else}}", &other, "{{end}}"].concat();
                match form {
                    0 => (choice(".Name"), of_one),
                    1 => (choice(".Health"), of_other),
                    _ => (one + &other, of_one + &of_other),
                }
            })
        })
    }

    const PIECES: &[&str] = &[
        "{{",
        "}}",
        "{{- ",
        " -}}",
        "{{if ",
        "{{range ",
        "{{else}}",
        "{{end}}",
        ".",
        ".Name",
        ".Publishers",
        " ",
        "|",
        "\"",
        "\\",
        "é",
        "json",
        "eq",
        "1",
    ];

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn nested_templates_print_their_parts((text, expected) in any_template()) {
            prop_assert_eq!(render(&text), Ok(expected));
            prop_assert_eq!(render(&(text + "{{end}}")), Err(TemplateError::Unbalanced));
        }

        #[test]
        fn any_text_is_refused_or_prints_the_same_inside_a_condition(pieces in vec(select(PIECES), 0..8)) {
            let text = pieces.concat();
            if let Ok(printed) = render(&text) {
                prop_assert_eq!(render(&["{{if .Name}}", &text, "{{end}}"].concat()), Ok(printed));
            }
        }
    }
}
