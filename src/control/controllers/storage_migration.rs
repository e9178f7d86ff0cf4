//! StorageVersionMigrations: writes all objects of a resource again, so that a definition can drop an old version.
//!
//! It is no reconciler, because it needs no cache and reads page by page. A new leader starts an unfinished migration
//! again; objects that have the stored version already are not written.

use coracle_client::back_off::BackOff;
use coracle_client::informer::{Event, Scope, informer_at};
use coracle_client::{Client, ClientError, encode_segment, object_path};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{list, text};
use futures::StreamExt;
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;

const GROUP: &str = "storagemigration.k8s.io";
const PLURAL: &str = "storageversionmigrations";
const PAGE_ITEMS: usize = 100;
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Each attempt may write the objects again.
const RETRY_DELAY_MAX: Duration = Duration::from_mins(15);

pub async fn run(client: &Client) {
    let mut events = informer_at::<Value>(
        client,
        object_path(GROUP, "v1", PLURAL, None, None, None),
        Scope::default(),
    );
    while let Some(event) = events.next().await {
        let migrations = match event {
            Event::Restarted(all) => all,
            Event::Applied(one) => vec![one],
            Event::Deleted(_) => Vec::new(),
        };
        for migration in migrations.iter().filter(|migration| !has_ended(migration)) {
            let mut back_off = BackOff::default();
            while let Err(error) =
                Box::pin(perform(client, text(migration, "/metadata/name"))).await
                && !error.is_not_found()
            {
                tracing::warn!(%error, "a storage migration was interrupted; trying again");
                tokio::time::sleep(back_off.next_between(RETRY_DELAY, RETRY_DELAY_MAX)).await;
            }
        }
    }
}

fn has_ended(migration: &Value) -> bool {
    has_condition(migration, "Succeeded") || has_condition(migration, "Failed")
}

async fn patch(client: &Client, path: &str, patch: &Value) -> Result<Value, ClientError> {
    client
        .send_value(
            Method::PATCH,
            path,
            Some(("application/merge-patch+json", patch)),
        )
        .await
}

async fn perform(client: &Client, name: &str) -> Result<(), ClientError> {
    let own = object_path(GROUP, "v1", PLURAL, None, Some(name), Some("status"));
    let migration = client.send_value(Method::GET, &own, None).await?;
    if has_ended(&migration) {
        return Ok(());
    }
    let condition = |name: &str, status: &str, message: &str| {
        let reason = format!(
            "StorageVersionMigration{}",
            name.replace("Running", "InProgress")
        );
        json!({"type": name, "status": status, "reason": reason, "message": message, "lastTransitionTime": crate::clock::to_time(coracle_object::clock::now())})
    };
    patch(
        client,
        &own,
        &json!({"status": {"conditions": [condition("Running", "True", "")]}}),
    )
    .await?;
    let end = match rewrite(
        client,
        text(&migration, "/spec/resource/group"),
        text(&migration, "/spec/resource/resource"),
    )
    .await
    {
        Ok(()) => condition("Succeeded", "True", ""),
        Err(error) if matches!(error.code(), Some(400..=405 | 422)) => {
            condition("Failed", "True", &error.to_string())
        }
        Err(error) => return Err(error),
    };
    patch(
        client,
        &own,
        &json!({"status": {"conditions": [condition("Running", "False", ""), end]}}),
    )
    .await
    .map(drop)
}

async fn rewrite(client: &Client, group: &str, plural: &str) -> Result<(), ClientError> {
    let get = async |path: &str| client.send_value(Method::GET, path, None).await;
    let definition_path = object_path(
        "apiextensions.k8s.io",
        "v1",
        "customresourcedefinitions",
        None,
        Some(&format!("{plural}.{group}")),
        Some("status"),
    );
    let definition = match get(&definition_path).await {
        Err(error) if error.is_not_found() => {
            // A built-in kind has only one stored version, so it just has to exist.
            let discovery = if group.is_empty() {
                Value::Null
            } else {
                get(&format!("/apis/{group}")).await?
            };
            let version = Some(text(&discovery, "/preferredVersion/version"))
                .filter(|version| !version.is_empty());
            return get(&format!(
                "{}?limit=1",
                object_path(group, version.unwrap_or("v1"), plural, None, None, None)
            ))
            .await
            .map(drop);
        }
        found => found?,
    };
    let version = |flag: &str| {
        list(&definition, "/spec/versions")
            .iter()
            .find(|version| version[flag] == true)
            .map_or("", |version| text(version, "/name"))
    };
    let (served, mut next) = (version("served"), String::new());
    loop {
        let collection = object_path(group, served, plural, None, None, None);
        let page = format!(
            "{collection}?limit={PAGE_ITEMS}&continue={}",
            encode_segment(&next)
        );
        let page = client
            .clone()
            .with_metadata_only()
            .send_value(Method::GET, &page, None)
            .await?;
        for object in list(&page, "/items") {
            let namespace =
                Some(text(object, "/metadata/namespace")).filter(|namespace| !namespace.is_empty());
            match patch(
                client,
                &object_path(
                    group,
                    served,
                    plural,
                    namespace,
                    Some(text(object, "/metadata/name")),
                    None,
                ),
                &json!({}),
            )
            .await
            {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        text(&page, "/metadata/continue").clone_into(&mut next);
        if next.is_empty() {
            break;
        }
    }
    // This fails if the definition has changed meanwhile, and the migration starts again.
    let done = json!({"metadata": {"resourceVersion": text(&definition, "/metadata/resourceVersion")}, "status": {"storedVersions": [version("storage")]}});
    patch(client, &definition_path, &done).await.map(drop)
}
