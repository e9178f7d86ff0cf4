//! Stores this server's options and the cluster's keys, and runs hub and agent while the cluster has options for them.

use crate::options::{ClusterOptions, HubSettings, Options, SiteSettings};
use crate::protocol::Refusal;
use crate::rotation::{self, Pin};
use crate::{Agent, Hub, LinkState, problems, update};
use coracle_client::Client;
use coracle_client::back_off::BackOff;
use coracle_client::cache::ObjectCache;
use coracle_client::informer::{Scope, informer};
use coracle_client::stored::Stored;
use coracle_hub_api::Key;
use coracle_hub_api::hub_keys::{HubKeys, reconcile_request};
use coracle_hub_api::secrets::{
    self, CONTENT, HUB_KEY, NAMESPACE, NEXT_HUB_KEY, OPTIONS, PINNED_HUB_KEY, RECEIPT, SITE_KEY,
    STATE_TYPE, StateError,
};
use coracle_records::generation::ServingMode;
use futures::StreamExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Secret;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Exists while this server has options. It tells their removal from a new SD card that never had them.
const OPTIONS_MARKER: &str = "hub-configured";
/// Lets the parts that follow [`Hub::active`] end, and the port become free.
const RESTART_PAUSE: Duration = Duration::from_millis(500);
/// The pause before each write that a hub causes at a site. It doubles, so that a hub cannot wear out SD cards.
const IDENTITY_PAUSE_MIN: Duration = Duration::from_millis(250);
const IDENTITY_PAUSE_MAX: Duration = Duration::from_mins(10);

/// Whether this server has stored options in its cluster.
pub fn has_stored_options(data_dir: &Path) -> bool {
    data_dir.join(OPTIONS_MARKER).exists()
}

pub struct Supervisor {
    pub node: String,
    pub data_dir: PathBuf,
    pub options: Options,
    /// Its user must be the one that the API lets write the state.
    pub client: Client,
    pub hub: Hub,
    pub agent: Agent,
    pub mode: watch::Receiver<ServingMode>,
}

#[derive(Clone, PartialEq)]
struct Role<T, K> {
    settings: T,
    key: K,
}

#[derive(Default)]
struct Roles {
    hub: watch::Sender<Option<Role<HubSettings, HubKeys>>>,
    site: watch::Sender<Option<Role<SiteSettings, Key>>>,
}

impl Supervisor {
    /// Never returns. In a cluster that is neither hub nor site it only holds one watch.
    pub async fn run(&self) {
        let roles = Roles::default();
        let identity_writes = &Mutex::new(BackOff::default());
        let pin_writes = &Mutex::new(BackOff::default());

        let as_hub = while_set(roles.hub.subscribe(), |role| {
            Box::pin(async move { self.hub.run(&role.settings, &role.key).await })
        });
        let as_site = while_set(roles.site.subscribe(), |role| {
            Box::pin(async move {
                // The hub would take a rehearsal for a clone, and cut off the real site.
                let mut mode = self.mode.clone();
                if mode.wait_for(|mode| mode.is_authoritative()).await.is_err() {
                    return std::future::pending().await;
                }

                tokio::join!(
                    self.agent.run(&role.settings, &role.key),
                    problems::show_link(self.agent.state(), role.key.fingerprint()),
                    self.keep_identity(&role.key, identity_writes),
                    rotation::follow_offers(
                        &self.client,
                        &role.settings.token,
                        self.agent.offers(),
                        pin_writes
                    ),
                );
            })
        });
        tokio::join!(self.follow_secrets(&roles), as_hub, as_site);
    }

    async fn follow_secrets(&self, roles: &Roles) {
        let scope = Scope {
            namespace: Some(NAMESPACE.to_owned()),
            field_selector: Some(format!("type={STATE_TYPE}")),
            ..Scope::default()
        };
        // Without a quorum, this server's own copy counts.
        let mut events = informer::<Secret>(&self.client.clone().with_cached_reads(), scope);
        let mut cache = ObjectCache::<String, Secret>::default();
        let mut back_off = BackOff::default();
        let mut retry = None;

        loop {
            tokio::select! {
                Some(event) = events.next() => cache.apply(event, |secret| secrets::name(secret).to_owned(), Some),
                () = sleep(retry.unwrap_or_default()), if retry.is_some() => {}
            }

            let error = Box::pin(self.reconcile(cache.objects(), roles)).await.err();
            // The first failure may be a race with another server.
            problems::show_state_error(error.as_ref().filter(|_| back_off.has_failed()));
            retry = error.map(|_| back_off.next_pause());
            if retry.is_none() {
                back_off.reset();
            }
        }
    }

    async fn reconcile(
        &self,
        stored: &BTreeMap<String, Secret>,
        roles: &Roles,
    ) -> Result<(), StateError> {
        let marker = self.data_dir.join(OPTIONS_MARKER);
        let had_options = marker.try_exists()?;
        let has_options = self.options != Options::default();

        let mut saved = Stored::<ClusterOptions>::parse(&self.client, stored.get(OPTIONS))?;
        let before = saved.state();
        let mut options = before.clone();
        if has_options || had_options {
            let others: Vec<String> = self.hub.members().others.into_values().collect();
            let site = self
                .options
                .site
                .clone()
                .map(|own| own.or_token_of(before.site.of(&self.node)));
            options
                .hub
                .set(&self.node, self.options.hub.as_ref(), &others);
            options.site.set_site(&self.node, site.as_ref(), &others);
        }

        // Before any write, so that a lowered ceiling holds without a quorum.
        self.assign_roles(&options, stored, roles)?;

        if options != *before {
            return saved.replace(options).await;
        }
        if has_options && !had_options {
            coracle_host::replace_durably(&marker, b"")?;
        } else if had_options && !has_options {
            coracle_host::remove_if_present(marker)?;
        }

        if options.hub.current.is_some() && !stored.contains_key(HUB_KEY) {
            let running = roles.hub.borrow().as_ref().map(|role| role.key.clone());
            let keys = running.map_or_else(|| Key::generate().map(HubKeys::from), Ok)?;
            secrets::write(&self.client, &keys.to_secret(HUB_KEY)?).await?;
        }
        if options.site.current.is_some() && !stored.contains_key(SITE_KEY) {
            let secret = secrets::new(SITE_KEY, STATE_TYPE, Key::generate()?.pkcs8());
            secrets::write(&self.client, &secret).await?;
        }

        if let Some((keys, request)) = stored.get(HUB_KEY).zip(stored.get(NEXT_HUB_KEY)) {
            reconcile_request(&self.client, keys, request).await?;
        }
        Ok(())
    }

    fn assign_roles(
        &self,
        options: &ClusterOptions,
        stored: &BTreeMap<String, Secret>,
        roles: &Roles,
    ) -> Result<(), StateError> {
        let receipt = stored
            .get(SITE_KEY)
            .and_then(|secret| secrets::field(secret, RECEIPT));
        update(
            self.agent.receipt(),
            receipt.map(|text| String::from_utf8_lossy(text).into_owned()),
        );
        let mut settings = options.effective_site();
        if let Some(settings) = &mut settings {
            Pin::apply(&mut settings.token, stored.get(PINNED_HUB_KEY))?;
        }
        let site = settings.zip(stored.get(SITE_KEY).map(secrets::key).transpose()?);
        update(
            &roles.site,
            site.map(|(settings, key)| Role { settings, key }),
        );

        // A running hub keeps its key when the Secret is deleted: a new one would lock out every site.
        let running = roles.hub.borrow().as_ref().map(|role| role.key.clone());
        let settings = options
            .hub
            .current
            .clone()
            .map(|settings| settings.for_server(self.options.hub.as_ref()));
        let keys = stored.get(HUB_KEY).map(HubKeys::read).transpose()?;
        let hub = settings.zip(keys.or(running));
        update(
            &roles.hub,
            hub.map(|(settings, key)| Role { settings, key }),
        );
        Ok(())
    }

    /// Stores the hub's receipt, and replaces the site's key when the hub asks for that.
    async fn keep_identity(&self, key: &Key, writes: &Mutex<BackOff>) {
        let mut states = self.agent.state();
        let mut receipts = self.agent.receipt().subscribe();
        loop {
            let must_renew = tokio::select! {
                _ = states.wait_for(|state| *state == LinkState::Refused(Refusal::Reenrol)) => true,
                _ = receipts.changed() => false,
            };
            let pause = writes
                .lock()
                .next_between(IDENTITY_PAUSE_MIN, IDENTITY_PAUSE_MAX);
            sleep(pause).await;

            if let Err(error) = self.write_identity(key, must_renew).await {
                tracing::debug!("hub: cannot store this site's identity: {error}; retrying");
                receipts.mark_changed();
            }
        }
    }

    async fn write_identity(&self, key: &Key, must_renew: bool) -> Result<(), StateError> {
        let stored = secrets::get(&self.client, SITE_KEY).await?;
        let Some(stored) =
            stored.filter(|secret| secrets::field(secret, CONTENT) == Some(key.pkcs8()))
        else {
            return Ok(());
        };

        let mut secret = stored.clone();
        if must_renew {
            secret.data = None;
            secrets::set(&mut secret, CONTENT, Key::generate()?.pkcs8());
        } else if let Some(receipt) = &*self.agent.receipt().borrow() {
            secrets::set(&mut secret, RECEIPT, receipt.as_bytes());
        }

        if secret.data != stored.data {
            secrets::write(&self.client, &secret).await?;
        }
        Ok(())
    }
}

/// Runs a part while there is a value, and restarts it when the value changes.
async fn while_set<'a, T: Clone>(
    mut values: watch::Receiver<Option<T>>,
    part: impl Fn(T) -> BoxFuture<'a, ()>,
) {
    loop {
        let value = values.borrow_and_update().clone();
        if let Some(value) = value {
            tokio::select! {
                () = part(value) => {}
                _ = values.changed() => {}
            }
            sleep(RESTART_PAUSE).await;
        } else if values.changed().await.is_err() {
            return;
        }
    }
}
