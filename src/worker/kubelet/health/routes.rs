//! Reads the tables of routes and neighbours in `/proc/net`: proc_pid_net(5). Pure.

use std::net::Ipv4Addr;

pub struct Route<'a> {
    pub link: &'a str,
    pub is_default: bool,
    pub gateway: Option<Ipv4Addr>,
}

/// The routes of the main table that lead to a link. Of several to one network, the preferred one is first.
pub fn parse(table: &str) -> impl Iterator<Item = Route<'_>> {
    table.lines().filter_map(|row| {
        let mut columns = row.split_whitespace();
        let link = columns.next().filter(|link| !["*", "lo"].contains(link))?;
        let mut number = || u32::from_str_radix(columns.next()?, 16).ok();
        // VPNs replace the default route by two halves, so the mask does not count.
        let is_default = number()? == 0;
        let gateway = Ipv4Addr::from(number()?.to_ne_bytes());
        Some(Route {
            link,
            is_default,
            gateway: (!gateway.is_unspecified()).then_some(gateway),
        })
    })
}

pub fn has_ipv6_default(table: &str) -> bool {
    table
        .lines()
        .any(|row| row.split_whitespace().nth(1) == Some("00") && !row.ends_with(" lo"))
}

/// `None`: the route has no gateway, or the kernel has not asked for it.
pub fn gateway_answers(arp_table: &str, route: &Route<'_>) -> Option<bool> {
    arp_table.lines().find_map(|row| {
        let mut columns = row.split_whitespace();
        let address: Ipv4Addr = columns.next()?.parse().ok()?;
        let flags = columns.nth(1)?;
        (Some(address) == route.gateway && columns.next_back()? == route.link)
            .then_some(flags != "0x0")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_printed_route_is_read_back(gateway in 1u32.., destination in 0u32..2) {
            let table = format!("Iface\tDestination\tGateway\n*\t00000000\t00000000\neth0\t{destination:08X}\t{gateway:08X}\t0003\n");
            let route = parse(&table).next().unwrap();
            prop_assert_eq!(route.is_default, destination == 0);
            prop_assert_eq!(route.gateway, Some(gateway.to_ne_bytes().into()));
        }
    }
}
