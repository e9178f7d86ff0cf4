//! The short syntax of ports: `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, with ranges.

use super::context::{Scope, too_large};
use super::node::{Data, Node};
use crate::Error;
use std::ops::RangeInclusive;

/// Each port of a range becomes an entry. This is the size of the dynamic range, and a few more.
const PORTS_MAX: usize = 17_000;

pub fn expand(node: &mut Node, _: &Scope) -> Result<(), Error> {
    if node.items().is_empty() {
        return Ok(());
    }

    let mut ports = Vec::new();
    node.each_child(&mut |_, item| {
        if let Ok(text) = item.scalar() {
            let expected = "a port such as 80, 8080:80, 127.0.0.1:53:53/udp or 7000-7005:7000-7005";
            let syntax = Ports::parse(&text).ok_or_else(|| Error::invalid(&text, expected))?;
            if ports.len() + syntax.targets.len() > PORTS_MAX {
                return Err(too_large(format!(
                    "more than {PORTS_MAX} ports; use `network_mode: host`"
                )));
            }
            ports.extend(syntax.entries(item));
        } else {
            ports.push(item.clone());
        }
        Ok(())
    })?;
    node.data = Data::List(ports);
    Ok(())
}

pub fn identity(port: &Node) -> String {
    let defaults = [
        ("host_ip", "0.0.0.0"),
        ("published", ""),
        ("target", ""),
        ("protocol", "tcp"),
    ];
    let parts = defaults.map(|(key, default)| {
        let value = port.get(key).and_then(|value| value.scalar().ok());
        value.unwrap_or_else(|| default.to_owned())
    });
    parts.join(" ")
}

struct Ports<'a> {
    address: &'a str,
    published: Option<RangeInclusive<u16>>,
    targets: RangeInclusive<u16>,
    protocol: &'static str,
}

impl<'a> Ports<'a> {
    fn parse(text: &'a str) -> Option<Ports<'a>> {
        let (host, container) = text.rsplit_once(':').unwrap_or(("", text));
        let (address, published) = host.rsplit_once(':').unwrap_or(("", host));
        let (targets, protocol) = container.split_once('/').unwrap_or((container, ""));

        let address = address.trim_matches(['[', ']']);
        if !address.is_empty() {
            address.parse::<std::net::IpAddr>().ok()?;
        }
        let protocol = match protocol.to_ascii_lowercase().as_str() {
            "" | "tcp" => "tcp",
            "udp" => "udp",
            "sctp" => "sctp",
            _ => return None,
        };
        let targets = range(targets).filter(|targets| !targets.contains(&0))?;
        let published = match published {
            "" => None,
            text => Some(
                range(text).filter(|range| targets.len() == 1 || targets.len() == range.len())?,
            ),
        };
        Some(Ports {
            address,
            published,
            targets,
            protocol,
        })
    }

    fn entries(&self, origin: &Node) -> impl Iterator<Item = Node> {
        // Compose sorts the ports of a range as text.
        let mut targets: Vec<u16> = self.targets.clone().collect();
        targets.sort_by_cached_key(u16::to_string);

        targets.into_iter().map(|target| {
            let mut port = origin.sibling(Data::Null);
            port.set(&["target"], Data::Integer(target.into()));
            port.set(&["protocol"], self.protocol);
            if !self.address.is_empty() {
                port.set(&["host_ip"], self.address);
            }
            if let Some(range) = &self.published {
                let published = if range.len() == self.targets.len() {
                    (target - self.targets.start() + range.start()).to_string()
                } else {
                    format!("{}-{}", range.start(), range.end())
                };
                port.set(&["published"], published.as_str());
            }
            port
        })
    }
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = first.parse().ok()?..=last.parse().ok()?;
    (!range.is_empty()).then_some(range)
}
