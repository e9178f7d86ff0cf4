use super::super::rules::Step;
use super::super::script::{Leftovers, change};
use super::*;
use coracle_object::network_policy::fields::NamedPort;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use serde_json::{Value, json};

/// The first packet of a connection.
#[derive(Debug, Clone, Copy)]
struct Packet {
    from: IpAddr,
    to: IpAddr,
    /// `None`: ICMP.
    port: Option<(Protocol, u16)>,
}

/// Evaluates the rules as the kernel does.
fn passes(rules: &Rules, packet: Packet) -> bool {
    let judged = |direction, own: IpAddr| {
        let Some(chain) = rules.pod_chains.get(&(direction, own)) else {
            return true;
        };
        packet.from == packet.to || verdict(rules, chain, packet).unwrap_or(true)
    };
    judged(Direction::Egress, packet.from) && judged(Direction::Ingress, packet.to)
}

fn verdict(rules: &Rules, chain: &str, packet: Packet) -> Option<bool> {
    let Chain { direction, steps } = &rules.chains[chain];
    let peer = match direction {
        Direction::Ingress => packet.from,
        Direction::Egress => packet.to,
    };
    steps.iter().find_map(|step| match step {
        Step::Jump(other) => verdict(rules, other, packet),
        Step::Drop(other) => who(rules, other, peer).then_some(false),
        Step::Allow(other, matches) => {
            let what = match (matches, packet.port) {
                (PortMatch::Anything, _) => true,
                (_, None) => false,
                (PortMatch::Protocol(one), Some((other, _))) => *one == other,
                (PortMatch::Ports(one, ranges), Some((other, port))) => {
                    let mut ranges = ranges.iter();
                    *one == other && ranges.any(|(first, last)| (*first..=*last).contains(&port))
                }
                (PortMatch::Named(_, set), Some((protocol, port))) => {
                    match &rules.sets[set].elements {
                        Elements::Ports(set) => set.contains(&(packet.to, protocol, port)),
                        Elements::Addresses(_) => panic!("a set of addresses"),
                    }
                }
            };
            (who(rules, other, peer) && what).then_some(true)
        }
    })
}

fn who(rules: &Rules, who: &PeerMatch, peer: IpAddr) -> bool {
    match who {
        PeerMatch::Any => true,
        PeerMatch::Tagged(..) => false,
        PeerMatch::Set(_, set) => match &rules.sets[set].elements {
            Elements::Addresses(set) => set.contains(&peer),
            Elements::Ports(_) => panic!("a set of ports"),
        },
        PeerMatch::Ranges(_, ranges) => ranges.contains(peer),
    }
}

fn space(label: &str, vni: u32) -> NamespaceFields {
    NamespaceFields {
        labels: labels(&[label]),
        vni,
    }
}

fn labels(pairs: &[&str]) -> Labels {
    let pairs = pairs.iter().filter_map(|pair| pair.split_once('='));
    pairs
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}

use coracle_object::network_policy::fields::{Labels, NamespaceFields};

fn pod(namespace: &str, label: &str, address: &str, web: u16) -> PodFields {
    PodFields {
        namespace: namespace.into(),
        labels: labels(&[label]),
        addresses: vec![address.parse().unwrap()],
        ports: vec![NamedPort {
            name: "web".into(),
            protocol: Protocol::Tcp,
            number: web,
        }],
    }
}

fn policy(spec: Value) -> Policy {
    Policy::parse(
        &json!({"metadata": {"namespace": "shop", "name": spec.to_string()}, "spec": spec}),
    )
}

const CLIENT: &str = "10.0.1.1";
const FAR: &str = "10.0.2.1";
const OTHER: &str = "10.0.1.3";
const DATABASE: &str = "10.0.1.4";
const OUTSIDE: &str = "192.0.2.9";

/// Two pods of the shop on this node, one of another namespace, and one of the shop on another node.
fn cluster(specs: &[Value]) -> Rules {
    let own = [
        pod("shop", "app=client", CLIENT, 80),
        pod("shop", "app=db", DATABASE, 5432),
        pod("other", "app=client", OTHER, 81),
    ];
    let far = pod("shop", "app=client", FAR, 8080);
    let namespaces = [("shop", "team=a"), ("other", "team=b")]
        .map(|(name, label)| (name.to_owned(), space(label, vni::DEFAULT)))
        .into();
    let policies: Vec<Policy> = specs.iter().cloned().map(policy).collect();
    let own: Vec<&PodFields> = own.iter().collect();
    compile(&relevant(&policies, &own), &own, &[&far], &[], &namespaces)
}

fn tcp(from: &str, to: &str, port: u16) -> Packet {
    Packet {
        from: from.parse().unwrap(),
        to: to.parse().unwrap(),
        port: Some((Protocol::Tcp, port)),
    }
}

#[test]
fn who_reaches_the_database() {
    let db = json!({"matchLabels": {"app": "db"}});
    let with = |ingress: Value| vec![json!({"podSelector": db, "ingress": ingress})];
    let clients = json!({"podSelector": {"matchLabels": {"app": "client"}}});
    let team = |team: &str| json!({"matchLabels": {"team": team}});
    for (name, policies, expected) in [
        (
            "no policy",
            vec![],
            vec![CLIENT, FAR, OTHER, OUTSIDE, DATABASE],
        ),
        ("nobody", with(json!([])), vec![DATABASE]),
        (
            "everybody",
            with(json!([{}])),
            vec![CLIENT, FAR, OTHER, OUTSIDE, DATABASE],
        ),
        (
            "clients of the shop",
            with(json!([{"from": [clients]}])),
            vec![CLIENT, FAR, DATABASE],
        ),
        (
            "another namespace",
            with(json!([{"from": [{"namespaceSelector": team("b")}]}])),
            vec![OTHER, DATABASE],
        ),
        (
            "both selectors at once",
            with(
                json!([{"from": [{"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": "x"}}}]}]),
            ),
            vec![DATABASE],
        ),
        (
            "either of two peers",
            with(json!([{"from": [{"namespaceSelector": team("b")}, clients]}])),
            vec![CLIENT, FAR, OTHER, DATABASE],
        ),
        (
            "a block with a hole",
            with(
                json!([{"from": [{"ipBlock": {"cidr": "10.0.0.0/16", "except": ["10.0.1.0/24"]}}]}]),
            ),
            vec![FAR, DATABASE],
        ),
        (
            "the sum of two policies",
            [
                with(json!([{"from": [clients]}])),
                with(json!([{"from": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]}])),
            ]
            .concat(),
            vec![CLIENT, FAR, OUTSIDE, DATABASE],
        ),
        (
            "a policy for others",
            vec![json!({"podSelector": {"matchLabels": {"app": "x"}}})],
            vec![CLIENT, FAR, OTHER, OUTSIDE, DATABASE],
        ),
        (
            "egress of the clients",
            vec![
                json!({"podSelector": {"matchLabels": {"app": "client"}}, "policyTypes": ["Egress"]}),
            ],
            vec![FAR, OTHER, OUTSIDE, DATABASE],
        ),
    ] {
        let rules = cluster(&policies);
        let passing = [CLIENT, FAR, OTHER, OUTSIDE, DATABASE]
            .into_iter()
            .filter(|from| passes(&rules, tcp(from, DATABASE, 5432)));
        assert_eq!(passing.collect::<Vec<_>>(), expected, "{name}");
    }
}

#[test]
fn ports_by_number_and_by_name() {
    let ingress = |ports: Value| cluster(&[json!({"ingress": [{"ports": ports}]})]);
    let reaches = |rules: &Rules, to: &str, port: u16| passes(rules, tcp(OUTSIDE, to, port));
    let rules =
        ingress(json!([{"port": 80, "endPort": 82}, {"port": 82, "endPort": 90}, {"port": 100}]));
    let open: Vec<u16> = (0..200)
        .filter(|port| reaches(&rules, CLIENT, *port))
        .collect();
    assert_eq!(open, (80..=90).chain([100]).collect::<Vec<_>>());
    let ping = Packet {
        port: None,
        ..tcp(OUTSIDE, CLIENT, 0)
    };
    assert!(!passes(&rules, ping) && passes(&ingress(json!([])), ping));
    // Each pod has its own number for the name.
    let rules = ingress(json!([{"port": "web"}]));
    assert!(reaches(&rules, CLIENT, 80) && reaches(&rules, DATABASE, 5432));
    assert!(!reaches(&rules, CLIENT, 5432) && !reaches(&rules, DATABASE, 80));
    let rules = ingress(json!([{"port": "web", "protocol": "UDP"}]));
    assert!(!reaches(&rules, CLIENT, 80));
    // The same for pods at the other end.
    let clients = json!({"podSelector": {"matchLabels": {"app": "client"}}});
    let rules = cluster(&[
        json!({"podSelector": {"matchLabels": {"app": "db"}}, "policyTypes": ["Egress"],
        "egress": [{"to": [clients], "ports": [{"port": "web"}]}]}),
    ]);
    let leaves = |to: &str, port: u16| passes(&rules, tcp(DATABASE, to, port));
    assert!(leaves(FAR, 8080) && leaves(CLIENT, 80));
    assert!(!leaves(FAR, 80) && !leaves(OTHER, 81) && !leaves(OUTSIDE, 80));
}

#[test]
fn detects_dependence_on_other_nodes() {
    let needs = |spec: Value| needs_others(&[&policy(spec)], &[], &Namespaces::new());
    let block = json!({"ipBlock": {"cidr": "10.0.0.0/8"}});
    for (spec, expected) in [
        (json!({}), false),
        (
            json!({"ingress": [{"from": [block], "ports": [{"port": "web"}]}]}),
            false,
        ),
        (json!({"egress": [{"ports": [{"port": "web"}]}]}), true),
        (json!({"ingress": [{"from": [{"podSelector": {}}]}]}), true),
        (
            json!({"ingress": [{"from": [{"namespaceSelector": {}}]}]}),
            true,
        ),
    ] {
        assert_eq!(needs(spec.clone()), expected, "{spec}");
    }
    let client = pod("shop", "a=b", CLIENT, 80);
    let apart = [("shop".to_owned(), space("a=b", 7))].into();
    assert!(needs_others(&[], &[&client], &apart));
}

#[test]
fn policies_cannot_connect_networks() {
    let at = |number: u8| format!("10.0.0.{number}");
    let own = ["red", "red", "blue", "common"];
    let own: Vec<PodFields> = (1..)
        .zip(own)
        .map(|(n, name)| pod(name, "a=b", &at(n), 80))
        .collect();
    let far = [
        pod("red", "a=b", &at(5), 80),
        pod("common", "a=b", &at(6), 80),
    ];
    let namespaces = [("red", 7), ("blue", 8), ("common", vni::DEFAULT)]
        .map(|(name, vni)| (name.to_owned(), space("a=b", vni)))
        .into();
    let everybody = json!({"ingress": [{}]});
    let open = Policy::parse(
        &json!({"metadata": {"namespace": "red", "name": "open"}, "spec": everybody}),
    );
    let (own, far): (Vec<_>, Vec<_>) = (own.iter().collect(), far.iter().collect());
    for policies in [vec![], vec![&open]] {
        let rules = compile(&policies, &own, &far, &[], &namespaces);
        let reached = |from: u8| -> Vec<u8> {
            let reaches = |to: &u8| passes(&rules, tcp(&at(from), &at(*to), 80));
            (1..=7).filter(reaches).collect()
        };
        // The last address belongs to no pod: a node or an external host.
        assert_eq!(reached(1), [1, 2, 5, 7]);
        assert_eq!(reached(3), [3, 7]);
        // The fifth is protected by its own node.
        assert_eq!(reached(4), [4, 5, 6, 7]);
        assert_eq!(reached(7), [1, 2, 3, 4, 5, 6, 7]);
    }
}

#[test]
fn shares_equal_chains() {
    assert_eq!(cluster(&[]), Rules::default());
    assert_eq!(
        cluster(&[json!({"podSelector": {"matchLabels": {"app": "x"}}})]),
        Rules::default()
    );
    let peer = json!({"from": [{"podSelector": {"matchLabels": {"app": "client"}}}]});
    let rules = cluster(&[json!({"ingress": [peer]}), json!({"ingress": [peer, {}]})]);
    assert_eq!(rules.sets.len(), 1);
    // One chain for both pods, and one for each policy.
    assert_eq!((rules.pod_chains.len(), rules.chains.len()), (2, 3));
}

#[test]
fn updates_only_differences() {
    let closed = cluster(&[json!({"ingress": []})]);
    let script = change("t", &Rules::default(), &closed);
    assert!(
        script.contains("add element inet t pol-in-pods4 { 10.0.1.1 : goto pol-pod-in-"),
        "{script}"
    );
    assert!(script.contains("hook forward"), "{script}");
    assert_eq!(change("t", &closed, &closed), "");
    let removal = change("t", &closed, &Rules::default());
    assert!(
        removal.contains("delete chain inet t pol-in\n"),
        "{removal}"
    );
    let mut more = closed.clone();
    let (set, address) = (
        Set {
            family: IpFamily::V4,
            elements: Elements::Addresses(BTreeSet::new()),
        },
        [10, 0, 0, 9],
    );
    more.sets.insert("pol-pods-x".into(), set.clone());
    let mut most = more.clone();
    let elements = Elements::Addresses([IpAddr::from(address)].into());
    most.sets
        .insert("pol-pods-x".into(), Set { elements, ..set });
    assert_eq!(
        change("t", &more, &most),
        "add element inet t pol-pods-x { 10.0.0.9 }\n"
    );
    assert_eq!(
        change("t", &most, &more),
        "delete element inet t pol-pods-x { 10.0.0.9 }\n"
    );
}

#[test]
fn removes_only_own_leftovers() {
    let listing = "table inet t {\n\tmap pol-in-pods4 {\n\t\ttype ipv4_addr : verdict\n\t}\n\tset svc-x {\n\t}\n\tset pol-y {\n\t}\n\
                   \tchain pol-in {\n\t\tjump pol-in-1\n\t}\n\tchain svc-in {\n\t}\n}\n";
    assert_eq!(
        Leftovers::read(listing).removal("t"),
        "flush chain inet t pol-in\nflush map inet t pol-in-pods4\nflush set inet t pol-y\ndelete chain inet t pol-in\n\
         delete map inet t pol-in-pods4\ndelete set inet t pol-y\n"
    );
}

/// The rule in upstream's documentation, implemented again without sets.
fn allowed(
    policies: &[Policy],
    pods: &[PodFields],
    own: &[PodFields],
    namespaces: &Namespaces,
    packet: Packet,
) -> bool {
    let at = |address| pods.iter().find(|pod| pod.addresses.contains(&address));
    let judged = |direction: Direction, subject: IpAddr, peer: IpAddr| {
        let Some(subject) = own.iter().find(|pod| pod.addresses.contains(&subject)) else {
            return true;
        };
        let judges = policies.iter().filter(|policy| policy.selects(subject));
        let rules: Vec<&Vec<Rule>> = judges
            .filter_map(|policy| rules_of(policy, direction))
            .collect();
        let port = |port: &Ports| match (port, packet.port) {
            (_, None) => false,
            (Ports::Numbers(protocol, first, last), Some((is, number))) => {
                *protocol == is && (*first..=*last).contains(&number)
            }
            (Ports::Named(protocol, name), Some((is, number))) => {
                at(packet.to).is_some_and(|pod| {
                    let mut ports = pod.ports.iter();
                    *protocol == is
                        && ports.any(|p| p.name == *name && p.protocol == is && p.number == number)
                })
            }
        };
        let other = |one: &Peer| match one {
            Peer::Pods(selected) => at(peer).is_some_and(|pod| selected.matches(pod, namespaces)),
            Peer::Block {
                whole: block,
                except,
            } => Ranges::without(*block, except).contains(peer),
        };
        rules.is_empty()
            || rules.iter().flat_map(|rules| rules.iter()).any(|rule| {
                rule.peers
                    .as_ref()
                    .is_none_or(|peers| peers.iter().any(other))
                    && rule
                        .ports
                        .as_ref()
                        .is_none_or(|ports| ports.iter().any(port))
            })
    };
    packet.from == packet.to
        || judged(Direction::Egress, packet.from, packet.to)
            && judged(Direction::Ingress, packet.to, packet.from)
}

fn any_selector() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(json!({})),
        (0..3u8).prop_map(|n| json!({"matchLabels": {"l": n.to_string()}})),
        (0..3u8).prop_map(|n| json!({"matchExpressions": [{"key": "l", "operator": "NotIn", "values": [n.to_string()]}]})),
    ]
}

fn any_rule(peers: &'static str) -> impl Strategy<Value = Value> {
    let peer = prop_oneof![
        any_selector().prop_map(|pods| json!({"podSelector": pods})),
        any_selector().prop_map(|spaces| json!({"namespaceSelector": spaces})),
        (any_selector(), any_selector()).prop_map(|(spaces, pods)| json!({"namespaceSelector": spaces, "podSelector": pods})),
        (0..8u8, 29..=32u8, 0..8u8).prop_map(|(a, bits, b)| {
            json!({"ipBlock": {"cidr": format!("10.0.0.{a}/{bits}"), "except": [format!("10.0.0.{b}/32")]}})
        }),
    ];
    let port = prop_oneof![
        (0..3u16, 0..3u16)
            .prop_map(|(first, more)| json!({"port": first, "endPort": first + more})),
        Just(json!({"port": "web"})),
        Just(json!({"protocol": "UDP"})),
    ];
    let (to, ports) = (
        proptest::collection::vec(peer, 0..3),
        proptest::collection::vec(port, 0..3),
    );
    (to, ports).prop_map(move |(to, ports)| json!({peers: to, "ports": ports}))
}

#[derive(Debug, Clone)]
struct Cluster {
    own: Vec<PodFields>,
    others: Vec<PodFields>,
    policies: Vec<Policy>,
    namespaces: Namespaces,
}

impl Cluster {
    fn rules(&self) -> Rules {
        let (own, others) = (
            self.own.iter().collect::<Vec<_>>(),
            self.others.iter().collect::<Vec<_>>(),
        );
        compile(
            &relevant(&self.policies, &own),
            &own,
            &others,
            &[],
            &self.namespaces,
        )
    }
}

fn any_policy() -> impl Strategy<Value = Policy> {
    let ingress = proptest::collection::vec(any_rule("from"), 0..3);
    let egress = proptest::collection::vec(any_rule("to"), 0..3);
    (0..2u8, 0..9u8, any_selector(), 0..4usize, ingress, egress).prop_map(|(space, name, selector, types, ingress, egress)| {
        let types: &[&str] = [&[][..], &["Ingress"], &["Egress"], &["Ingress", "Egress"]][types];
        let spec = json!({"podSelector": selector, "policyTypes": types, "ingress": ingress, "egress": egress});
        Policy::parse(&json!({"metadata": {"namespace": format!("n{space}"), "name": name.to_string()}, "spec": spec}))
    })
}

fn any_cluster() -> impl Strategy<Value = Cluster> {
    let pods = proptest::collection::vec((0..2u8, 0..3u8, any::<bool>(), 0..3u16), 1..7);
    (pods, proptest::collection::vec(any_policy(), 0..5)).prop_map(|(pods, mut policies)| {
        policies.sort_by_key(|policy| (policy.namespace.clone(), policy.name.clone()));
        policies.dedup_by_key(|policy| (policy.namespace.clone(), policy.name.clone()));
        let (mut own, mut others) = (Vec::new(), Vec::new());
        for (number, (space, label, here, web)) in pods.into_iter().enumerate() {
            let mut pod = pod(
                &format!("n{space}"),
                &format!("l={label}"),
                &format!("10.0.0.{number}"),
                web,
            );
            pod.addresses
                .push(format!("fd00::{number}").parse().unwrap());
            if here { &mut own } else { &mut others }.push(pod);
        }
        let namespaces = [
            ("n0".to_owned(), space("l=0", vni::DEFAULT)),
            ("n1".to_owned(), space("l=1", vni::DEFAULT)),
        ]
        .into();
        Cluster {
            own,
            others,
            policies,
            namespaces,
        }
    })
}

proptest! {
    #[test]
    fn rules_do_as_documented(
        cluster in any_cluster(),
        packets in proptest::collection::vec((0..8u8, 0..8u8, 0..6u16, any::<bool>(), any::<bool>()), 40),
    ) {
        let rules = cluster.rules();
        let all = [&cluster.own[..], &cluster.others].concat();
        for (from, to, port, udp, six) in packets {
            let protocol = if udp { Protocol::Udp } else { Protocol::Tcp };
            let address = |number: u8| if six { format!("fd00::{number}") } else { format!("10.0.0.{number}") };
            let packet = Packet {
                from: address(from).parse().unwrap(),
                to: address(to).parse().unwrap(),
                port: (port < 5).then_some((protocol, port)),
            };
            let Cluster { own, policies, namespaces, .. } = &cluster;
            prop_assert_eq!(passes(&rules, packet), allowed(policies, &all, own, namespaces, packet), "{:?}", packet);
        }
    }
}

/// Names, elements and rules of the table, unordered.
async fn table() -> Vec<String> {
    let listing = crate::nft::run(&["-f", "-"], "list table inet t\n".to_owned())
        .await
        .unwrap();
    let words = listing
        .split([' ', '\n', '\t', ','])
        .filter(|word| !word.is_empty());
    let mut words: Vec<String> = words.map(str::to_owned).collect();
    words.sort();
    words
}

/// Checks in the kernel that incremental changes result in the same table as a fresh start.
async fn check_changes(clusters: Vec<Cluster>) {
    let apply = |script: String| async move {
        let result = crate::nft::apply(script.clone()).await;
        assert!(result.is_ok(), "{}\n{script}", result.unwrap_err());
    };
    apply("add table inet t\n".to_owned()).await;
    let empty = table().await;
    let mut now = Rules::default();
    for cluster in clusters {
        let next = cluster.rules();
        apply(change("t", &now, &next)).await;
        let found = table().await;
        let listing = crate::nft::run(&["-t", "-f", "-"], "list table inet t\n".to_owned())
            .await
            .unwrap();
        apply(Leftovers::read(&listing).removal("t") + &change("t", &Rules::default(), &next))
            .await;
        assert_eq!(found, table().await, "{next:?}");
        now = next;
    }
    apply(change("t", &now, &Rules::default())).await;
    assert_eq!(table().await, empty);
}

#[test]
#[ignore = "needs namespaces and nft"]
fn incremental_changes_in_the_kernel_as_root() {
    let test = || {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let mut runner = proptest::test_runner::TestRunner::deterministic();
        let clusters = proptest::collection::vec(any_cluster(), 40);
        let clusters = clusters.new_tree(&mut runner).unwrap().current();
        runtime.block_on(check_changes(clusters));
    };
    std::thread::spawn(test).join().unwrap();
}
