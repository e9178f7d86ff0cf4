//! A router with NAT between the lab's switch and a LAN. All LANs have the same addresses, and no connection leads in.

use super::background::Background;
use super::lab::Lab;
use super::network::NetworkNamespace;
use std::net::Ipv4Addr;
use std::path::Path;

pub const LAN: &str = "192.168.1";
const PROXY_PORT: u16 = 3128;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Uplink {
    Open,
    WithoutUdp,
    /// The router forwards nothing, and runs tinyproxy.
    ProxyOnly,
}

pub struct Nat {
    /// Its number in the lab.
    pub router: usize,
    pub public_address: Ipv4Addr,
    namespace: NetworkNamespace,
    proxy: Option<Background>,
}

impl Nat {
    pub fn new(lab: &mut Lab, uplink: Uplink, directory: &Path) -> Nat {
        let router = lab.add_node();
        let namespace = lab.network_namespace(router);
        let filter = match uplink {
            Uplink::Open => "",
            Uplink::WithoutUdp => "meta l4proto udp drop",
            Uplink::ProxyOnly => "drop",
        };
        let script = format!(
            "ip link add lan up address 02:00:00:01:00:fe type bridge
            ip address add {LAN}.254/24 dev lan
            echo 1 > /proc/sys/net/ipv4/ip_forward
            nft 'table ip router {{
                counter uplink {{}}
                chain forward {{
                    type filter hook forward priority 0
                    iifname lan oifname lan accept
                    iifname eth0 ct state new drop
                    {filter}
                    counter name uplink
                }}
                chain outgoing {{
                    type nat hook postrouting priority 100
                    oifname eth0 masquerade random
                }}
            }}'"
        );
        namespace.shell(&script).must();

        let proxy = (uplink == Uplink::ProxyOnly).then(|| {
            let settings = directory.join(format!("proxy-{router}.conf"));
            let text = format!("Listen {LAN}.254\nPort {PROXY_PORT}\nBasicAuth shop sesame\n");
            std::fs::write(&settings, text).unwrap();
            Background::start(namespace.command("tinyproxy").arg("-dc").arg(settings))
        });
        Nat {
            router,
            public_address: lab.address(router),
            namespace,
            proxy,
        }
    }

    /// Adds a board with this last byte in its address, and returns its number in the lab.
    pub fn add_board(&self, lab: &mut Lab, host: usize) -> usize {
        let board = lab.add_node();
        let router = self.namespace.0.display();
        let script = format!(
            "ip link delete eth0
            ip link add eth0 up type veth peer name port{host} netns {router}
            ip address add {LAN}.{host}/24 dev eth0
            ip route add default via {LAN}.254"
        );
        lab.network_namespace(board).shell(&script).must();
        self.namespace
            .shell(&format!("ip link set port{host} up master lan"))
            .must();

        if self.proxy.is_some() {
            lab.nodes[board].environment.extend([
                (
                    "HTTPS_PROXY",
                    format!("http://shop:sesame@{LAN}.254:{PROXY_PORT}"),
                ),
                ("NO_PROXY", String::new()),
                ("no_proxy", String::new()),
            ]);
        }
        board
    }

    /// The IP packets of both directions, which is what a provider counts.
    pub fn forwarded_bytes(&self) -> u64 {
        let counter = self
            .namespace
            .shell("nft list counter ip router uplink")
            .must();
        let mut words = counter
            .stdout
            .split_whitespace()
            .skip_while(|word| *word != "bytes");
        words.nth(1).unwrap().parse().unwrap()
    }
}
