//! Fetches tables or objects for `get`, page by page.

use super::GetArgs;
use crate::connect::{Session, get, items};
use crate::print::table::{Column, Row, Table};
use crate::resource_args::ResolvedResource;
use coracle_client::{ClientError, read_value};
use coracle_object::json_fields::{at, text};
use serde_json::Value;

/// Accept header: a Table if the server supports it, else a plain list.
pub const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
pub const PLAIN: &str = "application/json";

/// Page size of lists; same as kubectl.
const PAGE_ITEMS: usize = 500;

/// Fetches the table of one target.
pub async fn table(
    args: &GetArgs,
    session: &Session,
    target: &ResolvedResource,
) -> Result<Table, ClientError> {
    let path = args.path(session, target);
    // Sorting needs whole objects, which tables lack by default.
    let include = args
        .sort_by
        .as_ref()
        .map(|_| ("includeObject", "Object".to_owned()));
    if target.name.is_some() {
        let query: Vec<_> = include.into_iter().collect();
        return to_table(read_value(get(&session.client, &path, &query, TABLE).await?).await?);
    }
    let mut merged = None;
    let mut token: Option<String> = None;
    loop {
        let mut query = page(args.query(None), token.take());
        query.extend(include.clone());
        let answer = read_value(get(&session.client, &path, &query, TABLE).await?).await?;
        let next = to_table(answer)?;
        token.clone_from(&next.metadata.continue_token);
        append(&mut merged, next);
        if token.as_deref().unwrap_or_default().is_empty() {
            return Ok(merged.unwrap_or_default());
        }
    }
}

fn page(
    mut query: Vec<(&'static str, String)>,
    token: Option<String>,
) -> Vec<(&'static str, String)> {
    query.push(("limit", PAGE_ITEMS.to_string()));
    query.extend(token.map(|token| ("continue", token)));
    query
}

/// Appends the rows of a table with the same columns.
pub fn append(merged: &mut Option<Table>, table: Table) {
    match merged {
        Some(whole) => {
            whole.rows.extend(table.rows);
            whole.metadata = table.metadata;
        }
        None => *merged = Some(table),
    }
}

/// Decodes a Table. If the server sent objects instead, builds a table of their names.
pub fn to_table(answer: Value) -> Result<Table, ClientError> {
    if text(&answer, "/kind") == "Table" {
        return serde_json::from_value(answer)
            .map_err(|cause| ClientError::Decode(cause.to_string()));
    }
    let resource_version = text(&answer, "/metadata/resourceVersion").to_owned();
    let continue_token = at(&answer, "/metadata/continue")
        .and_then(Value::as_str)
        .map(str::to_owned);
    let objects = match answer.get("items") {
        Some(Value::Array(items)) => items.clone(),
        Some(_) => Vec::new(),
        None => vec![answer],
    };
    let column = |name: &str| Column {
        name: name.to_owned(),
        priority: 0,
    };
    let mut table = Table {
        column_definitions: vec![column("Name"), column("Created At")],
        rows: objects
            .into_iter()
            .map(|object| Row {
                cells: vec![
                    at(&object, "/metadata/name").unwrap_or_default().clone(),
                    at(&object, "/metadata/creationTimestamp")
                        .unwrap_or_default()
                        .clone(),
                ],
                object,
            })
            .collect(),
        ..Table::default()
    };
    table.metadata.resource_version = resource_version;
    table.metadata.continue_token = continue_token;
    Ok(table)
}

/// Fetches the objects of one target, each with its apiVersion and kind.
pub async fn objects(
    args: &GetArgs,
    session: &Session,
    target: &ResolvedResource,
) -> Result<Vec<Value>, ClientError> {
    let path = args.path(session, target);
    if target.name.is_some() {
        let object = read_value(get(&session.client, &path, &[], PLAIN).await?).await?;
        return Ok(vec![object]);
    }
    list(session, target, &path, args.query(None)).await
}

/// Lists all objects of a target's resource.
async fn list(
    session: &Session,
    target: &ResolvedResource,
    path: &str,
    query: Vec<(&'static str, String)>,
) -> Result<Vec<Value>, ClientError> {
    let mut objects = Vec::new();
    let mut token: Option<String> = None;
    loop {
        let query = page(query.clone(), token.take());
        let answer = read_value(get(&session.client, path, &query, PLAIN).await?).await?;
        token = at(&answer, "/metadata/continue")
            .and_then(Value::as_str)
            .map(str::to_owned);
        objects.extend(
            items(answer)
                .into_iter()
                .map(|item| target.resource.with_type(item)),
        );
        if token.as_deref().unwrap_or_default().is_empty() {
            return Ok(objects);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_are_shown_without_table_support() {
        let list = json!({"kind": "PodList", "metadata": {"resourceVersion": "7"}, "items": [{"metadata": {"name": "a"}}]});
        let table = to_table(list).unwrap();
        assert_eq!(table.metadata.resource_version, "7");
        assert_eq!(table.rows[0].cells[0], "a");
        let single = to_table(json!({"kind": "Pod", "metadata": {"name": "b"}})).unwrap();
        assert_eq!(single.rows[0].cells[0], "b");
        assert!(to_table(json!({"kind": "Table", "rows": 5})).is_err());
    }
}
