//! The names of the LAN: the rules of `coredns-custom` with a forwarder for each of their domains, and the nodes.

use super::forward::Forwarder;
use coracle_dns_rules::{HostTable, Rules, Upstream};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Twice the time after which an agent turns from silent servers to its replica.
const LOADING_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Domains {
    pub rules: Rules,
    pub forwarders: BTreeMap<Upstream, Arc<Forwarder>>,
    /// The rules are not known yet, so names outside the cluster have to wait.
    pub is_loading: bool,
}

/// Clones share the state. The default has no rules and no nodes.
#[derive(Debug, Clone, Default)]
pub struct LanNames {
    pub(super) domains: watch::Sender<Arc<Domains>>,
    pub(super) nodes: watch::Sender<Arc<HostTable>>,
    cache_bytes: usize,
}

impl LanNames {
    /// Expects a call of [`LanNames::set_rules`]. All domains together may cache `cache_bytes`.
    pub fn loading(cache_bytes: usize) -> LanNames {
        let domains = Domains {
            is_loading: true,
            ..Domains::default()
        };
        LanNames {
            domains: watch::Sender::new(Arc::new(domains)),
            nodes: watch::Sender::default(),
            cache_bytes,
        }
    }

    pub fn set_rules(&self, rules: Rules) {
        let cache_bytes = self.cache_bytes / rules.upstreams().count().max(1);
        let forwarders = rules
            .upstreams()
            .map(|upstream| {
                (
                    upstream.clone(),
                    Forwarder::for_domain(upstream, cache_bytes),
                )
            })
            .collect();
        self.domains.send_replace(Arc::new(Domains {
            rules,
            forwarders,
            is_loading: false,
        }));
    }

    pub fn set_nodes(&self, nodes: HostTable) {
        self.nodes.send_replace(Arc::new(nodes));
    }

    pub(super) async fn wait_loaded(&self) {
        // The sender is in `self`, so the channel stays open.
        let _ = self
            .domains
            .subscribe()
            .wait_for(|domains| !domains.is_loading)
            .await;
    }

    /// Limits the time of loading, and then reports the dead resolvers of the current domains. Never returns.
    pub(super) async fn supervise(&self) {
        let _ = tokio::time::timeout(LOADING_TIMEOUT, self.wait_loaded()).await;
        self.domains.send_modify(|domains| {
            if domains.is_loading {
                *domains = Arc::default();
            }
        });

        let mut changes = self.domains.subscribe();
        loop {
            let domains = changes.borrow_and_update().clone();
            let mut watches = Vec::new();
            for forwarder in domains.forwarders.values() {
                watches.push(forwarder.watch_outages());
            }
            tokio::select! {
                _ = futures::future::join_all(watches), if !domains.forwarders.is_empty() => {}
                _ = changes.changed() => {}
            }

            // A domain that stays keeps its outage.
            let current = self.domains.borrow().clone();
            for (upstream, forwarder) in &domains.forwarders {
                forwarder.hand_over(current.forwarders.get(upstream).map(Arc::as_ref));
            }
        }
    }
}
