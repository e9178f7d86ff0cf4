//! Changes the fields at a path such as `spec/template/spec/containers/image`, which passes through lists.

use anyhow::{bail, ensure};
use coracle_object::json_fields::DEPTH_MAX;
use serde_json::{Value, json};

/// The behaviour if a field of the path does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Missing {
    Skip,
    /// Create it, and an empty map at the end of the path.
    Create,
}

/// Calls `change` for each value at `path`. A `\/` in the path is a slash in a name; a `[]` after a name means that its
/// field is a list, which is never created.
pub fn change(
    object: &mut Value,
    path: &str,
    missing: Missing,
    change: &mut dyn FnMut(&mut Value) -> Result<(), anyhow::Error>,
) -> Result<(), anyhow::Error> {
    let path = split(path);
    ensure!(
        path.len() <= DEPTH_MAX,
        "the path has more than {DEPTH_MAX} levels"
    );
    walk(object, &path, missing, change)
}

fn split(path: &str) -> Vec<String> {
    let marked = path.replace("\\/", "\0");
    let names = marked.trim_start_matches('/').split('/');
    names.map(|name| name.replace('\0', "/")).collect()
}

fn walk(
    value: &mut Value,
    path: &[String],
    missing: Missing,
    change: &mut dyn FnMut(&mut Value) -> Result<(), anyhow::Error>,
) -> Result<(), anyhow::Error> {
    let Some((name, rest)) = path.split_first() else {
        return change(value);
    };
    match value {
        Value::Null => Ok(()),
        Value::Array(items) => items
            .iter_mut()
            .try_for_each(|item| walk(item, path, missing, change)),
        Value::Object(fields) => {
            let bare = name.strip_suffix("[]").unwrap_or(name);
            if missing == Missing::Create && bare == name {
                let field = fields.entry(bare).or_insert(Value::Null);
                if field.is_null() {
                    *field = json!({});
                }
            }
            match fields.get_mut(bare) {
                Some(field) => walk(field, rest, missing, change),
                None => Ok(()),
            }
        }
        _ => bail!("considering field '{name}': expected sequence or mapping node"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_pass_through_lists_and_create_maps() {
        for (path, missing, before, after) in [
            (
                "a/b",
                Missing::Skip,
                json!({"a": [{"b": 1}, {}, {"b": 2}]}),
                json!({"a": [{"b": 9}, {}, {"b": 9}]}),
            ),
            ("a/b", Missing::Skip, json!({}), json!({})),
            (
                "a/b",
                Missing::Create,
                json!({"a": null}),
                json!({"a": {"b": 9}}),
            ),
            ("a[]/b", Missing::Create, json!({}), json!({})),
            ("a\\/b", Missing::Skip, json!({"a/b": 1}), json!({"a/b": 9})),
        ] {
            let mut object = before;
            let mut set = |value: &mut Value| {
                *value = json!(9);
                Ok(())
            };
            change(&mut object, path, missing, &mut set).unwrap();
            assert_eq!(object, after, "{path}");
        }
        assert!(change(&mut json!({"a": 1}), "a/b", Missing::Skip, &mut |_| Ok(())).is_err());
    }
}
