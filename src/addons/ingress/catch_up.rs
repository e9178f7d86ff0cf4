//! Keeps a server that was off from serving its old rules, which may lack a guard that was added meanwhile.

use coracle_client::{Client, ClientError};
use coracle_ingress_rules::classes::CLASS;
use k8s_openapi::api::networking::v1::IngressClass;
use std::time::Duration;

/// Time for the other boards to boot after a power cut. If they never return, the sites must still work.
pub const QUORUM_TIMEOUT: Duration = Duration::from_mins(1);
const RETRY_DELAY: Duration = Duration::from_millis(250);
const INGRESSES: &str = "/apis/networking.k8s.io/v1/ingresses";

/// Whether the previous process's rules were current a moment ago. They serve during [`wait`].
pub fn is_resumed(client: &Client) -> bool {
    client.has_inherited(INGRESSES)
}

/// Waits until this server has all committed writes, which any linearizable read proves, or until the timeout.
pub async fn wait(client: &Client) {
    // The timeout begins once the store is open, which any answer proves.
    let own_store = client.clone().with_cached_reads();
    let _ = own_store.get::<IngressClass>(None, CLASS).await;

    let reading = async {
        loop {
            match client.get::<IngressClass>(None, CLASS).await {
                Ok(_) | Err(ClientError::Status { code: 404, .. }) => return,
                Err(error) => tracing::debug!("the ingress waits for a quorum: {error}"),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    };

    if tokio::time::timeout(QUORUM_TIMEOUT, reading).await.is_err() {
        tracing::warn!("no quorum: the ingress serves this server's rules, which may be outdated");
    }
}
