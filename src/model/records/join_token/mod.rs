//! Join tokens as stored in the cluster: Secrets in `kube-system` that hold a verifier instead of the token's secret.
//!
//! Reading these Secrets shows who may join and until when, but does not allow to join.

pub mod proof;
pub mod text;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::BTreeMap;

pub const NAMESPACE: &str = "kube-system";
/// The Secret has the hash of a join token.
/// - On: Secret in `kube-system` (type)
/// - Set by: Administrator
/// - Section: Field values
pub const TYPE: &str = "coracle.dev/join-token";
/// Maximum number of admitted nodes to remember per token, so that a node whose response was lost can retry.
pub const ADMITTED_MAX: usize = 64;

const STORED: &str = "stored";
const ROLE: &str = "role";
const EXPIRES: &str = "expires";
const USES_MAX: &str = "uses-max";
const NEWCOMERS: &str = "newcomers";
const DESCRIPTION: &str = "description";

/// A token without its secret part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub id: String,
    /// Verifies that a joining node has the token's secret.
    pub verifier: [u8; 32],
    /// The most privileged role the token allows: `server`, `agent` or `witness`. It sinks to that of a node that uses it.
    pub role: String,
    /// Expiry time; `None`: never expires.
    pub expires: Option<Timestamp>,
    /// Maximum number of nodes it admits; `None`: no limit.
    pub uses_max: Option<u32>,
    /// IDs of the admitted nodes, oldest first.
    pub admitted: Vec<u64>,
    /// Free text from its creator.
    pub description: String,
}

/// Why a token does not admit a node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AdmissionError {
    #[error("the join token expired at {0}; create a new one with `coracle token create`")]
    Expired(Timestamp),
    #[error(
        "the join token has no uses left (--uses={0}); create a new one with `coracle token create`"
    )]
    LimitReached(u32),
    #[error(
        "the join token allows the role {allowed}, not {asked}, because it was created for that role or used by it; create another with `coracle token create --role {asked}`"
    )]
    Role { allowed: String, asked: String },
}

impl JoinToken {
    /// Name of the Secret.
    pub fn secret_name(id: &str) -> String {
        format!("join-token-{id}")
    }

    /// `None` if the Secret is not a valid join token.
    pub fn read(secret: &Secret) -> Option<JoinToken> {
        if secret.type_.as_deref() != Some(TYPE) {
            return None;
        }
        let data = secret.data.as_ref()?;
        let text = |key| {
            data.get(key)
                .and_then(|value| std::str::from_utf8(&value.0).ok())
        };
        let name = secret.metadata.name.as_deref()?;
        Some(JoinToken {
            id: name.strip_prefix("join-token-")?.to_owned(),
            verifier: STANDARD.decode(text(STORED)?).ok()?.try_into().ok()?,
            role: text(ROLE)?.to_owned(),
            expires: text(EXPIRES).map(str::parse).transpose().ok()?,
            uses_max: text(USES_MAX).map(str::parse).transpose().ok()?,
            admitted: text(NEWCOMERS)
                .unwrap_or_default()
                .split_terminator(',')
                .map(|number| u64::from_str_radix(number, 16).ok())
                .collect::<Option<_>>()?,
            description: text(DESCRIPTION).unwrap_or_default().to_owned(),
        })
    }

    /// The Secret to store; `version` is the resourceVersion that was read.
    pub fn write(&self, version: Option<String>) -> Secret {
        let mut data = BTreeMap::new();
        let mut put = |key: &str, text: String| {
            data.insert(key.to_owned(), ByteString(text.into_bytes()));
        };
        put(STORED, STANDARD.encode(self.verifier));
        put(ROLE, self.role.clone());
        if let Some(expires) = self.expires {
            put(EXPIRES, expires.to_string());
        }
        if let Some(uses) = self.uses_max {
            put(USES_MAX, uses.to_string());
        }
        if !self.admitted.is_empty() {
            let numbers = self.admitted.iter().map(|number| format!("{number:x}"));
            put(NEWCOMERS, numbers.collect::<Vec<_>>().join(","));
        }
        if !self.description.is_empty() {
            put(DESCRIPTION, self.description.clone());
        }
        Secret {
            metadata: ObjectMeta {
                name: Some(JoinToken::secret_name(&self.id)),
                namespace: Some(NAMESPACE.to_owned()),
                resource_version: version,
                ..ObjectMeta::default()
            },
            type_: Some(TYPE.to_owned()),
            data: Some(data),
            ..Secret::default()
        }
    }

    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// Admits the node `newcomer`. A node that was admitted before may retry, as the response may have been lost.
    /// Returns whether the token changed and must be stored.
    pub fn admit(
        &mut self,
        newcomer: u64,
        role: &str,
        now: Timestamp,
    ) -> Result<bool, AdmissionError> {
        if let Some(expires) = self.expires.filter(|expires| *expires <= now) {
            return Err(AdmissionError::Expired(expires));
        }
        // A token for servers also admits agents and witnesses.
        if role != self.role && self.role != "server" {
            return Err(AdmissionError::Role {
                allowed: self.role.clone(),
                asked: role.to_owned(),
            });
        }
        if self.admitted.contains(&newcomer) {
            return Ok(self.limit_to(role));
        }
        match self.uses_max {
            Some(uses) if self.admitted.len() >= uses as usize => {
                return Err(AdmissionError::LimitReached(uses));
            }
            // Without a limit on uses, old entries can be dropped.
            None if self.admitted.len() >= ADMITTED_MAX => {
                self.admitted.remove(0);
            }
            _ => {}
        }
        self.admitted.push(newcomer);
        self.limit_to(role);
        Ok(true)
    }

    /// A token stays on the card of a node that has used it, so it must give no more than that node has. Returns whether it changed.
    pub fn limit_to(&mut self, role: &str) -> bool {
        let is_lower = self.role == "server" && role != "server";
        if is_lower {
            role.clone_into(&mut self.role);
        }
        is_lower
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> JoinToken {
        JoinToken {
            id: "abc123".to_owned(),
            verifier: [7; 32],
            role: "agent".to_owned(),
            expires: Some("2026-01-02T00:00:00Z".parse().unwrap()),
            uses_max: Some(2),
            admitted: vec![1, u64::MAX],
            description: "the barn".to_owned(),
        }
    }

    #[test]
    fn a_token_is_read_as_it_was_written() {
        for token in [
            token(),
            JoinToken {
                expires: None,
                uses_max: None,
                admitted: Vec::new(),
                description: String::new(),
                ..token()
            },
        ] {
            assert_eq!(JoinToken::read(&token.write(None)), Some(token));
        }
        let mut other = token().write(None);
        other.type_ = Some("Opaque".to_owned());
        assert_eq!(JoinToken::read(&other), None);
        let mut damaged = token().write(None);
        damaged.data.as_mut().unwrap().remove(STORED);
        assert_eq!(JoinToken::read(&damaged), None);
    }

    #[test]
    fn a_token_on_the_card_of_an_agent_or_witness_admits_no_server() {
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        for role in ["agent", "witness"] {
            let mut shared = JoinToken {
                role: "server".to_owned(),
                uses_max: None,
                admitted: Vec::new(),
                ..token()
            };
            assert_eq!(shared.admit(1, "server", now), Ok(true));
            assert_eq!(shared.admit(2, role, now), Ok(true));

            // Not even as the retry of the same node.
            for newcomer in [2, 3] {
                let refused = shared.admit(newcomer, "server", now);
                assert!(matches!(refused, Err(AdmissionError::Role { .. })));
            }
            assert_eq!(shared.admit(3, role, now), Ok(true));
        }
    }

    #[test]
    fn admission_rules() {
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let fresh = JoinToken {
            admitted: Vec::new(),
            ..token()
        };
        let mut one = fresh.clone();
        assert_eq!(one.admit(1, "agent", now), Ok(true));
        assert_eq!(one.admit(1, "agent", now), Ok(false));
        assert_eq!(one.admit(2, "agent", now), Ok(true));
        assert_eq!(
            one.admit(3, "agent", now),
            Err(AdmissionError::LimitReached(2))
        );
        assert_eq!(one.admit(2, "agent", now), Ok(false));
        let later = "2026-01-02T00:00:00Z".parse().unwrap();
        assert_eq!(
            one.admit(2, "agent", later),
            Err(AdmissionError::Expired(later))
        );
        assert!(matches!(
            fresh.clone().admit(1, "server", now),
            Err(AdmissionError::Role { .. })
        ));
        let mut server = JoinToken {
            role: "server".to_owned(),
            uses_max: None,
            ..fresh
        };
        for newcomer in 0..100 {
            assert_eq!(server.admit(newcomer, "agent", now), Ok(true));
        }
        assert_eq!(server.admitted.len(), ADMITTED_MAX);
    }
}
