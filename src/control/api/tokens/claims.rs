//! The claims in a token: those of upstream's bound tokens.
//! <https://kubernetes.io/docs/reference/access-authn-authz/service-accounts-admin/#schema-for-service-account-private-claims>

use crate::User;
use coracle_object::json_fields::FieldsMut;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The issuer, and also the audience of tokens for this API.
pub const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// A name, and the uid that distinguishes the object from a later one of the same name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Object {
    pub name: String,
    pub uid: String,
}

impl Object {
    pub fn new(name: &str, uid: &str) -> Object {
        Object {
            name: name.to_owned(),
            uid: uid.to_owned(),
        }
    }

    fn to_value(&self) -> Value {
        json!({"name": self.name, "uid": self.uid})
    }
}

/// The object that a token is bound to, in addition to its service account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BoundObject<'a> {
    Pod(&'a Object),
    Secret(&'a Object),
    Node(&'a Object),
}

/// Times are in Unix seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claims {
    pub audiences: Vec<String>,
    pub expires_at: i64,
    pub issued_at: i64,
    pub not_before: i64,
    /// `jti`: identifies the token in logs.
    pub id: String,
    pub namespace: String,
    pub account: Object,
    pub pod: Option<Object>,
    pub secret: Option<Object>,
    /// The node of the pod that the token is bound to; without a pod, the node that it is bound to itself.
    pub node: Option<Object>,
    /// When the client should have renewed the token.
    pub warn_after: Option<i64>,
}

#[derive(Deserialize)]
struct JsonClaims {
    iss: String,
    sub: String,
    aud: Audiences,
    exp: i64,
    iat: i64,
    nbf: i64,
    #[serde(default)]
    jti: String,
    #[serde(rename = "kubernetes.io")]
    private: KubernetesClaims,
}

/// One or several (RFC 7519, section 4.1.3).
#[derive(Deserialize)]
#[serde(untagged)]
enum Audiences {
    One(String),
    Many(Vec<String>),
}

#[derive(Deserialize)]
struct KubernetesClaims {
    namespace: String,
    serviceaccount: Object,
    pod: Option<Object>,
    secret: Option<Object>,
    node: Option<Object>,
    warnafter: Option<i64>,
}

impl Claims {
    /// The payload of a token.
    pub fn to_value(&self) -> Value {
        let mut private = json!({
            "namespace": self.namespace,
            "serviceaccount": self.account.to_value(),
        });
        for (name, object) in [
            ("node", &self.node),
            ("pod", &self.pod),
            ("secret", &self.secret),
        ] {
            if let Some(object) = object {
                private.set(name, object.to_value());
            }
        }
        if let Some(at) = self.warn_after {
            private.set("warnafter", at);
        }
        json!({
            "aud": self.audiences, "exp": self.expires_at, "iat": self.issued_at, "iss": ISSUER, "jti": self.id,
            "kubernetes.io": private, "nbf": self.not_before, "sub": self.subject(),
        })
    }

    /// Parses a payload. `None`: it was not issued by this cluster.
    pub fn from_slice(json: &[u8]) -> Option<Claims> {
        let wire: JsonClaims = serde_json::from_slice(json).ok()?;
        let claims = Claims {
            audiences: match wire.aud {
                Audiences::One(one) => vec![one],
                Audiences::Many(many) => many,
            },
            expires_at: wire.exp,
            issued_at: wire.iat,
            not_before: wire.nbf,
            id: wire.jti,
            namespace: wire.private.namespace,
            account: wire.private.serviceaccount,
            pod: wire.private.pod,
            secret: wire.private.secret,
            node: wire.private.node,
            warn_after: wire.private.warnafter,
        };
        (wire.iss == ISSUER && wire.sub == claims.subject()).then_some(claims)
    }

    /// `system:serviceaccount:<namespace>:<name>`
    pub fn subject(&self) -> String {
        user_name(&self.namespace, &self.account.name)
    }

    pub fn bound(&self) -> Option<BoundObject<'_>> {
        match (&self.pod, &self.secret, &self.node) {
            (Some(pod), ..) => Some(BoundObject::Pod(pod)),
            (None, Some(secret), _) => Some(BoundObject::Secret(secret)),
            (None, None, Some(node)) => Some(BoundObject::Node(node)),
            (None, None, None) => None,
        }
    }

    /// The user that the token authenticates.
    pub fn user(&self) -> User {
        let mut extra = BTreeMap::new();
        let mut add = |key: &str, value: String| {
            extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value]);
        };
        if !self.id.is_empty() {
            add("credential-id", format!("JTI={}", self.id));
        }
        if let Some(pod) = &self.pod {
            add("pod-name", pod.name.clone());
            add("pod-uid", pod.uid.clone());
        }
        if let Some(node) = &self.node {
            add("node-name", node.name.clone());
            add("node-uid", node.uid.clone());
        }
        User {
            name: self.subject(),
            groups: vec![
                "system:serviceaccounts".to_owned(),
                format!("system:serviceaccounts:{}", self.namespace),
                crate::AUTHENTICATED.to_owned(),
            ],
            uid: self.account.uid.clone(),
            extra,
        }
    }
}

/// The user name of a service account.
pub fn user_name(namespace: &str, account: &str) -> String {
    format!("system:serviceaccount:{namespace}:{account}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims() -> Claims {
        Claims {
            audiences: vec![ISSUER.to_owned()],
            expires_at: 30,
            issued_at: 10,
            not_before: 10,
            id: "j".to_owned(),
            namespace: "ns".to_owned(),
            account: Object::new("sa", "u1"),
            pod: Some(Object::new("web", "u2")),
            secret: None,
            node: Some(Object::new("n", "u3")),
            warn_after: Some(20),
        }
    }

    #[test]
    fn claims_have_upstreams_format() {
        let value = claims().to_value();
        assert_eq!(
            value,
            json!({
                "aud": ["https://kubernetes.default.svc.cluster.local"],
                "exp": 30, "iat": 10, "iss": "https://kubernetes.default.svc.cluster.local", "jti": "j",
                "kubernetes.io": {
                    "namespace": "ns", "serviceaccount": {"name": "sa", "uid": "u1"},
                    "node": {"name": "n", "uid": "u3"}, "pod": {"name": "web", "uid": "u2"}, "warnafter": 20,
                },
                "nbf": 10, "sub": "system:serviceaccount:ns:sa",
            })
        );
        assert_eq!(
            Claims::from_slice(value.to_string().as_bytes()),
            Some(claims())
        );
    }

    #[test]
    fn foreign_claims_are_rejected() {
        for change in [
            json!({"iss": "https://elsewhere"}),
            json!({"sub": "system:serviceaccount:ns:other"}),
            json!({"kubernetes.io": null}),
            json!({"exp": "soon"}),
            json!({"aud": 7}),
        ] {
            let mut value = claims().to_value();
            json_patch::merge(&mut value, &change);
            assert_eq!(
                Claims::from_slice(value.to_string().as_bytes()),
                None,
                "{change}"
            );
        }
        assert_eq!(Claims::from_slice(b"[]"), None);
    }

    #[test]
    fn the_user_has_upstreams_name() {
        let user = claims().user();
        assert_eq!(user.name, "system:serviceaccount:ns:sa");
        assert_eq!(
            user.groups,
            [
                "system:serviceaccounts",
                "system:serviceaccounts:ns",
                "system:authenticated"
            ]
        );
        assert_eq!(user.uid, "u1");
        assert_eq!(user.extra["authentication.kubernetes.io/pod-name"], ["web"]);
        assert_eq!(
            claims().bound(),
            Some(BoundObject::Pod(&Object::new("web", "u2")))
        );
    }
}
