//! Links, addresses and routes over rtnetlink.

use super::host_state::HostSnapshot;
use super::{Address, NetworkError};
use futures::{Stream, StreamExt, TryStreamExt};
use ipnet::{IpNet, Ipv4Net};
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage};
use rtnetlink::packet_route::link::{LinkAttribute, LinkFlags, LinkMessage};
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteScope};
use rtnetlink::proto::NetlinkProtoError;
use rtnetlink::{Handle, LinkUnspec, NeighbourMessageBuilder, RouteMessageBuilder};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Every pod that starts or stops can interrupt a dump. All pauses together take about a second.
const DUMP_ATTEMPTS_MAX: u32 = 20;
const DUMP_PAUSE_STEP: Duration = Duration::from_millis(5);

/// A netlink socket. It belongs to the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct Netlink {
    pub handle: Handle,
    connection: JoinHandle<Result<(), NetlinkProtoError>>,
}

impl Drop for Netlink {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

impl Netlink {
    pub fn open() -> Result<Netlink, NetworkError> {
        let (connection, handle, _) = rtnetlink::new_connection().map_err(NetworkError::Socket)?;
        Ok(Netlink {
            handle,
            connection: coracle_containment::spawn(connection),
        })
    }

    /// The link's index, or `None` if it does not exist.
    pub async fn index(&self, name: &str) -> Result<Option<u32>, NetworkError> {
        let mut links = self.handle.link().dump().match_name(name).execute();
        match links.try_next().await {
            Ok(link) => Ok(link.map(|link| link.header.index)),
            Err(error) if is_errno(&error, libc::ENODEV) => Ok(None),
            Err(error) => Err(netlink_error("look up link", name, error)),
        }
    }

    pub async fn set_up(&self, name: &str) -> Result<(), NetworkError> {
        self.handle
            .link()
            .set(LinkUnspec::new_with_name(name).up().build())
            .execute()
            .await
            .map_err(|error| netlink_error("set up link", name, error))
    }

    pub async fn set_mtu(&self, name: &str, mtu: u32) -> Result<(), NetworkError> {
        self.handle
            .link()
            .set(LinkUnspec::new_with_name(name).mtu(mtu).build())
            .execute()
            .await
            .map_err(|error| netlink_error("set MTU of", name, error))
    }

    /// Adds the single addresses that are missing, and removes the link's other IPv4 addresses.
    pub async fn set_only_addresses(
        &self,
        index: u32,
        addresses: &[Ipv4Addr],
    ) -> Result<(), NetworkError> {
        for address in addresses {
            self.add_address(index, (*address).into(), 32).await?;
        }

        let failed = |step| move |error| netlink_error(step, &format!("{addresses:?}"), error);
        let all = self.addresses_of(index).await;
        for one in all.map_err(failed("list other addresses beside"))? {
            let is_it = |address: &Ipv4Addr| {
                one.attributes
                    .contains(&AddressAttribute::Address(IpAddr::V4(*address)))
            };
            let is_wanted = addresses.iter().any(is_it) && one.header.prefix_len == 32;
            if one.header.family == AddressFamily::Inet && !is_wanted {
                let deleted = self.handle.address().del(one).execute().await;
                deleted.map_err(failed("remove other addresses beside"))?;
            }
        }
        Ok(())
    }

    async fn addresses_of(&self, index: u32) -> Result<Vec<AddressMessage>, rtnetlink::Error> {
        dump(|| self.handle.address().dump().match_ifindex(index).execute()).await
    }

    /// Adds the address if it is missing.
    pub async fn add_address(
        &self,
        index: u32,
        address: IpAddr,
        prefix: u8,
    ) -> Result<(), NetworkError> {
        let mut add = self.handle.address().replace_ip(index, address, prefix);
        if address.is_ipv6() {
            // Skip duplicate address detection: the address is unique and needed at once.
            add.message_mut().header.flags = AddressHeaderFlags::NoDad;
        }
        add.execute()
            .await
            .map_err(|error| netlink_error("give address", &address.to_string(), error))
    }

    /// Sets the default route through `gateway` on link `index`, even if the link has no network with that gateway.
    /// Another default route stays, because it may be that of a VPN.
    pub async fn ensure_default_route(
        &self,
        index: u32,
        gateway: IpAddr,
    ) -> Result<(), NetworkError> {
        let family = match gateway {
            IpAddr::V4(_) => AddressFamily::Inet,
            IpAddr::V6(_) => AddressFamily::Inet6,
        };
        let is_default = |route: &RouteMessage| {
            route.header.destination_prefix_length == 0 && route.header.table == libc::RT_TABLE_MAIN
        };
        if self.routes_of(family).await?.iter().any(is_default) {
            return Ok(());
        }

        let route = match gateway {
            IpAddr::V4(gateway) => RouteMessageBuilder::<Ipv4Addr>::new_static()
                .output_interface(index)
                .gateway(gateway)
                .onlink()
                .build(),
            IpAddr::V6(gateway) => RouteMessageBuilder::<Ipv6Addr>::new_static()
                .output_interface(index)
                .gateway(gateway)
                .onlink()
                .build(),
        };
        self.handle
            .route()
            .replace(route)
            .execute()
            .await
            .map_err(|error| netlink_error("set default route via", &gateway.to_string(), error))
    }

    /// Routes one address to link `index`, with `source` as the source address of this host's packets.
    pub async fn host_route(
        &self,
        address: Address,
        index: u32,
        source: Address,
    ) -> Result<(), NetworkError> {
        self.set_host_route(
            address.v4.into(),
            RouteMessageBuilder::<Ipv4Addr>::new_static()
                .destination_prefix(address.v4, 32)
                .output_interface(index)
                .scope(RouteScope::Link)
                .pref_source(source.v4)
                .build(),
        )
        .await?;
        if let (Some(address), Some(source)) = (address.v6, source.v6) {
            let route = RouteMessageBuilder::<Ipv6Addr>::new_static()
                .destination_prefix(address, 128)
                .output_interface(index)
                .pref_source(source)
                .build();
            self.set_host_route(address.into(), route).await?;
        }
        Ok(())
    }

    async fn set_host_route(
        &self,
        address: IpAddr,
        route: RouteMessage,
    ) -> Result<(), NetworkError> {
        let set = self.handle.route().replace(route).execute().await;
        set.map_err(|error| netlink_error("set route to", &address.to_string(), error))
    }

    /// Adds a permanent neighbour entry (ARP or NDP) on link `index`.
    pub async fn add_neighbour(
        &self,
        index: u32,
        address: IpAddr,
        hardware: &[u8],
    ) -> Result<(), NetworkError> {
        let entry = NeighbourMessageBuilder::new()
            .ifindex(index)
            .destination(address)
            .link_layer_address(hardware);
        let add = self
            .handle
            .neighbour()
            .replace(entry.build())
            .execute()
            .await;
        add.map_err(|error| netlink_error("note neighbour", &address.to_string(), error))
    }

    /// Deletes the link if it exists.
    pub async fn delete(&self, name: &str) -> Result<(), NetworkError> {
        match self.index(name).await? {
            Some(index) => self.delete_index(index, name).await,
            None => Ok(()),
        }
    }

    async fn delete_index(&self, index: u32, name: &str) -> Result<(), NetworkError> {
        match self.handle.link().del_ifindex(index).execute().await {
            Err(error) if !is_errno(&error, libc::ENODEV) => {
                Err(netlink_error("delete link", name, error))
            }
            _ => Ok(()),
        }
    }

    /// Deletes all links of a group.
    pub async fn delete_group(&self, group: u32) -> Result<(), NetworkError> {
        for link in self.group(group).await? {
            self.delete_index(link.header.index, "of a pod").await?;
        }
        Ok(())
    }

    async fn group(&self, group: u32) -> Result<Vec<LinkMessage>, NetworkError> {
        let mut links = self.links().await?;
        links.retain(|link| link.attributes.contains(&LinkAttribute::Group(group)));
        Ok(links)
    }

    /// Indexes of the links in a group.
    pub async fn group_links(&self, group: u32) -> Result<BTreeSet<u32>, NetworkError> {
        let links = self.group(group).await?;
        Ok(links.iter().map(|link| link.header.index).collect())
    }

    /// Removes an address from a link. Succeeds if either does not exist.
    pub async fn delete_address(
        &self,
        link: &str,
        address: IpAddr,
        prefix: u8,
    ) -> Result<(), NetworkError> {
        let Some(index) = self.index(link).await? else {
            return Ok(());
        };
        let failed = |error| netlink_error("remove address", &address.to_string(), error);
        let all = self.addresses_of(index).await.map_err(failed)?;
        for one in all {
            if address_of(&one) == Some((index, address, prefix)) {
                let deleted = self.handle.address().del(one).execute().await;
                deleted.map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Removes a route if it exists.
    pub async fn delete_route(
        &self,
        to: IpAddr,
        prefix: u8,
        link: &str,
    ) -> Result<(), NetworkError> {
        let Some(index) = self.index(link).await? else {
            return Ok(());
        };
        for route in self.routes().await? {
            let found = route_of(&route);
            if found.is_some_and(|(range, link)| {
                (range.addr(), range.prefix_len(), link) == (to, prefix, index)
            }) {
                let deleted = self.handle.route().del(route).execute().await;
                deleted.map_err(|error| {
                    netlink_error("remove route to", &format!("{to}/{prefix}"), error)
                })?;
            }
        }
        Ok(())
    }

    /// The routes of all tables.
    pub async fn routes(&self) -> Result<Vec<RouteMessage>, NetworkError> {
        let mut all = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            all.extend(self.routes_of(family).await?);
        }
        Ok(all)
    }

    /// The routes of one family, in all tables.
    pub async fn routes_of(
        &self,
        family: AddressFamily,
    ) -> Result<Vec<RouteMessage>, NetworkError> {
        let all = dump(|| self.handle.route().dump().match_family(family).execute()).await;
        all.map_err(|error| netlink_error("list", "routes", error))
    }

    pub async fn links(&self) -> Result<Vec<LinkMessage>, NetworkError> {
        let all = dump(|| self.handle.link().dump().execute()).await;
        all.map_err(|error| netlink_error("list", "links", error))
    }

    /// Routes a network to link `index` where no other route does: the table `default` comes after the main one.
    pub async fn fallback_route(&self, network: Ipv4Net, index: u32) -> Result<(), NetworkError> {
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static()
            .destination_prefix(network.network(), network.prefix_len())
            .output_interface(index)
            .scope(RouteScope::Link)
            .table_id(libc::RT_TABLE_DEFAULT.into());
        self.set_host_route(network.network().into(), route.build())
            .await
    }

    /// All addresses of all links.
    pub async fn addresses(&self) -> Result<Vec<AddressMessage>, NetworkError> {
        let all = dump(|| self.handle.address().dump().execute()).await;
        all.map_err(|error| netlink_error("list", "addresses", error))
    }

    /// Reads the current links, addresses and routes into `host`.
    pub async fn read(&self, host: &mut HostSnapshot) -> Result<(), NetworkError> {
        for link in self.links().await? {
            let up = link.header.flags.contains(LinkFlags::Up);
            let index = link.header.index;
            let name = name_of(link).unwrap_or_default();
            host.links.insert(index, (name, up));
        }
        let addresses = self.addresses().await?;
        host.addresses = addresses.iter().filter_map(address_of).collect();
        host.routes = self.routes().await?.iter().filter_map(route_of).collect();
        Ok(())
    }

    /// The link of this host's route to `address`; `None` if there is no route.
    pub async fn route_link(&self, address: Ipv4Addr) -> Result<Option<u32>, NetworkError> {
        let failed = |error| netlink_error("look up the route to", &address.to_string(), error);
        let request = RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(address, 32);
        let lookup = self
            .handle
            .route()
            .lookup(request.build())
            .map_err(failed)?;
        match lookup.execute().try_next().await {
            Ok(route) => Ok(route.as_ref().and_then(output)),
            // The error number depends on the kind of route that rejects the address.
            Err(rtnetlink::Error::NetlinkError(_)) => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    /// The link's name; `None` if it no longer exists.
    pub async fn name(&self, index: u32) -> Result<Option<String>, NetworkError> {
        let mut links = self.handle.link().dump().match_ifindex(index).execute();
        match links.try_next().await {
            Ok(link) => Ok(link.and_then(name_of)),
            Err(error) if is_errno(&error, libc::ENODEV) => Ok(None),
            Err(error) => Err(netlink_error("look up link", &index.to_string(), error)),
        }
    }

    /// MTU of the default route's link, which limits pods' packets. `None` without a default route.
    pub async fn uplink_mtu(&self) -> Result<Option<u32>, NetworkError> {
        let routes = self.routes_of(AddressFamily::Inet).await?;
        let Some(uplink) = routes.iter().find_map(default_output) else {
            return Ok(None);
        };
        let link = self
            .handle
            .link()
            .dump()
            .match_ifindex(uplink)
            .execute()
            .try_next()
            .await
            .map_err(|error| netlink_error("look up link", &uplink.to_string(), error))?;
        Ok(link.and_then(|link| {
            link.attributes.iter().find_map(|a| match a {
                LinkAttribute::Mtu(mtu) => Some(*mtu),
                _ => None,
            })
        }))
    }
}

/// Collects a dump, and starts it again if a change in the kernel interrupts it. Skips entries that cannot be decoded,
/// so that one unusual link does not hide the others.
pub async fn dump<T, S>(start: impl Fn() -> S) -> Result<Vec<T>, rtnetlink::Error>
where
    S: Stream<Item = Result<T, rtnetlink::Error>>,
{
    for attempt in 1..DUMP_ATTEMPTS_MAX {
        match collect_decodable(start()).await {
            Err(rtnetlink::Error::IncompleteDump) => {}
            // The socket is still receiving the rest of the interrupted dump.
            Err(error) if is_errno(&error, libc::EBUSY) => {}
            result => return result,
        }
        tokio::time::sleep(DUMP_PAUSE_STEP * attempt).await;
    }
    collect_decodable(start()).await
}

async fn collect_decodable<T>(
    entries: impl Stream<Item = Result<T, rtnetlink::Error>>,
) -> Result<Vec<T>, rtnetlink::Error> {
    let mut entries = std::pin::pin!(entries);
    let mut all = Vec::new();
    while let Some(entry) = entries.next().await {
        match entry {
            Ok(entry) => all.push(entry),
            Err(rtnetlink::Error::NetlinkProtoError(
                error @ NetlinkProtoError::MalformedMessage { .. },
            )) => {
                tracing::debug!("skipping an entry of a netlink dump: {error}");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(all)
}

fn name_of(link: LinkMessage) -> Option<String> {
    link.attributes.into_iter().find_map(|a| match a {
        LinkAttribute::IfName(name) => Some(name),
        _ => None,
    })
}

/// Link index, address and prefix length.
pub fn address_of(message: &AddressMessage) -> Option<(u32, IpAddr, u8)> {
    // Ordinary links have the address in both attributes; on point-to-point links the local end counts.
    let mut attributes = message.attributes.iter();
    let local = attributes.find_map(|a| match a {
        AddressAttribute::Local(address) => Some(*address),
        _ => None,
    });
    let address = local.or_else(|| {
        message.attributes.iter().find_map(|a| match a {
            AddressAttribute::Address(address) => Some(*address),
            _ => None,
        })
    })?;
    Some((message.header.index, address, message.header.prefix_len))
}

/// Destination and link of a route in the main table.
fn route_of(route: &RouteMessage) -> Option<(IpNet, u32)> {
    if u32::from(route.header.table) != u32::from(libc::RT_TABLE_MAIN) {
        return None;
    }
    let link = output(route)?;
    let address = route.attributes.iter().find_map(|a| match a {
        RouteAttribute::Destination(RouteAddress::Inet(address)) => Some(IpAddr::V4(*address)),
        RouteAttribute::Destination(RouteAddress::Inet6(address)) => Some(IpAddr::V6(*address)),
        _ => None,
    })?;
    let prefix = route.header.destination_prefix_length;
    Some((IpNet::new(address, prefix).ok()?, link))
}

/// The link that a route points to.
pub fn output(route: &RouteMessage) -> Option<u32> {
    route.attributes.iter().find_map(|a| match a {
        RouteAttribute::Oif(index) => Some(*index),
        _ => None,
    })
}

/// The link of a default route in the main table.
fn default_output(route: &RouteMessage) -> Option<u32> {
    let is_default = route.header.address_family == AddressFamily::Inet
        && route.header.destination_prefix_length == 0
        && u32::from(route.header.table) == u32::from(libc::RT_TABLE_MAIN);
    is_default.then(|| output(route)).flatten()
}

pub fn is_errno(error: &rtnetlink::Error, errno: i32) -> bool {
    matches!(error, rtnetlink::Error::NetlinkError(message) if message.code == -errno)
}

pub fn netlink_error(step: &'static str, object: &str, cause: rtnetlink::Error) -> NetworkError {
    NetworkError::Netlink {
        step,
        what: object.to_owned(),
        cause,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn an_interrupted_dump_starts_again_without_its_entries() {
        let attempts = Cell::new(0);
        let all = dump(|| {
            attempts.set(attempts.get() + 1);
            let last = match attempts.get() {
                1 => Err(rtnetlink::Error::IncompleteDump),
                _ => Ok(0),
            };
            futures::stream::iter([Ok(attempts.get()), last])
        });
        assert_eq!(all.await.unwrap(), [2, 0]);
    }
}
