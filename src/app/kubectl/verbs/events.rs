//! `coracle events`: lists events, oldest first.
//! <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_events/>

use super::get::WatchEvent;
use crate::Outcome;
use crate::connect::{ClientArgs, Session, get, items};
use crate::discovery::Discovery;
use crate::print::escape::one_line;
use crate::print::table::render;
use crate::print::{document, output};
use crate::resource_args::{self, ResolvedResource};
use clap::ValueEnum;
use coracle_client::{Lines, object_path, read_value};
use coracle_object::json_fields::{integer, text};
use coracle_object::time;
use serde_json::{Value, json};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct EventsArgs {
    /// List events in all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Only events about this object, for example `pod/web`.
    #[arg(long = "for", value_name = "KIND/NAME")]
    about: Option<String>,
    /// Only events of these types: Normal, Warning.
    #[arg(long, value_name = "TYPES", value_delimiter = ',', ignore_case = true)]
    types: Vec<EventType>,
    /// Watch for new events after the list.
    #[arg(short, long)]
    watch: bool,
    /// Output format: json or yaml; default: a table.
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
    /// Do not print the header line.
    #[arg(long)]
    no_headers: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum EventType {
    #[value(name = "Normal")]
    Normal,
    #[value(name = "Warning")]
    Warning,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Json,
    Yaml,
}

/// Page size of lists; same as kubectl.
const PAGE_ITEMS: usize = 500;

pub async fn run(args: EventsArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let about = match &args.about {
        Some(typed) => Some(find_object(&session, typed).await?),
        None => None,
    };
    let namespace = match &about {
        // Events about cluster-scoped objects are in the namespace `default`.
        Some(target) if !target.resource.namespaced && !session.namespace_explicit => "default",
        _ => session.namespace.as_str(),
    };
    let namespace = (!args.all_namespaces).then_some(namespace);
    let path = object_path("", "v1", "events", namespace, None, None);
    let query: Vec<(&str, String)> = about
        .iter()
        .map(|target| ("fieldSelector", selector(target)))
        .collect();
    let (mut events, version) = list(&session, &path, &query).await?;
    events.retain(|event| args.matches(event));
    events.sort_by_key(last_seen);
    let mut printer = EventPrinter {
        args: &args,
        widths: Vec::new(),
        headed: args.no_headers,
    };
    if events.is_empty() && !args.watch {
        match namespace {
            Some(namespace) => eprintln!("No events found in {namespace} namespace."),
            None => eprintln!("No events found."),
        }
        return Ok(ExitCode::SUCCESS);
    }
    if args.output.is_some() && !args.watch {
        let items: Vec<Value> = events.into_iter().map(with_type).collect();
        printer.document(&json!({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": ""}, "items": items}))?;
        return Ok(ExitCode::SUCCESS);
    }
    printer.events(events)?;
    if args.watch {
        watch(&session, &path, query, version, &mut printer).await?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn find_object(session: &Session, typed: &str) -> Result<ResolvedResource, anyhow::Error> {
    anyhow::ensure!(
        typed.contains('/'),
        "--for must be in resource/name form, for example --for pod/web"
    );
    let discovery = Discovery::load(&session.client).await?;
    let targets = resource_args::parse(&[typed.to_owned()])?;
    resource_args::resolve(&discovery, &targets)?
        .into_iter()
        .next()
        .ok_or_else(|| anyhow::anyhow!("--for: the server has no resource {typed:?}"))
}

/// Field selector for events about one object.
fn selector(target: &ResolvedResource) -> String {
    format!(
        "involvedObject.kind={},involvedObject.name={}",
        target.resource.kind,
        target.name.as_deref().unwrap_or_default()
    )
}

async fn list(
    session: &Session,
    path: &str,
    query: &[(&str, String)],
) -> Result<(Vec<Value>, String), anyhow::Error> {
    let mut events = Vec::new();
    let mut token = String::new();
    loop {
        let mut query = query.to_vec();
        query.push(("limit", PAGE_ITEMS.to_string()));
        if !token.is_empty() {
            query.push(("continue", token.clone()));
        }
        let answer =
            read_value(get(&session.client, path, &query, "application/json").await?).await?;
        let version = text(&answer, "/metadata/resourceVersion").to_owned();
        text(&answer, "/metadata/continue").clone_into(&mut token);
        events.extend(items(answer));
        if token.is_empty() {
            return Ok((events, version));
        }
    }
}

async fn watch(
    session: &Session,
    path: &str,
    query: Vec<(&str, String)>,
    mut version: String,
    printer: &mut EventPrinter<'_>,
) -> Result<(), anyhow::Error> {
    loop {
        let mut query = query.clone();
        query.push(("watch", "true".to_owned()));
        query.push(("allowWatchBookmarks", "true".to_owned()));
        query.push(("resourceVersion", version.clone()));
        let response = get(&session.client, path, &query, "application/json").await?;
        let mut lines = Lines::new(response.into_body());
        let mut received = false;
        while let Some(line) = lines.next().await {
            let event = WatchEvent::read(&line?)?;
            received = true;
            let newer = text(&event.object, "/metadata/resourceVersion");
            if !newer.is_empty() {
                newer.clone_into(&mut version);
            }
            if matches!(event.kind.as_str(), "ADDED" | "MODIFIED")
                && printer.args.matches(&event.object)
            {
                printer.events(vec![event.object])?;
            }
        }
        // Servers end watches after some minutes; pause if one ended without events, to avoid a busy loop.
        if !received {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    }
}

impl EventsArgs {
    fn matches(&self, event: &Value) -> bool {
        let kind = text(event, "/type");
        self.types.is_empty()
            || self.types.iter().any(|event_type| match event_type {
                EventType::Normal => kind == "Normal",
                EventType::Warning => kind == "Warning",
            })
    }
}

/// Adds apiVersion and kind, which items of a list lack.
fn with_type(mut event: Value) -> Value {
    if let Value::Object(map) = &mut event {
        map.entry("apiVersion").or_insert_with(|| json!("v1"));
        map.entry("kind").or_insert_with(|| json!("Event"));
    }
    document::without_managed_fields(event)
}

struct EventPrinter<'a> {
    args: &'a EventsArgs,
    widths: Vec<usize>,
    headed: bool,
}

impl EventPrinter<'_> {
    fn events(&mut self, events: Vec<Value>) -> Result<(), anyhow::Error> {
        if self.args.output.is_some() {
            for event in events {
                self.document(&with_type(event))?;
            }
            return Ok(());
        }
        if events.is_empty() {
            return Ok(());
        }
        let now = coracle_object::clock::now().as_second();
        let headers = !std::mem::replace(&mut self.headed, true);
        let lines = lines(&events, self.args.all_namespaces, headers, now);
        print!("{}", render(&lines, &mut self.widths));
        output::flush()?;
        Ok(())
    }

    fn document(&self, object: &Value) -> Result<(), anyhow::Error> {
        match self.args.output {
            Some(Format::Yaml) => {
                let end = if self.args.watch { "---\n" } else { "" };
                print!("{}{end}", document::yaml(object)?);
            }
            _ => print!("{}", document::json(object)?),
        }
        output::flush()?;
        Ok(())
    }
}

fn last_seen(event: &Value) -> String {
    first_present(
        event,
        &[
            "/series/lastObservedTime",
            "/lastTimestamp",
            "/eventTime",
            "/firstTimestamp",
        ],
    )
}

fn first_seen(event: &Value) -> String {
    first_present(event, &["/firstTimestamp", "/eventTime", "/lastTimestamp"])
}

fn first_present(event: &Value, pointers: &[&str]) -> String {
    pointers
        .iter()
        .map(|pointer| text(event, pointer))
        .find(|time| !time.is_empty())
        .unwrap_or_default()
        .to_owned()
}

/// Table lines with kubectl's columns.
fn lines(events: &[Value], namespaces: bool, headers: bool, now: i64) -> Vec<Vec<String>> {
    let mut lines = Vec::new();
    if headers {
        let namespace = namespaces.then_some("NAMESPACE");
        lines.push(
            namespace
                .into_iter()
                .chain(["LAST SEEN", "TYPE", "REASON", "OBJECT", "MESSAGE"])
                .map(str::to_owned)
                .collect(),
        );
    }
    for event in events {
        let count = integer(event, "/series/count").max(integer(event, "/count"));
        let mut age = time::age(&last_seen(event), now);
        if count > 1 {
            age = format!(
                "{age} (x{count} over {})",
                time::age(&first_seen(event), now)
            );
        }
        let object = format!(
            "{}/{}",
            text(event, "/involvedObject/kind"),
            text(event, "/involvedObject/name")
        );
        let message = one_line(text(event, "/message").trim());
        let namespace = namespaces.then(|| text(event, "/metadata/namespace").to_owned());
        lines.push(
            namespace
                .into_iter()
                .chain([
                    age,
                    text(event, "/type").to_owned(),
                    text(event, "/reason").to_owned(),
                    object,
                    message,
                ])
                .collect(),
        );
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_formatted_as_table() {
        let events = [
            json!({"metadata": {"namespace": "x"}, "type": "Warning", "reason": "BackOff", "message": " a\nb ", "count": 3,
                "involvedObject": {"kind": "Pod", "name": "web"},
                "firstTimestamp": "1970-01-01T00:00:00Z", "lastTimestamp": "1970-01-01T00:01:00Z"}),
            json!({"type": "Normal", "reason": "Started", "eventTime": "1970-01-01T00:01:30Z", "involvedObject": {"kind": "Node", "name": "n"}}),
        ];
        let text: Vec<String> = lines(&events, true, true, 100)
            .iter()
            .map(|line| line.join("|"))
            .collect();
        assert_eq!(
            text,
            [
                "NAMESPACE|LAST SEEN|TYPE|REASON|OBJECT|MESSAGE",
                "x|40s (x3 over 100s)|Warning|BackOff|Pod/web|a b",
                "|10s|Normal|Started|Node/n|",
            ]
        );
        assert_eq!(lines(&[json!(1)], false, false, 0).len(), 1);
    }
}
