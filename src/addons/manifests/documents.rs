//! Splits the text of a manifest into objects. Each keeps its place for error messages.

use coracle_kustomize::{Budget, other_formats};
use coracle_object::decode::YamlError;
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_object::{decode, documents};
use serde_json::Value;

/// Deepest nesting of lists in lists.
const LIST_DEPTH_MAX: usize = 8;
/// Longest apiVersion and kind of a list, together.
const TYPE_BYTES_MAX: usize = 512;

const PARSING: &str = "parsing";
const VALIDATING: &str = "validating";

pub type YamlDecoder = fn(&str) -> Result<Value, YamlError>;

/// An object and its source.
#[derive(Debug, Clone, PartialEq)]
pub struct Document {
    /// The file's path, or `STDIN`.
    pub source: String,
    /// Counted from 1.
    pub number: usize,
    /// First line of the document, counted from 1; 0 if a kustomization has built the object.
    pub line: usize,
    /// Its path in a list, such as `.items[2]`; empty if it is the whole document.
    pub item: String,
    pub object: Value,
}

impl Document {
    /// `"dir/web.yaml" (document 2, line 14)`
    pub fn location(&self) -> String {
        location(&self.source, self.number, self.line)
    }
    pub fn api_version(&self) -> &str {
        self.object.field("apiVersion").as_str().unwrap_or_default()
    }
    pub fn kind(&self) -> &str {
        self.object.field("kind").as_str().unwrap_or_default()
    }
    pub fn name(&self) -> &str {
        self.object
            .field(["metadata", "name"])
            .as_str()
            .unwrap_or_default()
    }

    /// Replaces a list by its items, and checks that each object has a kind.
    pub fn flatten(self) -> Result<Vec<Document>, ParseError> {
        let mut documents = Vec::new();
        flatten(self, LIST_DEPTH_MAX, &mut documents)?;
        Ok(documents)
    }

    fn error(&self, step: &'static str, problem: String) -> ParseError {
        ParseError {
            step,
            location: self.location(),
            line: self.line,
            item: self.item.clone(),
            problem,
        }
    }
}

/// Why a text is no manifest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("error {step} {location}: {problem}")]
pub struct ParseError {
    /// kubectl's word for it.
    step: &'static str,
    location: String,
    /// In the whole text, from 1. With an `item`, the first line of its list.
    pub line: usize,
    /// As [`Document::item`].
    pub item: String,
    pub problem: String,
}

impl ParseError {
    fn syntax(source: &str, number: usize, line: usize, problem: String) -> ParseError {
        ParseError {
            step: PARSING,
            location: location(source, number, line),
            line,
            item: String::new(),
            problem,
        }
    }
}

fn location(source: &str, number: usize, line: usize) -> String {
    if line == 0 {
        return format!("\"{source}\" (document {number})");
    }
    format!("\"{source}\" (document {number}, line {line})")
}

/// Splits `text` into documents and parses them. Lists are replaced by their items.
pub fn parse(source: &str, text: &str) -> Result<Vec<Document>, ParseError> {
    parse_within(source, text, &Budget::new(usize::MAX))
}

/// The same with a limit on the memory of the objects.
pub fn parse_within(
    source: &str,
    text: &str,
    budget: &Budget,
) -> Result<Vec<Document>, ParseError> {
    parse_with(source, text, budget, decode::strict_yaml)
}

/// The same with a decoder that has limits of its own: the budget counts a YAML document only after its aliases have grown.
pub fn parse_with(
    source: &str,
    text: &str,
    budget: &Budget,
    decode_yaml: YamlDecoder,
) -> Result<Vec<Document>, ParseError> {
    let mut documents = Vec::new();
    let raw = if documents::is_json(text) {
        json_documents(source, text, budget)?
    } else {
        yaml_documents(source, text, budget, decode_yaml)?
    };
    for document in raw {
        documents.extend(document.flatten()?);
    }
    Ok(documents)
}

fn yaml_documents(
    source: &str,
    text: &str,
    budget: &Budget,
    decode_yaml: YamlDecoder,
) -> Result<Vec<Document>, ParseError> {
    let read = documents::read(text, |text| budget.keep(decode_yaml(text)?))
        .map_err(|error| ParseError::syntax(source, error.number, error.line, error.problem))?;
    let numbered = read.into_iter().zip(1..);
    Ok(numbered
        .map(|(document, number)| Document {
            source: source.to_owned(),
            number,
            line: document.line,
            item: String::new(),
            object: document.value,
        })
        .collect())
}

fn json_documents(source: &str, text: &str, budget: &Budget) -> Result<Vec<Document>, ParseError> {
    let mut documents = Vec::new();
    // The decoder has no limit of its own, so the values are counted before they exist.
    let value_bytes = text.bytes().map(|byte| match byte {
        b'{' | b'[' => 4 * size_of::<Value>(),
        b',' | b':' => size_of::<Value>(),
        _ => 1,
    });
    budget
        .allocate(value_bytes.fold(0, usize::saturating_add))
        .map_err(|error| ParseError::syntax(source, 1, 1, error.to_string()))?;

    let (mut line, mut counted) = (1, 0);
    let mut stream = serde_json::Deserializer::from_str(text).into_iter::<Value>();
    loop {
        let rest = text.get(stream.byte_offset()..).unwrap_or_default();
        let start = text.len() - rest.trim_start().len();
        let skipped = text.get(counted..start).unwrap_or_default();
        line += skipped.matches('\n').count();
        counted = start;

        let Some(next) = stream.next() else {
            return Ok(documents);
        };
        let number = documents.len() + 1;
        let object = next.map_err(|error| {
            ParseError::syntax(source, number, error.line().max(1), error.to_string())
        })?;
        documents.push(Document {
            source: source.to_owned(),
            number,
            line,
            item: String::new(),
            object,
        });
    }
}

fn flatten(
    mut document: Document,
    depth: usize,
    into: &mut Vec<Document>,
) -> Result<(), ParseError> {
    if !document.object.is_object() {
        let found = kind_of(&document.object);
        let problem = format!("expected an object with apiVersion and kind, not {found}");
        return Err(document.error(PARSING, problem));
    }
    if let Some(defect) = other_formats::defect(&document.object) {
        return Err(document.error(VALIDATING, defect));
    }

    for field in ["apiVersion", "kind"] {
        let set = document
            .object
            .field(field)
            .as_str()
            .is_some_and(|text| !text.is_empty());
        if !set {
            let hint = other_formats::guess(&document.object)
                .map_or_else(String::new, |guess| format!(": {guess}"));
            return Err(document.error(VALIDATING, format!("{field} not set{hint}")));
        }
    }

    let is_list = document.kind().ends_with("List") && document.object.field("items").is_array();
    if !is_list {
        into.push(document);
        return Ok(());
    }
    if depth == 0 {
        return Err(document.error(PARSING, "lists nested too deep".to_owned()));
    }
    let item_kind = document
        .kind()
        .strip_suffix("List")
        .unwrap_or_default()
        .to_owned();
    let api_version = document.api_version().to_owned();
    // Each item gets a copy.
    if api_version.len() + item_kind.len() > TYPE_BYTES_MAX {
        let problem = format!("apiVersion and kind are longer than {TYPE_BYTES_MAX} bytes");
        return Err(document.error(VALIDATING, problem));
    }
    if let Value::Array(items) = document.object.field_mut("items").take() {
        for (index, mut object) in items.into_iter().enumerate() {
            // Items of a typed list (`PodList`) may omit apiVersion and kind.
            if let Value::Object(map) = &mut object
                && !item_kind.is_empty()
            {
                map.entry("apiVersion")
                    .or_insert(api_version.clone().into());
                map.entry("kind").or_insert(item_kind.clone().into());
            }
            let item = Document {
                source: document.source.clone(),
                item: format!("{}.items[{index}]", document.item),
                object,
                ..document
            };
            flatten(item, depth - 1, into)?;
        }
    }
    Ok(())
}

fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "nothing",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a text",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    const HEAD: &str = "apiVersion: v1\nkind: Secret\n";

    #[test]
    fn errors_name_the_cause() {
        for (head, rest, words) in [
            (
                "",
                "services: {web: {image: nginx}}",
                "apiVersion not set: this is a Docker Compose file",
            ),
            (
                "",
                "{apiVersion: v2, name: shop, version: 1.0.0}",
                "Helm chart",
            ),
            ("", "resources: [web.yaml]", "kustomization"),
            (
                "",
                r#"{"data": "ENC[a]", "sops": {"mac": "ENC[b]"}}"#,
                "SOPS",
            ),
            (HEAD, "data: {sops_mac: RU5D}", "SOPS"),
            (HEAD, "sops: {mac: 'ENC[b]'}", "SOPS"),
            (HEAD, "metadata:\n  name:\u{a0}a", "no-break space"),
            (HEAD, "metadata:\n\u{3000}name: a", "U+3000"),
        ] {
            let error = parse("file", &format!("{head}{rest}"))
                .unwrap_err()
                .to_string();
            assert!(error.contains(words), "{rest}: {error}");
        }
    }

    #[test]
    fn similar_manifests_pass() {
        parse(
            "file",
            "{apiVersion: a.b/v1, kind: SopsSecret, sops: {mac: a}}",
        )
        .unwrap();
        parse("file", &format!("{HEAD}stringData: {{a: 'prix:\u{a0}3'}}")).unwrap();
    }
}
