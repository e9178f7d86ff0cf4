//! Creates this controller's IngressClass.
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#ingress-class>

use coracle_client::{Client, ClientError};
use coracle_ingress_rules::classes::{CLASS, CONTROLLER, DEFAULT_ANNOTATION};
use k8s_openapi::api::networking::v1::{IngressClass, IngressClassSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Delay between attempts to create the class: there may be no leader yet.
const RETRY: Duration = Duration::from_secs(5);

/// Creates our IngressClass as the cluster's default. An existing one stays unchanged, because users may have edited
/// it.
pub async fn create_class(client: Client, stop: CancellationToken) {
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
    loop {
        match client.create(None, &class).await {
            Ok(_) | Err(ClientError::Status { code: 409, .. }) => return,
            Err(error) => tracing::debug!("cannot create IngressClass {CLASS} yet: {error}"),
        }
        if stop
            .run_until_cancelled(tokio::time::sleep(RETRY))
            .await
            .is_none()
        {
            return;
        }
    }
}
