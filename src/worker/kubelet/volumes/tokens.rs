//! Service account tokens for projected volumes: requested, kept in memory, and renewed before they expire.
//! <https://kubernetes.io/docs/concepts/storage/projected-volumes/#serviceaccounttoken>

use crate::spec::volumes::{SourceKey, TokenRequirement, required_tokens};
use coracle_client::{Client, ClientError};
use coracle_object::clock;
use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;

/// Renew a token after this share of its lifetime, and at the latest after a day (upstream's token manager).
const RENEW_AT_PERCENT: i64 = 80;
const AGE_MS_MAX: i64 = 24 * 60 * 60 * 1000;
/// The least pause between requests for one token, whatever the server answers.
const PAUSE_MS_MIN: i64 = 10_000;
/// The shortest token has two minutes left at its renewal, so it outlasts a step of this size.
const STEP_MS_MAX: u64 = 60_000;
/// Charged for each token. More than its size, because each also takes a request and a signature.
const TOKEN_BYTES: usize = 16 * 1024;

#[derive(Debug, Clone, Copy)]
struct Token {
    expires_ms: i64,
    renew_ms: i64,
    /// The offset of the cluster time, in milliseconds, when the token was last requested.
    clock_offset: i64,
}

impl Token {
    /// Servers check a token by the cluster time, so it is due at once after a step.
    fn due_ms(&self) -> i64 {
        if self.clock_offset.abs_diff(clock::offset_ms()) > STEP_MS_MAX {
            0
        } else {
            self.renew_ms
        }
    }
}

/// The tokens of one pod.
#[derive(Debug, Default)]
pub struct Tokens {
    tokens: BTreeMap<SourceKey, Token>,
    texts: BTreeMap<SourceKey, String>,
}

impl Tokens {
    /// Requests missing and due tokens. If renewing fails, the old token is used until it expires.
    pub async fn obtain(
        &mut self,
        client: &Client,
        pod: &Pod,
        now_ms: i64,
    ) -> Result<&BTreeMap<SourceKey, String>, ClientError> {
        for required in required_tokens(pod) {
            let existing = self.tokens.get(&required.key).copied();
            if existing.is_some_and(|token| now_ms < token.due_ms()) {
                continue;
            }
            let clock_offset = clock::offset_ms();
            match request(client, pod, &required).await {
                Ok((text, life_ms)) => {
                    let token = Token {
                        expires_ms: now_ms.saturating_add(life_ms),
                        renew_ms: renew_ms(now_ms, life_ms),
                        clock_offset,
                    };
                    self.tokens.insert(required.key.clone(), token);
                    self.texts.insert(required.key, text);
                }
                Err(error) if existing.is_some_and(|token| now_ms < token.expires_ms) => {
                    tracing::warn!(pod = pod.metadata.name.as_deref(), %error, "service account token not renewed; trying again");
                    if let Some(token) = self.tokens.get_mut(&required.key) {
                        token.renew_ms = now_ms + PAUSE_MS_MIN;
                        token.clock_offset = clock_offset;
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(&self.texts)
    }

    /// When the first token is due for renewal.
    pub fn renew_ms(&self) -> Option<i64> {
        self.tokens.values().map(Token::due_ms).min()
    }
}

/// At least the memory of the tokens that a pod's volumes ask for.
pub fn token_bytes(pod: &Pod) -> usize {
    let tokens = required_tokens(pod).into_iter();
    tokens
        .map(|token| TOKEN_BYTES + 2 * token.audience.len())
        .sum()
}

fn renew_ms(now_ms: i64, life_ms: i64) -> i64 {
    let used_ms = life_ms / 100 * RENEW_AT_PERCENT;
    now_ms.saturating_add(used_ms.clamp(PAUSE_MS_MIN, AGE_MS_MAX))
}

/// A token and its lifetime. Both ends of the lifetime come from the server's clock, which may differ from this node's.
fn token_with_life_ms(answer: TokenRequest) -> Option<(String, i64)> {
    let status = answer.status?;
    let issued = answer.metadata.creation_timestamp?.0;
    let expires = status.expiration_timestamp?.0;
    Some((
        status.token?,
        expires.as_millisecond() - issued.as_millisecond(),
    ))
}

async fn request(
    client: &Client,
    pod: &Pod,
    required: &TokenRequirement,
) -> Result<(String, i64), ClientError> {
    let account = pod
        .spec
        .as_ref()
        .and_then(|s| s.service_account_name.as_deref())
        .filter(|name| !name.is_empty())
        .unwrap_or("default");
    let spec = TokenRequestSpec {
        audiences: (!required.audience.is_empty()).then(|| vec![required.audience.clone()]),
        bound_object_ref: Some(BoundObjectReference {
            api_version: Some("v1".to_string()),
            kind: Some("Pod".to_string()),
            name: pod.metadata.name.clone(),
            uid: pod.metadata.uid.clone(),
        }),
        expiration_seconds: Some(required.expiration_seconds),
        ..TokenRequestSpec::default()
    };
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let answer = client.request_token(namespace, account, &spec).await?;
    token_with_life_ms(answer).ok_or_else(|| {
        ClientError::Decode("a TokenRequest without a token or its times".to_string())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_comes_before_the_end() {
        let hour = 3_600_000;
        for (life, want) in [
            (hour, hour / 100 * 80),
            (100 * hour, 24 * hour),
            (0, PAUSE_MS_MIN),
            (-5, PAUSE_MS_MIN),
        ] {
            assert_eq!(renew_ms(1000, life), 1000 + want);
        }
    }

    #[test]
    fn the_lifetime_does_not_depend_on_the_servers_clock() {
        for year in [1970, 2090] {
            let answer = serde_json::json!({
                "metadata": {"creationTimestamp": format!("{year}-01-01T00:00:00Z")},
                "status": {"token": "t", "expirationTimestamp": format!("{year}-01-01T01:00:00Z")},
            });
            let token = token_with_life_ms(serde_json::from_value(answer).unwrap());
            assert_eq!(token, Some(("t".to_owned(), 3_600_000)));
        }
    }
}
