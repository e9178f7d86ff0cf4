//! Takes a server that no longer runs the ingress out of the Service.

use super::plan::other_owners;
use super::state::{FAMILIES, slice_name};
use super::write::{SERVICES, SLICES, Write};
use crate::gateway::is_own_service;
use coracle_client::back_off::BackOff;
use coracle_client::{Client, ClientError, DeleteParams};
use coracle_object::json_fields::{list, text};
use coracle_records::annotations::ingress::SERVICE;
use http::Method;
use serde_json::{Value, json};

/// The last server removes the Service, and those of the Gateways. One that never ran the ingress writes nothing.
pub async fn retire(client: Client, node: String) {
    let mut back_off = BackOff::default();
    while let Err(error) = remove(&client, &node).await {
        tracing::debug!("cannot leave the ingress's Service yet: {error}");
        tokio::time::sleep(back_off.next_pause()).await;
    }
}

async fn remove(client: &Client, node: &str) -> Result<(), ClientError> {
    for family in FAMILIES {
        let path = format!("{SLICES}/{}", slice_name(node, family));
        if let Some(slice) = get(client, &path).await? {
            delete(client, &path, &slice).await?;
        }
    }

    let path = format!("{SERVICES}/{SERVICE}");
    let Some(service) = get(client, &path).await? else {
        return Ok(());
    };
    let owners = other_owners(&service, node);
    if owners.is_empty() && !list(&service, "/metadata/ownerReferences").is_empty() {
        remove_gateway_services(client).await?;
        return delete(client, &path, &service).await;
    }
    match Write::ensuring(
        SERVICES,
        Some(&service),
        json!({"metadata": {"ownerReferences": owners}}),
    ) {
        Some(write) => write.send(client).await,
        None => Ok(()),
    }
}

async fn remove_gateway_services(client: &Client) -> Result<(), ClientError> {
    let services = client.send_value(Method::GET, SERVICES, None).await?;
    for service in list(&services, "/items")
        .iter()
        .filter(|service| is_own_service(service))
    {
        let path = format!("{SERVICES}/{}", text(service, "/metadata/name"));
        delete(client, &path, service).await?;
    }
    Ok(())
}

async fn get(client: &Client, path: &str) -> Result<Option<Value>, ClientError> {
    match client.send_value(Method::GET, path, None).await {
        Err(error) if error.is_not_found() => Ok(None),
        read => read.map(Some),
    }
}

async fn delete(client: &Client, path: &str, object: &Value) -> Result<(), ClientError> {
    let params = DeleteParams {
        precondition_resource_version: Some(text(object, "/metadata/resourceVersion").to_owned()),
        ..DeleteParams::default()
    };
    client
        .send_value(
            Method::DELETE,
            path,
            Some(("application/json", &params.to_value())),
        )
        .await
        .map(drop)
}
