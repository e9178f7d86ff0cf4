//! Reads and changes the ConfigMap of silences.

use super::silences::{NAME, NAMESPACE, Silence};
use crate::problem::ObjectName;
use coracle_client::{Client, ClientError};
use k8s_openapi::api::core::v1::ConfigMap;
use std::collections::BTreeMap;

/// Of a write that conflicts with other users' writes.
const ATTEMPTS_MAX: usize = 20;

/// The entries of the ConfigMap.
pub type Records = BTreeMap<String, String>;

/// The ConfigMap without its expired silences. It is empty if it does not exist.
pub async fn load(client: &Client, now: i64) -> Result<ConfigMap, ClientError> {
    let mut stored = match client.get::<ConfigMap>(Some(NAMESPACE), NAME).await {
        Err(error) if error.is_not_found() => ConfigMap::default(),
        found => found?,
    };
    if let Some(records) = &mut stored.data {
        records.retain(|_, json| {
            !Silence::parse(json, now).is_ok_and(|silence| !silence.is_active(now))
        });
    }
    Ok(stored)
}

pub async fn update(
    client: &Client,
    now: i64,
    change: impl Fn(&mut Records) -> Result<(), anyhow::Error>,
) -> Result<(), anyhow::Error> {
    for _ in 0..ATTEMPTS_MAX {
        let mut stored = load(client, now).await?;
        change(stored.data.get_or_insert_default())?;

        let written = match stored.metadata.name.replace(NAME.to_owned()) {
            Some(_) => client.replace(Some(NAMESPACE), NAME, &stored).await,
            None => client.create(Some(NAMESPACE), &stored).await,
        };
        match written {
            Err(error) if error.is_conflict() => {}
            written => return Ok(written.map(drop)?),
        }
    }
    anyhow::bail!("others keep changing the silences: try again")
}

/// Moves an object's silences to another object, or ends them.
pub async fn transfer(
    client: &Client,
    now: i64,
    from: &ObjectName,
    to: Option<ObjectName>,
) -> Result<(), anyhow::Error> {
    update(client, now, |records| {
        for (key, json) in records.clone() {
            let parsed = Silence::parse(&json, now).ok();
            let Some(mut silence) = parsed.filter(|silence| silence.object.as_ref() == Some(from))
            else {
                continue;
            };

            records.remove(&key);
            if to.is_some() {
                silence.object.clone_from(&to);
                records.insert(key, serde_json::to_string(&silence)?);
            }
        }
        Ok(())
    })
    .await
}
