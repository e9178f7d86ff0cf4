//! Orders a merged list: the patch's items in the requested order, the server's other items at their old positions.

use serde_json::Value;
use std::collections::HashMap;

/// An item's identity: the field `key` of an object, otherwise its value.
pub fn identity<'v>(item: &'v Value, key: Option<&str>) -> Option<&'v Value> {
    key.map_or(Some(item), |key| item.get(key))
}

/// The first position of each identity in a list.
pub fn positions<'v>(list: &'v [Value], key: Option<&str>) -> HashMap<&'v Value, usize> {
    let items = list.iter().enumerate().rev();
    items
        .filter_map(|(at, item)| Some((identity(item, key)?, at)))
        .collect()
}

/// Orders `merged`: items in `wanted` follow its order, the others keep their order from `before`. Both are interleaved
/// as in upstream's `normalizeElementOrder`.
pub fn sort_merged(
    merged: Vec<Value>,
    wanted: &[Value],
    before: &[Value],
    key: Option<&str>,
) -> Vec<Value> {
    let (wanted, before) = (positions(wanted, key), positions(before, key));
    let position =
        |list: &HashMap<&Value, usize>, item: &Value| list.get(identity(item, key)?).copied();
    let size = merged.len();
    let (mut named, mut others) = (Vec::new(), Vec::new());
    for item in merged {
        match position(&wanted, &item) {
            Some(at) => named.push((at, item)),
            None => others.push((position(&before, &item).unwrap_or(usize::MAX), item)),
        }
    }
    named.sort_by_key(|(at, _)| *at);
    others.sort_by_key(|(at, _)| *at);

    let mut out = Vec::with_capacity(size);
    let mut named = named.into_iter().map(|(_, item)| item).peekable();
    let mut others = others.into_iter().peekable();
    loop {
        let other_first = match (others.peek(), named.peek()) {
            (None, None) => return out,
            (Some(_), None) => true,
            (None, Some(_)) => false,
            (Some((at, _)), Some(item)) => {
                position(&before, item).is_some_and(|named_at| at < &named_at)
            }
        };
        out.extend(if other_first {
            others.next().map(|(_, item)| item)
        } else {
            named.next()
        });
    }
}
