//! The formats of `-o` in which verbs print objects: name, yaml, json and JSONPath templates.

use super::{document, output};
use crate::manifest::read_file;
use coracle_object::json_path::{Template, escape_html};
use serde_json::{Value, json};
use std::io::IsTerminal;
use std::path::Path;

/// Largest file with a template.
pub const FILE_BYTES_MAX: u64 = 64 << 10;

#[derive(Debug, Clone, PartialEq)]
pub enum ObjectFormat {
    Name,
    Yaml,
    Json,
    JsonPath(TemplateFormat),
    /// The values that a template selects, as JSON.
    JsonPathAsJson(TemplateFormat),
}

#[derive(Debug, Clone, PartialEq)]
pub struct TemplateFormat {
    source: String,
    template: Template,
}

/// The fault in the value of `-o`, in kubectl's words.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error(
        "unable to match a printer suitable for the output format {0:?}, allowed formats are: {1}"
    )]
    Unknown(String, &'static str),
    #[error("{0} templates are not supported: use -o jsonpath=TEMPLATE")]
    GoTemplate(String),
    #[error("template format specified but no template given")]
    NoTemplate,
    #[error("error parsing jsonpath {0}, {1}")]
    Template(String, String),
    #[error("error reading --template {0}")]
    File(String),
    #[error("{0}")]
    Columns(String),
}

const ALLOWED: &str = "json,jsonpath,jsonpath-as-json,jsonpath-file,name,yaml";

impl ObjectFormat {
    pub fn parse(text: &str) -> Result<ObjectFormat, FormatError> {
        let (name, template) = text.split_once('=').unwrap_or((text, ""));
        Ok(match name.to_lowercase().as_str() {
            "name" => ObjectFormat::Name,
            "yaml" => ObjectFormat::Yaml,
            "json" => ObjectFormat::Json,
            "jsonpath" => ObjectFormat::JsonPath(TemplateFormat::parse(template)?),
            "jsonpath-as-json" => ObjectFormat::JsonPathAsJson(TemplateFormat::parse(template)?),
            "jsonpath-file" => {
                ObjectFormat::JsonPath(TemplateFormat::parse(&read_template(template)?)?)
            }
            "go-template" | "go-template-file" | "template" | "templatefile" => {
                return Err(FormatError::GoTemplate(name.to_owned()));
            }
            _ => return Err(FormatError::Unknown(text.to_owned(), ALLOWED)),
        })
    }

    /// The object in this format. `label`: its resource and name, `pod/web`.
    pub fn text(&self, label: &str, object: &Value) -> Result<String, anyhow::Error> {
        Ok(match self {
            ObjectFormat::Name => format!("{label}\n"),
            ObjectFormat::Yaml => document::yaml(object)?,
            ObjectFormat::Json => document::json(object)?,
            ObjectFormat::JsonPath(format) => format.run(Template::text, object)?,
            ObjectFormat::JsonPathAsJson(format) => format.run(results_as_json, object)?,
        })
    }

    /// Prints what [`ObjectFormat::text`] returned. Templates extract data, so files and pipes get it unchanged; on a
    /// terminal its control characters are escaped.
    pub fn print(&self, text: &str) {
        let is_template = matches!(
            self,
            ObjectFormat::JsonPath(_) | ObjectFormat::JsonPathAsJson(_)
        );
        if is_template && !std::io::stdout().is_terminal() {
            output::write_bytes(text.as_bytes());
        } else {
            print!("{text}");
        }
    }
}

impl TemplateFormat {
    fn parse(source: &str) -> Result<TemplateFormat, FormatError> {
        if source.is_empty() {
            return Err(FormatError::NoTemplate);
        }
        let template = Template::parse(source)
            .map_err(|problem| FormatError::Template(source.to_owned(), problem))?;
        Ok(TemplateFormat {
            source: source.to_owned(),
            template,
        })
    }

    fn run(
        &self,
        how: impl Fn(&Template, &Value) -> Result<String, String>,
        object: &Value,
    ) -> Result<String, anyhow::Error> {
        how(&self.template, object).map_err(|problem| {
            anyhow::anyhow!(
                "error executing jsonpath {:?}: Error executing template: {problem}",
                self.source
            )
        })
    }
}

/// The selected values as JSON: a list for each part of the template.
fn results_as_json(template: &Template, object: &Value) -> Result<String, String> {
    let mut output = String::new();
    for values in template.results(object)? {
        let list = document::json(&json!(values)).map_err(|error| error.to_string())?;
        output.push_str(&escape_html(&list));
    }
    Ok(output)
}

/// Reads the file of `jsonpath-file=` or `custom-columns-file=`.
pub fn read_template(path: &str) -> Result<String, FormatError> {
    if path.is_empty() {
        return Err(FormatError::NoTemplate);
    }
    read_file(Path::new(path), FILE_BYTES_MAX)
        .map_err(|error| FormatError::File(format!("{path}, {error:#}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_printed_in_each_format() {
        let object = json!({"metadata": {"name": "web"}});
        for (format, expected) in [
            ("name", "pod/web\n"),
            ("yaml", "metadata:\n  name: web\n"),
            ("jsonpath={.metadata.name}", "web"),
            ("jsonpath-as-json={.metadata.name}", "[\n    \"web\"\n]\n"),
        ] {
            let format = ObjectFormat::parse(format).unwrap();
            assert_eq!(format.text("pod/web", &object).unwrap(), expected);
        }
    }

    #[test]
    fn wrong_formats_are_explained() {
        for (format, expected) in [
            (
                "boat",
                "unable to match a printer suitable for the output format \"boat\", allowed formats are: ",
            ),
            (
                "go-template={{.a}}",
                "go-template templates are not supported",
            ),
            (
                "jsonpath",
                "template format specified but no template given",
            ),
            ("jsonpath={", "error parsing jsonpath {, unclosed action"),
            (
                "jsonpath-file=/nobody/has/it",
                "error reading --template /nobody/has/it, ",
            ),
        ] {
            let error = ObjectFormat::parse(format).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
        let format = ObjectFormat::parse("jsonpath={.a[0]}").unwrap();
        let error = format.text("", &json!({"a": []})).unwrap_err().to_string();
        assert!(
            error.ends_with("array index out of bounds: index 0, length 0"),
            "{error}"
        );
    }

    #[test]
    fn selected_values_become_json() {
        let path = Template::parse("{.items[*].n}").unwrap();
        let list = json!({"items": [{"n": 3}, {"n": 10}]});
        assert_eq!(
            results_as_json(&path, &list).unwrap(),
            "[\n    3,\n    10\n]\n"
        );
    }
}
