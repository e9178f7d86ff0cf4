//! The ports that a Service of type `LoadBalancer` has been given on the nodes' own addresses.

use std::collections::BTreeSet;

/// The ports that the Service has on the nodes' addresses, such as `80/TCP,53/UDP`. Another Service that asks for one of them waits.
/// - On: Service
/// - Set by: The leader; editor
/// - Section: Names that Coracle sets
pub const HELD_PORTS: &str = "coracle.dev/held-ports";

/// A protocol and a number.
pub type Port<'a> = (&'a str, i32);

/// The annotation's value.
pub fn format<'a>(ports: impl Iterator<Item = Port<'a>>) -> String {
    let entries = ports.map(|(protocol, number)| format!("{number}/{protocol}"));
    entries.collect::<Vec<_>>().join(",")
}

/// The ports in the annotation's value. A malformed entry grants none.
pub fn parse(annotation: &str) -> BTreeSet<Port<'_>> {
    let ports = annotation.split(',').filter_map(|entry| {
        let (number, protocol) = entry.split_once('/')?;
        Some((protocol, number.parse().ok()?))
    });
    ports.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_port_is_read_as_it_was_written() {
        let ports: BTreeSet<Port> = ["TCP", "UDP", "SCTP"]
            .into_iter()
            .flat_map(|protocol| (1..=65535).map(move |number| (protocol, number)))
            .collect();
        assert!(parse(&format(ports.iter().copied())) == ports);
    }

    #[test]
    fn malformed_entries_leave_the_others() {
        assert_eq!(parse(""), BTreeSet::new());
        assert_eq!(
            parse("80,/TCP,,x/TCP,53/UDP,99999999999/TCP"),
            [("UDP", 53)].into()
        );
    }
}
