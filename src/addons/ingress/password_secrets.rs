//! Watches the Secrets with passwords that routes refer to, and no others.

use crate::guards::Users;
use crate::untyped::Untyped;
use coracle_client::Client;
use coracle_client::informer::{Event, Scope, informer_with_unreadable};
use coracle_ingress_rules::guards::PasswordSecret;
use coracle_ingress_rules::passwords::Passwords;
use futures::StreamExt;
use futures::stream::{AbortHandle, BoxStream, SelectAll, abortable};
use k8s_openapi::api::core::v1::Secret;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

struct Update {
    secret: PasswordSecret,
    users: Option<Arc<Users>>,
}

#[derive(Default)]
pub struct PasswordSecrets {
    watches: BTreeMap<PasswordSecret, AbortHandle>,
    updates: SelectAll<BoxStream<'static, Update>>,
    pub users: BTreeMap<PasswordSecret, Arc<Users>>,
}

impl PasswordSecrets {
    pub fn watch_only(&mut self, client: &Client, secrets: &BTreeSet<&PasswordSecret>) {
        self.users.retain(|secret, _| secrets.contains(secret));
        self.watches.retain(|secret, watch| {
            if !secrets.contains(secret) {
                watch.abort();
            }
            !watch.is_aborted()
        });

        for &secret in secrets {
            self.watches.entry(secret.clone()).or_insert_with(|| {
                let (updates, handle) = abortable(watch(client, secret.clone()));
                self.updates.push(updates.boxed());
                handle
            });
        }
    }

    /// Waits for one change. Returns `None` at once if nothing is watched. Safe to cancel.
    pub async fn changed(&mut self) -> Option<()> {
        let Update { secret, users } = self.updates.next().await?;
        match users {
            Some(users) => self.users.insert(secret, users),
            None => self.users.remove(&secret),
        };
        Some(())
    }
}

fn watch(client: &Client, secret: PasswordSecret) -> BoxStream<'static, Update> {
    let scope = Scope {
        namespace: Some(secret.namespace.clone()),
        field_selector: Some(format!("metadata.name={}", secret.name)),
        ..Scope::default()
    };
    let updates = informer_with_unreadable::<Untyped<Secret>>(client, scope).map(move |event| {
        let object = match event {
            Event::Restarted(mut list) => list.pop().and_then(Result::ok),
            Event::Applied(object) => object.ok(),
            Event::Deleted(_) => None,
        };
        Update {
            users: object.and_then(|object| Users::new(Passwords::of(&object.json, secret.layout))),
            secret: secret.clone(),
        }
    });
    updates.boxed()
}
