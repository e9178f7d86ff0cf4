//! `get -w`: prints the list, then every change.

use super::documents::DocumentPrinter;
use super::format::Format;
use super::{GetArgs, fetch, print_no_resources, style};
use crate::Outcome;
use crate::connect::{Session, get, items};
use crate::print::object_format::ObjectFormat;
use crate::print::output;
use crate::print::table::Printer;
use crate::resource_args::ResolvedResource;
use coracle_client::{ClientError, Lines, read_value};
use coracle_object::json_fields::{at, text};
use serde::Deserialize;
use serde_json::Value;

/// One event of a watch.
#[derive(Debug, Deserialize)]
pub struct WatchEvent {
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(default)]
    pub object: Value,
}

impl WatchEvent {
    /// Decodes a line; an `ERROR` event becomes an error.
    pub fn read(line: &[u8]) -> Result<WatchEvent, ClientError> {
        let event: WatchEvent = serde_json::from_slice(line)
            .map_err(|cause| ClientError::Decode(format!("a watch event: {cause}")))?;
        if event.kind != "ERROR" {
            return Ok(event);
        }
        let status: Box<k8s_openapi::apimachinery::pkg::apis::meta::v1::Status> =
            serde_json::from_value(event.object)
                .map_err(|cause| ClientError::Decode(cause.to_string()))?;
        let code = status.code.and_then(|code| u16::try_from(code).ok());
        Err(ClientError::Status {
            code: code.unwrap_or(500),
            status,
        })
    }
}

/// Both remember the widths of their columns.
#[derive(Debug, Default)]
struct Printers {
    table: Printer,
    documents: DocumentPrinter,
}

pub async fn run(args: &GetArgs, session: &Session, target: &ResolvedResource) -> Outcome {
    let mut printers = Printers::default();
    let accept = if args.table() {
        fetch::TABLE
    } else {
        fetch::PLAIN
    };
    let path = target.resource.path(args.namespace(session, target), None);
    let query = args.query(target.name.as_deref());
    if let Some(name) = &target.name {
        // A watch of a missing object would print nothing, so report the error first.
        let object = target
            .resource
            .path(args.namespace(session, target), Some(name));
        read_value(get(&session.client, &object, &[], fetch::PLAIN).await?).await?;
    }
    let answer = read_value(get(&session.client, &path, &query, accept).await?).await?;
    let mut version = text(&answer, "/metadata/resourceVersion").to_owned();
    show_list(args, session, target, &mut printers, answer)?;
    loop {
        let mut query = query.clone();
        query.push(("watch", "true".to_owned()));
        query.push(("allowWatchBookmarks", "true".to_owned()));
        query.push(("resourceVersion", version.clone()));
        let response = get(&session.client, &path, &query, accept).await?;
        let mut lines = Lines::new(response.into_body());
        let mut received = false;
        while let Some(line) = lines.next().await {
            let event = WatchEvent::read(&line?)?;
            received = true;
            if let Some(newer) = event_version(&event.object) {
                version = newer;
            }
            if event.kind != "BOOKMARK" {
                show_event(args, target, &mut printers, event)?;
            }
        }
        // Servers end watches after some minutes; pause if one ended without events, to avoid a busy loop.
        if !received {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    }
}

/// The resourceVersion of the event's object or, in a Table, of its row.
pub fn event_version(object: &Value) -> Option<String> {
    let own = at(object, "/metadata/resourceVersion").and_then(Value::as_str);
    let row = at(object, "/rows/0/object/metadata/resourceVersion").and_then(Value::as_str);
    own.filter(|version| !version.is_empty())
        .or(row)
        .map(str::to_owned)
}

fn show_list(
    args: &GetArgs,
    session: &Session,
    target: &ResolvedResource,
    printers: &mut Printers,
    answer: Value,
) -> Result<(), anyhow::Error> {
    if args.watch_only {
        return Ok(());
    }
    if args.table() {
        let table = fetch::to_table(answer)?;
        if table.rows.is_empty() {
            print_no_resources(args, session, target.resource.namespaced);
            // Sets the column widths for later rows.
            let quiet = super::Style::default();
            printers.table.print(&table, &quiet);
            return Ok(());
        }
        print!(
            "{}",
            printers.table.print(&table, &style(args, target, false))
        );
        output::flush()?;
        return Ok(());
    }
    for item in items(answer) {
        show_document(args, printers, target.resource.with_type(item))?;
    }
    Ok(())
}

fn show_event(
    args: &GetArgs,
    target: &ResolvedResource,
    printers: &mut Printers,
    event: WatchEvent,
) -> Result<(), anyhow::Error> {
    if !args.table() {
        return show_document(args, printers, event.object);
    }
    let table = fetch::to_table(event.object)?;
    let mut style = style(args, target, false);
    style.headers = style.headers && !printers.table.has_printed_headers();
    print!("{}", printers.table.print(&table, &style));
    output::flush()?;
    Ok(())
}

fn show_document(
    args: &GetArgs,
    printers: &mut Printers,
    object: Value,
) -> Result<(), anyhow::Error> {
    printers.documents.print(args, object)?;
    let format = args.output.as_ref().map(|output| &output.format);
    if format == Some(&Format::Object(ObjectFormat::Yaml)) {
        println!("---");
    }
    output::flush()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn versions_come_from_objects_and_rows() {
        for (object, expected) in [
            (json!({"metadata": {"resourceVersion": "5"}}), Some("5")),
            (
                json!({"metadata": {}, "rows": [{"object": {"metadata": {"resourceVersion": "6"}}}]}),
                Some("6"),
            ),
            (json!({}), None),
        ] {
            assert_eq!(event_version(&object).as_deref(), expected);
        }
    }

    #[test]
    fn error_events_are_errors() {
        let line = br#"{"type":"ERROR","object":{"kind":"Status","apiVersion":"v1","metadata":{},"code":410,"message":"too old","reason":"Expired"}}"#;
        assert_eq!(
            WatchEvent::read(line).err().and_then(|error| error.code()),
            Some(410)
        );
        assert!(WatchEvent::read(b"nonsense").is_err());
        assert!(WatchEvent::read(br#"{"type":"ADDED","object":{}}"#).is_ok());
    }
}
