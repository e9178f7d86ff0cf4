//! The firewall rules for Services on a real kernel. An incremental update must give the same rules as a fresh start.

use crate::lab::{Sandbox, in_own_namespace, shell};
use coracle_network::catalog::{Catalog, Service, ServiceEndpoints, Slice, View};
use coracle_network::host_state::HostStateOwner;
use coracle_network::services::{ExistingChains, Proxy, ProxyConfig, replace_all, update};
use coracle_network::{NetworkError, nft};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

fn proxy_config() -> ProxyConfig {
    let range = |text: &str| text.parse().unwrap();
    ProxyConfig {
        host_loopback_ports: std::collections::BTreeSet::new(),
        dns_address: [10, 43, 0, 10].into(),
        node: "here".to_owned(),
        zone: None,
        table: "t".to_owned(),
        pod_link_group: 7,
        bridge: "lo".to_owned(),
        gateways: vec!["10.9.0.1".parse().unwrap(), "fd00:9::1".parse().unwrap()],
        pods: vec![
            range("10.42.0.0/16"),
            range("10.9.0.0/24"),
            range("fd00:42::/56"),
        ],
        services: vec![range("10.43.0.0/16"), range("fd00:43::/112")],
    }
}

/// A view of one Service with these endpoints. One marked `ending` is terminating but still serves; one marked `there`
/// is on another node.
fn view(spec: Value, endpoints: &[&str]) -> View {
    let service: Service = serde_json::from_value(json!({
        "metadata": {"namespace": "n", "name": "web"}, "spec": spec,
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}},
    }))
    .unwrap();
    let endpoints = endpoints.iter().map(|endpoint| {
        let (address, how) = endpoint.split_once(' ').unwrap_or((endpoint, ""));
        let node = if how == "there" { "there" } else { "here" };
        let conditions =
            json!({"ready": how != "ending", "serving": true, "terminating": how == "ending"});
        json!({"addresses": [address], "nodeName": node, "conditions": conditions})
    });
    let slice: Slice = serde_json::from_value(json!({
        "metadata": {"name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
        "ports": [{"name": "a", "port": 8080}, {"name": "b", "port": 53, "protocol": "UDP"}, {"name": "c", "port": 9, "protocol": "SCTP"}],
        "endpoints": endpoints.collect::<Vec<_>>(),
    }))
    .unwrap();
    View::new([Arc::new(ServiceEndpoints {
        service: Arc::new(service),
        slices: [Arc::new(slice)].into(),
    })])
}

/// Names of the table's objects of this kind (`chain` or `set`).
fn names(kind: &str) -> BTreeSet<String> {
    let listed = shell(&format!("nft -j -t list {kind}s inet")).unwrap();
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let all = listed["nftables"].as_array().unwrap().iter();
    let names = all.filter_map(|object| object[kind]["name"].as_str());
    names
        .filter(|name| name.contains('/'))
        .map(str::to_owned)
        .collect()
}

fn existing_chains() -> ExistingChains {
    ExistingChains {
        chains: names("chain"),
        sets: names("set"),
    }
}

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn incremental_updates_equal_a_fresh_start_as_root() {
    in_own_namespace(|| async {
        let spec = |more: Value| {
            let mut spec = json!({
                "type": "LoadBalancer", "clusterIP": "10.43.0.9", "clusterIPs": ["10.43.0.9", "fd00:43::9"],
                "ports": [
                    {"name": "a", "port": 80, "nodePort": 30080}, {"name": "b", "port": 53, "protocol": "UDP"},
                    {"name": "c", "port": 9, "protocol": "SCTP"},
                ],
            });
            json_patch::merge(&mut spec, &more);
            spec
        };
        let sticky = json!({"sessionAffinity": "ClientIP", "externalIPs": ["192.0.2.1"]});
        let local = json!({"internalTrafficPolicy": "Local", "externalTrafficPolicy": "Local"});
        let guarded =
            json!({"loadBalancerSourceRanges": ["10.0.0.0/8", "10.1.0.0/16", "192.0.2.7/32"]});
        let views = [
            View::new([]),
            view(spec(json!({})), &["10.42.0.5"]),
            view(
                spec(json!({})),
                &["10.42.0.5", "10.42.0.6", "fd00:42::5", "fd00:42::6"],
            ),
            view(
                spec(sticky.clone()),
                &["10.42.0.6", "10.42.0.7", "fd00:42::7"],
            ),
            view(spec(local.clone()), &["10.42.0.5", "fd00:42::5"]),
            view(
                spec({
                    let mut both = sticky.clone();
                    json_patch::merge(&mut both, &local);
                    both
                }),
                &["10.42.0.5 ending", "10.42.1.5 there"],
            ),
            view(spec(guarded), &["10.42.0.5"]),
            view(spec(sticky), &[]),
        ];
        let config = proxy_config();
        nft::apply(replace_all(&ExistingChains::default(), &views[0], &config))
            .await
            .unwrap();
        for (n, old) in views.iter().enumerate() {
            for (m, new) in views.iter().enumerate().filter(|(m, _)| *m != n) {
                nft::apply(replace_all(&existing_chains(), old, &config))
                    .await
                    .unwrap();
                let before = existing_chains();
                nft::apply(update(old, new, &config).unwrap())
                    .await
                    .unwrap();
                let updated = shell("nft -s list ruleset").unwrap();
                nft::apply(replace_all(&existing_chains(), new, &config))
                    .await
                    .unwrap();
                let rebuilt = shell("nft -s list ruleset").unwrap();
                // Their order may differ.
                let lines = |text: &str| text.lines().map(str::to_owned).collect::<BTreeSet<_>>();
                assert_eq!(lines(&updated), lines(&rebuilt), "from {n} to {m}");
                nft::apply(update(new, old, &config).unwrap())
                    .await
                    .unwrap();
                assert_eq!(existing_chains(), before, "from {n} to {m} and back");
            }
        }
    });
}

/// A neighbour first has another node's MAC address cached, and must learn the new one. Then its cache is empty and it
/// has to ask.
#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn neighbours_find_a_balancers_ipv6_address_as_root() {
    in_own_namespace(|| async {
        let address: Ipv6Addr = "fd99::9".parse().unwrap();
        let neighbour = Sandbox::start();
        shell(&format!(
            "ip link add up0 type veth peer name out0 netns {} && ip addr add fd99::1/64 dev up0 nodad && \
             ip link set up0 up && ip link add cor0 type bridge && ip addr add 10.9.0.1/24 dev cor0 && \
             ip addr add fd00:9::1/64 dev cor0 nodad && ip link set cor0 up",
            neighbour.pid()
        ))
        .unwrap();
        for command in [
            "ip addr add fd99::2/64 dev out0 nodad",
            "ip link set out0 up",
            "ip neigh replace fd99::9 lladdr 02:00:00:00:00:bd dev out0 nud permanent",
            "ip neigh change fd99::9 lladdr 02:00:00:00:00:bd dev out0 nud stale",
        ] {
            neighbour.run(command).unwrap();
        }
        let cached = || neighbour.run("ip neigh show fd99::9").unwrap();
        assert!(cached().contains("02:00:00:00:00:bd"));

        // A new link drops packets until the kernel has noticed its carrier, and given it a link-local address.
        let list = |link: &str| format!("ip -6 address show dev {link} scope link -tentative");
        let start = Instant::now();
        while !shell(&list("up0")).unwrap().contains("fe80")
            || !neighbour.run(&list("out0")).unwrap().contains("fe80")
        {
            assert!(start.elapsed() < Duration::from_mins(1), "no carrier");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        let service: Service = serde_json::from_value(json!({
            "metadata": {"namespace": "n", "name": "web", "annotations": {"coracle.dev/announced-by": "here"}},
            "spec": {"type": "LoadBalancer", "clusterIP": "fd00:43::9", "ports": [{"port": 80}]},
            "status": {"loadBalancer": {"ingress": [{"ip": address}]}},
        }))
        .unwrap();
        let view = View::new([Arc::new(ServiceEndpoints {
            service: Arc::new(service),
            slices: [].into(),
        })]);
        let config = ProxyConfig {
            bridge: "cor0".to_owned(),
            ..proxy_config()
        };
        let stop = CancellationToken::new();
        let (_, zones) = watch::channel(None);
        let (_proxy, serving) = Proxy::new(
            Catalog::fixed(view),
            config,
            zones,
            std::sync::Arc::default(),
            stop.clone(),
        );
        let serving = tokio::spawn(serving);
        let start = Instant::now();
        while cached().contains("02:00:00:00:00:bd") {
            assert!(start.elapsed() < Duration::from_mins(1), "{}", cached());
            tokio::task::yield_now().await;
        }
        // The proxy runs on this thread, and has made no further step.
        let addresses = shell("ip address show dev cor0").unwrap();
        assert!(addresses.contains("fd99::9"), "announced too early");

        let ping = |neighbour: Sandbox| async move {
            tokio::task::spawn_blocking(move || (neighbour.reaches(address), neighbour)).await
        };
        let (is_reached, neighbour) = ping(neighbour).await.unwrap();
        assert!(is_reached);
        neighbour.run("ip neigh flush dev out0").unwrap();
        let (is_found, _neighbour) = ping(neighbour).await.unwrap();
        assert!(is_found, "no neighbour advertisement for {address}");
        stop.cancel();
        serving.await.unwrap();
    });
}

/// The loop that asks for a restore is also the one that makes the bridge again.
#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn a_restore_does_not_wait_for_a_missing_bridge_as_root() {
    in_own_namespace(|| async {
        let config = ProxyConfig {
            bridge: "cor0".to_owned(),
            ..proxy_config()
        };
        let (catalog, stop) = (Catalog::fixed(View::new([])), CancellationToken::new());
        let (_, zones) = watch::channel(None);
        let (proxy, serving) = Proxy::new(catalog, config, zones, Arc::default(), stop.clone());
        let serving = tokio::spawn(serving);

        let restored = tokio::time::timeout(Duration::from_mins(1), proxy.restore(&[])).await;
        assert!(
            matches!(restored, Ok(Err(NetworkError::LinkGone(_)))),
            "{restored:?}"
        );

        stop.cancel();
        serving.await.unwrap();
    });
}
