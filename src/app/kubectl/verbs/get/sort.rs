//! `--sort-by`: sorts objects by a field. Numbers and quantities (`100m`, `1Gi`) count by value, as in kubectl.

use coracle_object::json_path::Template;
use coracle_object::quantity::Quantity;
use serde_json::Value;
use std::cmp::Ordering;

/// Sorts `items` by the first value at `path` in their objects. Items without the field come first, the last of them
/// before the others, as in kubectl.
///
/// # Errors
/// The path is invalid, no object has the field, or its values cannot be compared.
pub fn sort_by<T>(
    path: &str,
    items: Vec<T>,
    object: impl Fn(&T) -> &Value,
) -> Result<Vec<T>, anyhow::Error> {
    let template = Template::parse_path(path)
        .or_else(|_| Template::parse(path))
        .map_err(|problem| anyhow::anyhow!("sorting error: {problem}"))?;
    if items.is_empty() {
        return Ok(items);
    }
    let mut keyed = Vec::with_capacity(items.len());
    let mut sorted = Vec::new();
    for item in items {
        let found = template.find(object(&item)).map_err(anyhow::Error::msg)?;
        match found.first().map(|value| (*value).clone()) {
            Some(key) => keyed.push((key, item)),
            None => sorted.push(item),
        }
    }
    anyhow::ensure!(
        !keyed.is_empty(),
        "couldn't find any field with path {:?} in the list of objects",
        format!(
            "{{.{}}}",
            path.trim_matches(['{', '}']).trim_start_matches('.')
        )
    );
    if keyed.len() > 1 {
        let order = key_order(keyed.iter().map(|(key, _)| key)).ok_or_else(|| {
            anyhow::anyhow!("the values at {path:?} cannot be sorted: only numbers or texts can be")
        })?;
        keyed.sort_by(|(left, _), (right, _)| order(left, right));
    }
    sorted.reverse();
    sorted.extend(keyed.into_iter().map(|(_, item)| item));
    Ok(sorted)
}

type Order = fn(&Value, &Value) -> Ordering;

/// How to compare these values; null comes first.
fn key_order<'a>(keys: impl Iterator<Item = &'a Value> + Clone) -> Option<Order> {
    let mut keys = keys.filter(|key| !key.is_null());
    if keys.clone().all(Value::is_number) {
        return Some(numbers);
    }
    if !keys.clone().all(Value::is_string) {
        return None;
    }
    let quantities_only = keys.all(|key| quantity(key).is_some());
    Some(if quantities_only { quantities } else { texts })
}

fn quantity(value: &Value) -> Option<Quantity> {
    Quantity::parse(value.as_str()?).ok()
}

fn numbers(left: &Value, right: &Value) -> Ordering {
    // Large integers can have the same float.
    let key = |value: &Value| (value.as_f64(), value.as_i64());
    key(left)
        .partial_cmp(&key(right))
        .unwrap_or(Ordering::Equal)
}

fn quantities(left: &Value, right: &Value) -> Ordering {
    quantity(left).cmp(&quantity(right))
}

fn texts(left: &Value, right: &Value) -> Ordering {
    left.as_str().cmp(&right.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn sorted(values: Value) -> Option<Value> {
        let Value::Array(values) = values else {
            return None;
        };
        let sorted = sort_by(".v", values, |value| value).ok()?;
        let keys = sorted
            .into_iter()
            .map(|mut object| object.get_mut("v").map_or(json!("missing"), Value::take));
        Some(keys.collect())
    }

    #[test]
    fn values_are_sorted_like_kubectl() {
        for (values, expected) in [
            (json!([10, 9, 1.5]), json!([1.5, 9, 10])),
            (json!(["1Gi", "500Mi", "2"]), json!(["2", "500Mi", "1Gi"])),
            (
                json!(["web-9", "web-10", "db"]),
                json!(["db", "web-10", "web-9"]),
            ),
            (
                json!(["2024-10-01T00:00:00Z", "2024-09-30T00:00:00Z"]),
                json!(["2024-09-30T00:00:00Z", "2024-10-01T00:00:00Z"]),
            ),
            (json!(["a", null]), json!([null, "a"])),
            (json!(["ab", "a", "a1"]), json!(["a", "a1", "ab"])),
        ] {
            let objects = values
                .as_array()
                .unwrap()
                .iter()
                .map(|value| json!({"v": value}));
            assert_eq!(sorted(objects.collect()), Some(expected));
        }
        assert_eq!(
            sorted(json!([{"v": "b"}, {}, {"v": "a"}])),
            Some(json!(["missing", "a", "b"]))
        );
        assert_eq!(sorted(json!([{"v": 1}, {"v": "a"}])), None);
        assert_eq!(sorted(json!([{"v": true}, {"v": false}])), None);
        assert_eq!(sorted(json!([{}, {}])), None);
        assert_eq!(sorted(json!([])), Some(json!([])));
    }
}
