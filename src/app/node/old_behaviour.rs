//! Marks the objects of a cluster that comes from 0.2.0 or earlier, so that they keep that release's behaviour.
//!
//! The servers' Nodes tell the release until their kubelets report again, so a file remembers the unfinished work.

use coracle_alerts::Settings;
use coracle_client::back_off::BackOff;
use coracle_client::{Client, ClientError, ListParams, PatchType};
use coracle_ingress_rules::annotations::KEEPS_SOURCE;
use coracle_ingress_rules::classes::is_ours;
use coracle_object::json_fields::{Fields, list, text};
use http::Method;
use k8s_openapi::api::core::v1::{Node, Secret};
use k8s_openapi::api::networking::v1::Ingress;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// In the data directory.
const FILE: &str = "upgraded-from-0.2";
const SERVER_LABEL: &str = "node-role.kubernetes.io/control-plane";
const OLD_RUNTIMES: [&str; 2] = ["coracle://0.1.", "coracle://0.2."];
/// Pods and traffic wait meanwhile.
const ATTEMPTS_MAX: usize = 3;
const NETWORKING: &str = "/apis/networking.k8s.io/v1";

/// Call it before the kubelet starts. Returns the file of the unfinished work, if there is any.
pub async fn detect(client: &Client, data_dir: &Path) -> Option<PathBuf> {
    let mut back_off = BackOff::default();
    for _ in 0..ATTEMPTS_MAX {
        match try_detect(client, data_dir).await {
            Ok(file) => return file,
            Err(error) => tracing::warn!("cannot tell the cluster's earlier release: {error:#}"),
        }
        tokio::time::sleep(back_off.next_pause()).await;
    }
    None
}

async fn try_detect(client: &Client, data_dir: &Path) -> Result<Option<PathBuf>, anyhow::Error> {
    let servers = ListParams {
        label_selector: Some(SERVER_LABEL.to_owned()),
        ..ListParams::default()
    };
    let cached = client.clone().with_cached_reads();
    let (servers, _) = cached.list::<Node>(None, &servers).await?;
    let is_old = |node: &Node| {
        let node = json!(node);
        let runtime = text(&node, "/status/nodeInfo/containerRuntimeVersion");
        OLD_RUNTIMES.iter().any(|old| runtime.starts_with(old))
    };

    let file = data_dir.join(FILE);
    if !servers.is_empty() && servers.iter().all(is_old) {
        // On a full disk the work is done all the same.
        if let Err(error) = coracle_host::replace_durably(&file, b"") {
            tracing::warn!("{}: {error}", file.display());
        }
        return Ok(Some(file));
    }
    Ok(file.try_exists()?.then_some(file))
}

pub async fn keep(client: Client, file: PathBuf) {
    let mut back_off = BackOff::default();
    while let Err(error) = mark_all(&client).await {
        tracing::warn!("cannot mark the objects of the earlier release yet: {error}");
        tokio::time::sleep(back_off.next_pause()).await;
    }
    if let Err(error) = coracle_host::remove_if_present(&file) {
        tracing::warn!("{}: {error}", file.display());
    }
}

async fn mark_all(client: &Client) -> Result<(), ClientError> {
    let fetch = async |plural: &str| {
        let path = format!("{NETWORKING}/{plural}");
        client.send_value(Method::GET, &path, None).await
    };
    let (classes, ingresses) = (fetch("ingressclasses").await?, fetch("ingresses").await?);
    let classes = list(&classes, "/items");

    for ingress in list(&ingresses, "/items") {
        if is_ours(ingress, classes.iter()) {
            keep_source(client, ingress).await?;
        }
    }
    store_alert_defaults(client).await
}

async fn keep_source(client: &Client, object: &Value) -> Result<(), ClientError> {
    let key = KEEPS_SOURCE;
    if !object.field(["metadata", "annotations", key]).is_null() {
        return Ok(());
    }
    let namespace = object.field(["metadata", "namespace"]).as_str();
    let name = text(object, "/metadata/name");
    let patch = json!({"metadata": {"annotations": {key: "true"}}});

    match client
        .patch::<Ingress>(namespace, name, None, PatchType::Merge, &patch)
        .await
    {
        Ok(_) => {
            tracing::warn!(
                "Ingress {name} keeps the behaviour of 0.2.0 by its new annotation {key}"
            );
        }
        // One object that a policy refuses must not hold up the others.
        Err(error) if matches!(error.code(), Some(400 | 403 | 404 | 422)) => {
            tracing::warn!("cannot give Ingress {name} the annotation {key}: {error}");
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

async fn store_alert_defaults(client: &Client) -> Result<(), ClientError> {
    let (namespace, name) = (Some(coracle_alerts::NAMESPACE), coracle_alerts::SECRET);
    let mut secret: Secret = match client.get(namespace, name).await {
        Err(error) if error.is_not_found() => return Ok(()),
        secret => secret?,
    };
    // `status` reports settings that cannot be read.
    let Ok(mut settings) = Settings::read(&secret) else {
        return Ok(());
    };

    settings.reports_each_end = false;
    secret.data = settings.to_secret().data;
    client.replace(namespace, name, &secret).await.map(drop)
}
