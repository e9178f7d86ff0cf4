//! Prints the model as YAML. The general writer does not quote all that Compose would read as a number or a date.

use super::fields::Fields;
use super::node::Data;
use super::scalar;
use serde_json::Value;

/// Keys that the model has even if no file sets them.
const IMPLIED: [&str; 5] = ["command", "entrypoint", "ipam", "placement", "resources"];

pub fn to_yaml(model: &Value) -> String {
    let mut model = model.clone();
    for section in ["services", "networks"] {
        for (_, definition) in model.entries_mut(section) {
            remove_implied(definition);
            if let Some(deploy) = definition.get_mut("deploy") {
                remove_implied(deploy);
            }
        }
    }

    let mut output = String::new();
    write(&model, "", &mut output);
    output + "\n"
}

fn remove_implied(value: &mut Value) {
    let is_unset = |value: &Value| !value.is_array() && !is_block(value);
    value.retain(|key, value| !(IMPLIED.contains(&key) && is_unset(value)));
}

fn is_block(value: &Value) -> bool {
    !value.items().is_empty() || value.entries().next().is_some()
}

/// The caller has already indented the first line.
fn write(value: &Value, indent: &str, output: &mut String) {
    if !is_block(value) {
        output.push_str(
            &value
                .as_str()
                .map_or_else(|| value.to_string(), quote_if_needed),
        );
        return;
    }

    let deeper = format!("{indent}  ");
    let items = value.items().iter().map(|item| (None, item));
    let entries = value.entries().map(|(key, child)| (Some(key), child));
    for (index, (key, child)) in items.chain(entries).enumerate() {
        if index > 0 {
            output.extend(["\n", indent]);
        }
        match key.map(quote_if_needed) {
            Some(key) if is_block(child) => output.extend([key.as_str(), ":\n", &deeper]),
            Some(key) => output.extend([key.as_str(), ": "]),
            None => output.push_str("- "),
        }
        write(child, &deeper, output);
    }
}

fn quote_if_needed(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "/._-:=@+ ".contains(c))
        && !text.ends_with([':', ' '])
        && !text.contains(": ")
        && scalar::parse_bool(text).is_none()
        && matches!(scalar::resolve(text), Data::Text(_));
    if is_plain {
        return text.to_owned();
    }

    // JSON allows some characters that YAML must escape.
    let escape = |character| match character {
        '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
            format!("\\u{:04x}", u32::from(character))
        }
        _ => character.to_string(),
    };
    Value::from(text).to_string().chars().map(escape).collect()
}
