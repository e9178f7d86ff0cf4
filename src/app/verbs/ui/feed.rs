//! Keeps a list current: sends the server's Table, and then each change.

use super::app::Request;
use coracle_client::{ClientError, Lines, read_value};
use coracle_kubectl::connect::{Session, get};
use coracle_kubectl::discovery::Resource;
use coracle_kubectl::print::table::Table;
use coracle_kubectl::verbs::get::{TABLE, WatchEvent, append, event_version, to_table};
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

/// Objects per request.
const PAGE: &str = "500";
/// Pause after an error, and after a watch without events.
const PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub enum Event {
    /// All objects.
    Listed(Table),
    /// Some objects, and whether they are deleted.
    Changed(Table, bool),
    Failed(String),
}

/// Runs until `events` is closed.
pub async fn run(
    session: Arc<Session>,
    resource: Resource,
    request: Request,
    events: SyncSender<Event>,
) {
    loop {
        let ended = follow(&session, &resource, &request, &events).await;
        let problem = match ended {
            Ok(true) => continue,
            Ok(false) => return,
            Err(error) => error.to_string(),
        };
        if events.send(Event::Failed(problem)).is_err() {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns whether somebody still listens.
async fn follow(
    session: &Session,
    resource: &Resource,
    request: &Request,
    events: &SyncSender<Event>,
) -> Result<bool, ClientError> {
    let path = resource.path(request.namespace.as_deref(), None);
    let mut select = Vec::new();
    for (name, value) in [
        ("labelSelector", &request.labels),
        ("fieldSelector", &request.fields),
    ] {
        select.extend(value.clone().map(|value| (name, value)));
    }
    let mut all: Option<Table> = None;
    let mut next = String::new();
    loop {
        let mut query = select.clone();
        query.push(("limit", PAGE.to_owned()));
        if !next.is_empty() {
            query.push(("continue", std::mem::take(&mut next)));
        }
        let page = read_value(get(&session.client, &path, &query, TABLE).await?).await?;
        let page = to_table(page)?;
        next = page.metadata.continue_token.clone().unwrap_or_default();
        append(&mut all, page);
        if next.is_empty() {
            break;
        }
    }
    let all = all.unwrap_or_default();
    let mut version = all.metadata.resource_version.clone();
    if events.send(Event::Listed(all)).is_err() {
        return Ok(false);
    }
    loop {
        let mut query = select.clone();
        query.push(("watch", "true".to_owned()));
        query.push(("allowWatchBookmarks", "true".to_owned()));
        query.push(("resourceVersion", version.clone()));
        let response = get(&session.client, &path, &query, TABLE).await?;
        let mut lines = Lines::new(response.into_body());
        let mut has_received = false;
        while let Some(line) = lines.next().await {
            let event = WatchEvent::read(&line?)?;
            has_received = true;
            if let Some(newer) = event_version(&event.object) {
                version = newer;
            }
            if event.kind == "BOOKMARK" {
                continue;
            }
            let is_deleted = event.kind == "DELETED";
            let change = Event::Changed(to_table(event.object)?, is_deleted);
            if events.send(change).is_err() {
                return Ok(false);
            }
        }
        if !has_received {
            tokio::time::sleep(PAUSE).await;
        }
    }
}
