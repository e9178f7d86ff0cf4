//! kubectl's JSONPath templates: `{range .items[*]}{.metadata.name}{"\n"}{end}`.
//! <https://kubernetes.io/docs/reference/kubectl/jsonpath/>
//!
//! The dialect is kubectl's own: it has texts, ranges and `\.`, and paths start at the current object. No crate for
//! RFC 9535 accepts it.

mod evaluate;
mod parse;
mod text;

use evaluate::{Evaluation, Values};
use serde_json::Value;
pub use text::{escape_html, go_text};

/// Most values that a template may visit, because nested ranges and `..` multiply. 5000 pods have about a million.
const VISITS_MAX: usize = 4_000_000;

/// A parsed template.
#[derive(Debug, Clone, PartialEq)]
pub struct Template(Vec<parse::Action>);

impl Template {
    pub fn parse(text: &str) -> Result<Template, String> {
        parse::template(text).map(Template)
    }

    /// Parses a single path, whose braces and first dot may be missing: `metadata.name`, `{.metadata.name}`.
    pub fn parse_path(text: &str) -> Result<Template, String> {
        let bare = text
            .strip_prefix('{')
            .and_then(|rest| rest.strip_suffix('}'))
            .unwrap_or(text);
        let bare = bare
            .strip_prefix('.')
            .filter(|rest| !rest.is_empty())
            .unwrap_or(bare);
        if bare.is_empty() || bare.contains(['{', '}']) {
            return Err("unexpected path string, expected a 'name1.name2' or '.name1.name2' or '{name1.name2}' or '{.name1.name2}'".to_owned());
        }
        Template::parse(&format!("{{.{bare}}}"))
    }

    /// The values that each part of the template selects.
    pub fn results<'a>(&'a self, object: &'a Value) -> Result<Vec<Values<'a>>, String> {
        Evaluation::of(&self.0, object, VISITS_MAX)
    }

    /// The first value that the template selects. Fails if it has to visit more than `visits_max` values.
    pub fn first<'a>(
        &'a self,
        object: &'a Value,
        visits_max: usize,
    ) -> Result<Option<&'a Value>, String> {
        let results = Evaluation::of(&self.0, object, visits_max)?;
        Ok(results.first().and_then(|values| values.first().copied()))
    }

    /// All values that the template selects.
    pub fn find<'a>(&'a self, object: &'a Value) -> Result<Values<'a>, String> {
        Ok(self.results(object)?.concat())
    }

    /// The template's output for an object.
    pub fn text(&self, object: &Value) -> Result<String, String> {
        let mut output = String::new();
        for values in self.results(object)? {
            let texts: Vec<String> = values.into_iter().map(text::template_text).collect();
            output.push_str(&texts.join(" "));
        }
        Ok(output)
    }
}

#[cfg(test)]
mod tests;
