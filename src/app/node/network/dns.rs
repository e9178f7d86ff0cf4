//! The node's DNS server, for its pods and itself, and the sources of the LAN's names.

use crate::{Node, NodeConfig};
use coracle_api::server::bootstrap::{DNS_PORT, dns_address};
use coracle_client::back_off::BackOff;
use coracle_client::informer::{Event, SavedList};
use coracle_client::{Client, ClientError};
use coracle_containment::{DedicatedThreads, Work};
use coracle_dns_rules::{HostTable, NAME, NAMESPACE, Rules};
use coracle_kubelet::Kubelet;
use coracle_network::catalog::Catalog;
use coracle_network::dns::{self, DnsConfig, LanNames};
use coracle_network::overlay::RemoteNode;
use coracle_network::{Network, PodCidr};
use coracle_object::json_fields::text;
use serde_json::Value;
use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

const RETRY_PAUSE_MIN: Duration = Duration::from_millis(200);
const RETRY_PAUSE_MAX: Duration = Duration::from_mins(5);
/// The key of the saved list that has the ConfigMap, or `null`.
pub(super) const SAVED_RULES: &str = "dns-rules";

impl Node {
    pub(crate) async fn start_dns(
        &mut self,
        config: &NodeConfig,
        network: &Arc<Network>,
        catalog: Catalog,
        services: PodCidr,
    ) -> Result<LanNames, anyhow::Error> {
        let cache_bytes = config.profile.dns.cache_bytes;
        let lan = LanNames::loading(cache_bytes);

        let service = SocketAddrV4::new(dns_address(services.range()), DNS_PORT);
        let config = DnsConfig {
            service,
            services,
            resolv_conf: config.resolv_conf.clone(),
            cache_bytes,
            lan: lan.clone(),
        };
        // Neither the node's other work nor a flood at the ingress holds this thread up.
        let thread = DedicatedThreads::start("dns", 1)?;
        let (host, stop) = (network.clone(), self.traffic.dns.stop.clone());
        let opening = async move { dns::open(&host, catalog, config, stop).await.map(Box::pin) };
        let answering = thread.run(opening).await?;
        network.set_dns_service(service);

        let stop = self.traffic.dns.stop.clone();
        let part = async move { Work::part("dns", &stop, answering).await };
        self.traffic
            .dns
            .spawn("dns", async move { thread.run(part).await });
        Ok(lan)
    }

    pub(crate) fn follow_node_names(
        &mut self,
        lan: LanNames,
        own_name: String,
        mut others: watch::Receiver<Vec<RemoteNode>>,
    ) {
        let mut addresses = self.addresses.clone();
        self.run_until_stop("DNS names of nodes", async move {
            loop {
                let own_address = addresses.borrow_and_update().primary;
                lan.set_nodes(node_table(
                    &own_name,
                    own_address,
                    &others.borrow_and_update(),
                ));
                tokio::select! {
                    Ok(()) = addresses.changed() => {}
                    Ok(()) = others.changed() => {}
                    else => std::future::pending().await,
                }
            }
        });
    }

    /// Reads the ConfigMap at the start, and whenever the kubelet's stream of versions reports another one.
    pub(crate) fn follow_dns_rules(&mut self, lan: LanNames, client: Client) -> RulesSubscription {
        let (sender, kubelet) = oneshot::channel::<Kubelet>();
        // Works without a quorum, and from an agent's replica without any server.
        let client = client.with_cached_reads();
        let mut saved = client.saved_list(SAVED_RULES.to_owned());
        let inherited = saved.as_mut().and_then(|list| list.take_inherited()?.pop());
        let inherited = inherited.and_then(|json| serde_json::from_slice::<Value>(&json).ok());
        let has_rules = inherited.is_some();
        if let Some(config_map) = inherited {
            lan.set_rules(coracle_dns_rules::read(&config_map).rules);
        }

        self.run_until_stop("DNS rules", async move {
            client.catch_up().await;
            let mut loaded = load_rules(&client, &mut saved, &lan).await.ok();
            if loaded.is_none() && !has_rules {
                lan.set_rules(Rules::default());
            }

            let Ok(kubelet) = kubelet.await else { return };
            let subscription = kubelet.follow_config_map(NAMESPACE, NAME);
            let mut reported = subscription.version.subscribe();
            let mut back_off = BackOff::default();
            while reported
                .wait_for(|version| version.is_some() && *version != loaded)
                .await
                .is_ok()
            {
                match load_rules(&client, &mut saved, &lan).await {
                    Ok(version) => loaded = Some(version),
                    Err(error) => {
                        tracing::warn!("cannot read {NAME}, so DNS keeps its rules: {error}");
                    }
                }

                let pause = back_off.next_between(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
                let is_current = *reported.borrow() == loaded;
                if is_current
                    || tokio::time::timeout(pause, reported.changed())
                        .await
                        .is_ok()
                {
                    back_off.reset();
                }
            }
        });
        RulesSubscription(sender)
    }
}

/// DNS starts before the kubelet, which reports changes of its rules.
pub(crate) struct RulesSubscription(oneshot::Sender<Kubelet>);

impl RulesSubscription {
    pub(crate) fn begin(self, kubelet: &Kubelet) {
        // The receiver is gone only if the node stops.
        let _ = self.0.send(kubelet.clone());
    }
}

/// The first address of a remote node is its `InternalIP`.
fn node_table(own_name: &str, own_address: IpAddr, others: &[RemoteNode]) -> HostTable {
    let others = others
        .iter()
        .filter_map(|node| Some((node.name.as_str(), node.addresses.first()?.ip())));
    let nodes = others.chain([(own_name, own_address)]);
    HostTable::of_nodes(nodes.filter(|(_, address)| !address.is_loopback()))
}

/// Returns the ConfigMap's version, or `None` if it does not exist.
async fn load_rules(
    client: &Client,
    saved: &mut Option<Box<dyn SavedList>>,
    lan: &LanNames,
) -> Result<Option<String>, ClientError> {
    let path = coracle_dns_rules::path(NAME);
    let config_map = match client.send_value(http::Method::GET, &path, None).await {
        Err(error) if error.is_not_found() => Value::Null,
        answer => answer?,
    };

    let version = text(&config_map, "/metadata/resourceVersion");
    if let Some(saved) = saved {
        let json = config_map.to_string().into_bytes();
        saved.record(version, Event::Restarted(vec![json]));
    }

    let reading = coracle_dns_rules::read(&config_map);
    if let Some(issue) = reading.issues.first() {
        tracing::warn!("{NAME}: {issue}");
    }
    lan.set_rules(reading.rules);

    Ok((!version.is_empty()).then(|| version.to_owned()))
}
