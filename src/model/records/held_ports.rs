//! The ports that a Service of type `LoadBalancer` has been given on the nodes' own addresses.

/// The ports that the Service has on the nodes' addresses, such as `80/TCP,53/UDP`. Another Service that asks for one of them waits.
/// - On: Service
/// - Set by: The leader; editor
/// - Section: Names that Coracle sets
pub const HELD_PORTS: &str = "coracle.dev/held-ports";

/// A protocol and a number.
pub type Port<'a> = (&'a str, i32);

fn entry((protocol, number): Port) -> String {
    format!("{number}/{protocol}")
}

/// The annotation's value.
pub fn format<'a>(ports: impl Iterator<Item = Port<'a>>) -> String {
    ports.map(entry).collect::<Vec<_>>().join(",")
}

pub fn contains(annotation: &str, port: Port) -> bool {
    let wanted = entry(port);
    annotation.split(',').any(|held| held == wanted)
}
