//! Keeps variables whose values are known only later out of the keys that translation must understand.

use super::LoadOptions;
use super::fields::Fields;
use super::node::Node;
use crate::Error;
use serde_json::Value;

/// The name of a variable whose placeholder is in `text`.
pub fn find<'a>(text: &str, options: &'a LoadOptions) -> Option<&'a str> {
    let mut placeholders = options.placeholders.iter();
    let (name, _) = placeholders.find(|(_, marker)| text.contains(marker.as_str()))?;
    Some(name)
}

fn misplaced(name: &str) -> String {
    format!(
        "{name} gets its value at each site, so it works only in the values of `environment` and in commands"
    )
}

/// Gives the real reason if an error complains about a placeholder, for example as a port.
pub fn explain(mut error: Error, options: &LoadOptions) -> Error {
    if let Some(name) = find(&error.message, options) {
        error.message = misplaced(name);
        return error.about_placeholder(name);
    }
    error
}

/// Checks the part of the model at `path`.
pub fn check(
    value: &Value,
    path: &[&str],
    source: &Node,
    options: &LoadOptions,
) -> Result<(), Error> {
    match path {
        ["x-coracle", "node"]
        | ["services", _, "command" | "entrypoint"]
        | ["services", _, "environment", _]
        | ["services", _, "healthcheck", "test"] => return Ok(()),
        [key] if key.starts_with("x-") && *key != "x-coracle" => return Ok(()),
        _ => {}
    }

    let mut texts = value.entries().map(|(key, _)| key).chain(value.as_str());
    if let Some(name) = texts.find_map(|text| find(text, options)) {
        return Err(source.locate(path, Error::new(misplaced(name)).about_placeholder(name)));
    }
    for item in value.items() {
        check(item, path, source, options)?;
    }
    for (key, child) in value.entries() {
        check(child, &[path, &[key]].concat(), source, options)?;
    }
    Ok(())
}
