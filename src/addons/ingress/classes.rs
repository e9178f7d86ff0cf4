//! Creates this controller's IngressClass.
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#ingress-class>

use coracle_client::{Client, ClientError, PatchType};
use coracle_ingress_rules::classes::{CLASS, CONTROLLER, DEFAULT_ANNOTATION, OTHER_CLASSES};
use k8s_openapi::api::networking::v1::{IngressClass, IngressClassSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;
use std::time::Duration;

/// Delay between attempts to create the class: there may be no leader yet.
const RETRY: Duration = Duration::from_secs(5);

/// Creates our IngressClass as the cluster's default. An existing one stays unchanged, because users may have edited
/// it, except that `others` replaces the list of other classes.
pub async fn create_class(client: Client, others: Option<Vec<String>>) {
    while let Err(error) = store(&client, others.as_deref()).await {
        tracing::debug!("cannot store IngressClass {CLASS} yet: {error}");
        tokio::time::sleep(RETRY).await;
    }
}

async fn store(client: &Client, others: Option<&[String]>) -> Result<(), ClientError> {
    let class = IngressClass {
        metadata: ObjectMeta {
            name: Some(CLASS.to_owned()),
            annotations: Some([(DEFAULT_ANNOTATION.to_owned(), "true".to_owned())].into()),
            ..ObjectMeta::default()
        },
        spec: Some(IngressClassSpec {
            controller: Some(CONTROLLER.to_owned()),
            ..IngressClassSpec::default()
        }),
    };
    match client.create(None, &class).await {
        Ok(_) | Err(ClientError::Status { code: 409, .. }) => {}
        Err(error) => return Err(error),
    }

    if let Some(others) = others {
        let names = (!others.is_empty()).then(|| others.join(","));
        let patch = json!({"metadata": {"annotations": {OTHER_CLASSES: names}}});
        client
            .patch::<IngressClass>(None, CLASS, None, PatchType::Merge, &patch)
            .await?;
    }
    Ok(())
}
