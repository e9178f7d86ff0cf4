//! Asks the API for a user's rights.

use crate::Error;
use coracle_api::User;
use coracle_client::{Client, ClientError};
use coracle_object::json_fields::boolean;
use coracle_orders::plan::Right;
use http::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The answers for one request.
pub struct Rights<'a> {
    client: &'a Client,
    user: &'a User,
    known: BTreeMap<Right, bool>,
}

impl<'a> Rights<'a> {
    /// `client` may review everybody's access.
    pub fn of(client: &'a Client, user: &'a User) -> Rights<'a> {
        Rights {
            client,
            user,
            known: BTreeMap::new(),
        }
    }

    pub async fn require(&mut self, rights: &BTreeSet<Right>) -> Result<(), Error> {
        for right in rights {
            if !self.has(right).await? {
                let (user, right) = (self.user.name.clone(), right.to_string());
                return Err(Error::Forbidden { user, right });
            }
        }
        Ok(())
    }

    pub async fn has_all(&mut self, rights: &BTreeSet<Right>) -> Result<bool, Error> {
        match self.require(rights).await {
            Err(Error::Forbidden { .. }) => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    pub async fn has(&mut self, right: &Right) -> Result<bool, ClientError> {
        if let Some(is_allowed) = self.known.get(right) {
            return Ok(*is_allowed);
        }

        let is_allowed = self.review("resourceAttributes", json!(right)).await?;
        self.known.insert(right.clone(), is_allowed);
        Ok(is_allowed)
    }

    /// For a path that is no resource.
    pub async fn may_get_path(&self, path: &str) -> Result<bool, ClientError> {
        let attributes = json!({"verb": "get", "path": path});
        self.review("nonResourceAttributes", attributes).await
    }

    async fn review(&self, field: &str, attributes: Value) -> Result<bool, ClientError> {
        let user = self.user;
        let review = json!({"spec": {
            "user": user.name, "groups": user.groups, "uid": user.uid, "extra": user.extra, field: attributes,
        }});
        let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
        let content = Some(("application/json", &review));
        let decision = self.client.send_value(Method::POST, path, content).await?;
        Ok(boolean(&decision, "/status/allowed"))
    }
}
