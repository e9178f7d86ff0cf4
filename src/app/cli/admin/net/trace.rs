//! `coracle net trace`: tests the path between two pods segment by segment until one loses packets.

use super::endpoint::{Endpoint, Sender, echo};
use super::ping::describe_echo;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_network::ping::Echo;
use coracle_object::vni;
use std::net::IpAddr;
use std::process::ExitCode;

/// Size of requests that only test reachability; the default of ping(8).
const PROBE_BYTES: usize = 84;

#[derive(Debug, clap::Args)]
pub struct TraceArgs {
    /// Pod that sends the requests, `name` or `namespace/name`.
    #[arg(value_name = "POD")]
    from: String,
    /// Pod that should be reached.
    #[arg(value_name = "POD")]
    to: String,
}

/// The part of the path that a request tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Segment {
    FirstLink,
    BetweenNodes,
    LastLink,
    Whole,
    LargePackets,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Request<'a> {
    segment: Segment,
    sender: Sender<'a>,
    to: IpAddr,
    bytes: Option<usize>,
}

/// Each segment comes after those that its path includes.
fn requests<'a>(from: &'a Endpoint, to: &'a Endpoint) -> Vec<Request<'a>> {
    let small = |part, sender, to| Request {
        segment: part,
        sender,
        to,
        bytes: Some(PROBE_BYTES),
    };
    let pod = Sender::Pod(from);
    let mut steps = Vec::new();
    steps.extend(from.gateway.map(|own| small(Segment::FirstLink, pod, own)));
    if from.node != to.node {
        steps.extend(to.gateway.map(|far| small(Segment::BetweenNodes, pod, far)));
    }
    steps.push(small(Segment::LastLink, Sender::Node(&to.node), to.address));
    steps.push(small(Segment::Whole, pod, to.address));
    steps.push(Request {
        bytes: None,
        ..small(Segment::LargePackets, pod, to.address)
    });
    steps
}

impl Segment {
    fn name(self, from: &Endpoint, to: &Endpoint) -> String {
        match self {
            Segment::FirstLink => format!("{} to its node {}", from.name, from.node),
            Segment::BetweenNodes => format!("node {} to node {}", from.node, to.node),
            Segment::LastLink => format!("node {} to {}", to.node, to.name),
            Segment::Whole => format!("{} to {}", from.name, to.name),
            Segment::LargePackets => "the same with packets of the largest size".to_owned(),
        }
    }

    /// Why this segment loses packets, given that all segments before it work.
    fn advice(self, from: &Endpoint, to: &Endpoint, echo: &Echo) -> String {
        match self {
            Segment::FirstLink => format!(
                "the pod's network link is broken, or a NetworkPolicy blocks its egress: check the link with `coracle net state` on {}",
                from.node
            ),
            Segment::BetweenNodes => format!(
                "the network between the nodes fails, or a NetworkPolicy blocks the egress of {}: `coracle net` on {} shows its path to {}",
                from.name, from.node, to.node
            ),
            Segment::LastLink => format!(
                "the pod or its network link has a problem: run `coracle -n {} why pod/{}`, and `coracle net state` on {}",
                to.namespace, to.name, to.node
            ),
            Segment::Whole => match different_networks(from, to) {
                Some((own, other)) => format!(
                    "the namespaces use separate networks: {} is in network {own}, {} in network {other} (set by the annotation {} of a namespace; default {})",
                    from.namespace,
                    to.namespace,
                    vni::ANNOTATION,
                    vni::DEFAULT
                ),
                None => format!(
                    "a NetworkPolicy blocks them: `kubectl get networkpolicy -n {}` lists those for the ingress of {}, `-n {}` those for the egress of {}",
                    to.namespace, to.name, from.namespace, from.name
                ),
            },
            Segment::LargePackets => match echo {
                Echo::TooLarge { mtu: Some(mtu), .. } => format!(
                    "a link on the path has an MTU of only {mtu} bytes; TCP connections adapt to it automatically"
                ),
                _ => "large packets are lost without an error: a router or firewall between the nodes drops them, or drops the ICMP messages about their size"
                    .to_owned(),
            },
        }
    }
}

/// The virtual networks of two pods, if they differ.
fn different_networks(from: &Endpoint, to: &Endpoint) -> Option<(u32, u32)> {
    from.vni.zip(to.vni).filter(|(own, other)| own != other)
}

pub async fn run(args: TraceArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let from = Endpoint::find(&session, &args.from).await?;
    let to = Endpoint::find(&session, &args.to).await?;
    for Request {
        segment: part,
        sender,
        to: address,
        bytes,
    } in requests(&from, &to)
    {
        let echo = echo(&session, sender, address, bytes).await?;
        println!("{}: {}", part.name(&from, &to), describe_echo(&echo));
        if !matches!(echo, Echo::Answered { .. }) {
            println!("lost here: {}", part.advice(&from, &to, &echo));
            return Ok(ExitCode::FAILURE);
        }
    }
    println!("no packets are lost");
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(node: &str, address: &str, gateway: Option<&str>) -> Endpoint {
        Endpoint {
            namespace: "default".to_owned(),
            name: format!("on-{node}"),
            node: node.to_owned(),
            address: address.parse().unwrap(),
            gateway: gateway.map(|gateway| gateway.parse().unwrap()),
            vni: Some(vni::DEFAULT),
        }
    }

    #[test]
    fn advice_distinguishes_separate_networks_from_policies() {
        let red = Endpoint {
            vni: Some(7),
            ..end("a", "10.42.0.2", None)
        };
        let common = end("a", "10.42.0.3", None);
        let on_host = Endpoint {
            vni: None,
            ..end("a", "192.168.1.2", None)
        };
        for (from, expected) in [
            (&red, "coracle.dev/vni"),
            (&common, "a NetworkPolicy"),
            (&on_host, "a NetworkPolicy"),
        ] {
            let advice = Segment::Whole.advice(from, &common, &Echo::Silent);
            assert!(advice.contains(expected), "{advice}");
        }
    }

    #[test]
    fn requests_follow_the_path() {
        let here = end("a", "10.42.0.2", Some("10.42.0.1"));
        let neighbor = end("a", "10.42.0.3", Some("10.42.0.1"));
        let far = end("b", "10.42.1.2", Some("10.42.1.1"));
        let host = end("b", "192.168.1.2", None);
        let stretches = |from, to| -> Vec<Segment> {
            requests(from, to).iter().map(|step| step.segment).collect()
        };
        use Segment::{BetweenNodes, FirstLink, LargePackets, LastLink, Whole};
        assert_eq!(
            stretches(&here, &far),
            [FirstLink, BetweenNodes, LastLink, Whole, LargePackets]
        );
        assert_eq!(
            stretches(&here, &neighbor),
            [FirstLink, LastLink, Whole, LargePackets]
        );
        assert_eq!(
            stretches(&here, &host),
            [FirstLink, LastLink, Whole, LargePackets]
        );
        assert_eq!(
            stretches(&host, &here),
            [BetweenNodes, LastLink, Whole, LargePackets]
        );
    }
}
