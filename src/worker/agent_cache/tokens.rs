//! Service account tokens. Without a server there are no new tokens, so the last one is returned, even if expired: that
//! is better than a pod that cannot start.

use super::request::ReplicatedCollection;
use super::rows::{Lookup, Rows};
use super::transport::{TransportState, into_response, is_unavailable};
use super::urgency::Urgency;
use super::{references, responses};
use axum::body::Body;
use bytes::Bytes;
use coracle_client::ClientError;
use coracle_object::json_fields::FieldsMut;
use coracle_object::json_text;
use coracle_store::Key;
use data_encoding::HEXLOWER;
use http::{Request, Response};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// Largest TokenRequest accepted: it names an account, a pod and audiences.
const REQUEST_BYTES_MAX: usize = 64 * 1024;
/// Remaining lifetime shown for a token from the replica, so that the kubelet soon asks again: it renews after four
/// fifths.
const ASK_AGAIN: SignedDuration = SignedDuration::from_mins(5);

pub async fn request_token(
    shared: &Arc<TransportState>,
    namespace: &str,
    account: &str,
    request: Request<Body>,
) -> Result<Response<Body>, ClientError> {
    let (parts, body) = request.into_parts();
    let body = axum::body::to_bytes(body, REQUEST_BYTES_MAX)
        .await
        .map_err(|cause| ClientError::Request(cause.to_string()))?;
    let key = key_of(namespace, account, &body);
    let pod = ReplicatedCollection::Pods.key(
        Some(namespace),
        &json_text::text(&body, "/spec/boundObjectRef/name"),
    );
    let answer = shared
        .send_buffered(Request::from_parts(parts, Body::from(body)))
        .await;
    let Some(key) = key else {
        return into_response(answer);
    };
    if !is_unavailable(&answer) {
        if let Ok(response) = &answer
            && response.status().is_success()
        {
            let json = response.body().clone();
            let store = move |rows: &Rows| {
                let urgency = match rows.get(&pod)? {
                    Lookup::Object(pod) => Urgency::of_new_pod(&pod),
                    Lookup::Absent | Lookup::Unknown => Urgency::Now,
                };
                rows.put(&[(key, Some(json))], urgency)
            };
            shared.replica.update(store).await;
        }
        return into_response(answer);
    }
    match shared.replica.find(&key).await {
        Lookup::Object(json) => match with_short_expiry(&json, coracle_object::clock::now()) {
            Some(json) => Ok(responses::object(201, json)),
            None => into_response(answer),
        },
        Lookup::Absent | Lookup::Unknown => into_response(answer),
    }
}

/// The key for the response to a request; `None`: the token is not bound to a pod.
fn key_of(namespace: &str, account: &str, body: &[u8]) -> Option<Key> {
    let request: Value = serde_json::from_slice(body).ok()?;
    let spec = request.get("spec")?;
    let bound = spec.get("boundObjectRef")?;
    let uid = bound.get("uid")?.as_str()?;
    let text = format!("{namespace}/{account}/{spec}");
    let digest: [u8; 32] = Sha256::digest(text).into();
    let digest = HEXLOWER.encode(&digest[..8]);
    Some(Key(format!("{}{digest}", references::tokens(uid))))
}

/// The stored response with an adjusted expiry.
fn with_short_expiry(json: &Bytes, now: Timestamp) -> Option<Bytes> {
    let mut answer: Value = serde_json::from_slice(json).ok()?;
    let until = now.checked_add(ASK_AGAIN).ok()?;
    let status = answer.get_mut("status")?.as_object_mut()?;
    let expiry = Timestamp::from_second(until.as_second()).ok()?;
    status.insert("expirationTimestamp".to_owned(), expiry.to_string().into());
    answer.set(["metadata", "creationTimestamp"], format!("{now:.0}"));
    Some(Bytes::from(answer.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn tokens_are_kept_for_their_pod_and_what_they_are_for() {
        let body = |uid: &str, audience: &str| {
            json!({"spec": {"audiences": [audience], "boundObjectRef": {"kind": "Pod", "uid": uid}}})
                .to_string()
        };
        let at = |account: &str, uid: &str, audience: &str| {
            key_of("n", account, body(uid, audience).as_bytes()).unwrap()
        };
        let one = at("a", "u", "x");
        assert!(one.0.starts_with("secrets/.tokens/u/"), "{one:?}");
        assert_eq!(one, at("a", "u", "x"));
        for other in [at("b", "u", "x"), at("a", "v", "x"), at("a", "u", "y")] {
            assert_ne!(one, other);
        }
        assert_eq!(key_of("n", "a", b"{\"spec\":{}}"), None);
    }

    #[test]
    fn a_token_from_here_is_asked_for_again_soon() {
        let stored =
            json!({"status": {"token": "t", "expirationTimestamp": "1970-01-01T00:00:00Z"}});
        let now = Timestamp::from_second(1000).unwrap();
        let response = with_short_expiry(&Bytes::from(stored.to_string()), now).unwrap();
        let shown: Value = serde_json::from_slice(&response).unwrap();
        let expected = json!({
            "metadata": {"creationTimestamp": "1970-01-01T00:16:40Z"},
            "status": {"token": "t", "expirationTimestamp": "1970-01-01T00:21:40Z"},
        });
        assert_eq!(shown, expected);
    }
}
