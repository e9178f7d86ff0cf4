//! Finds pods without a route, and connections that a pod never accepts.

use super::uid;
use crate::inventory::PodView;
use crate::spec::compose::pod_options;
use crate::sync::context::Context;
use crate::sync::health::findings::{Finding, LONG};
use crate::sync::health::{read_if_present, routes};
use coracle_node_health::HostCode::{PodNetworkBroken, PodStalled};
use procfs::FromReadSI;
use procfs::net::{TcpNetEntries, TcpState};
use std::collections::BTreeSet;
use std::io;

#[derive(Debug, PartialEq, Eq)]
pub struct Connection {
    port: u16,
    peer: String,
}

#[derive(Default)]
pub struct History {
    passive_opens: u64,
    /// One connection in an accept queue, which is followed until it leaves.
    waiting: Option<Connection>,
}

impl History {
    pub fn check(
        &mut self,
        ctx: &Context,
        view: &PodView,
        found: &mut Vec<Finding>,
    ) -> io::Result<()> {
        let Some((spec, pid)) = view.pod.spec.as_ref().zip(ctx.runtime.shim_pid(uid(view))) else {
            return Ok(());
        };
        // Another runtime may move the address and the routes into its own network stack.
        if spec.host_network == Some(true)
            || spec.runtime_class_name.is_some()
            || ctx.default_runtime.is_some()
        {
            return Ok(());
        }

        let table = |name: &str| read_if_present(format!("/proc/{pid}/net/{name}"));
        let options = pod_options(&view.pod).unwrap_or_default();
        if !options.has_no_network
            && let Some(routes) = table("route")?
            && is_cut_off(&routes)?
        {
            let advice = match options.shared_network {
                Some(_) => "start or restart the service whose network it uses",
                None => {
                    "delete the pod; if it happens again, find the program that changes its network"
                }
            };
            let problem = "has lost its default route, its address or its link";
            found.push(Finding::new(PodNetworkBroken, problem, advice));
        }

        let is_probed = spec.containers.iter().any(|container| {
            container.readiness_probe.is_some() || container.liveness_probe.is_some()
        });
        // The sockets of a shared network count for its owner.
        if is_probed || options.shared_network.is_some() {
            return Ok(());
        }

        // Listing sockets walks the whole host's hash table, so it waits for a new connection.
        let opens = passive_opens(&table("snmp")?.unwrap_or_default()).unwrap_or(0);
        if std::mem::replace(&mut self.passive_opens, opens) != opens || self.waiting.is_some() {
            let mut queued = unaccepted(&table("tcp")?.unwrap_or_default())?;
            queued.extend(unaccepted(&table("tcp6")?.unwrap_or_default())?);
            self.waiting = self
                .waiting
                .take()
                .filter(|known| queued.contains(known))
                .or(queued.pop());
        }

        found.extend(self.waiting.as_ref().map(|Connection { port, peer }| {
            let predicate = format!("does not accept the connections that wait on its port {port}");
            Finding::new(
                PodStalled,
                predicate,
                "read its log, and delete the pod; a liveness probe would restart it",
            )
            .with_evidence(peer.clone())
            .after(LONG)
        }));
        Ok(())
    }
}

/// The kernel removes the routes with the address or the link. A pod that has set routes of its own, as for a VPN, is well.
fn is_cut_off(table: &str) -> io::Result<bool> {
    let mut routes = routes::parse(table)?.into_iter();
    Ok(!routes.any(|route| route.is_default || route.gateway.is_some() || route.link != "eth0"))
}

/// In `/proc/net/snmp`, a line of names precedes each line of values. procfs would fail if the kernel lacked any other counter.
pub fn passive_opens(snmp: &str) -> Option<u64> {
    let mut lines = snmp.lines().filter(|line| line.starts_with("Tcp:"));
    let column = lines
        .next()?
        .split(' ')
        .position(|name| name == "PassiveOpens")?;
    lines.next()?.split(' ').nth(column)?.parse().ok()
}

/// A connection has no inode until it is accepted. The kernel lists listeners first.
fn unaccepted(table: &str) -> io::Result<Vec<Connection>> {
    let sockets = TcpNetEntries::from_read(routes::rows(table), procfs::current_system_info());
    let mut backlogged = BTreeSet::new();
    let mut connections = Vec::new();

    for socket in sockets.map_err(io::Error::other)?.0 {
        let port = socket.local_address.port();
        match socket.state {
            TcpState::Listen if socket.rx_queue > 0 => {
                backlogged.insert(port);
            }
            TcpState::Established | TcpState::CloseWait
                if backlogged.contains(&port) && socket.inode == 0 =>
            {
                let peer = socket.remote_address.to_string();
                connections.push(Connection { port, peer });
            }
            _ => {}
        }
    }
    Ok(connections)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn routes_of_its_own_are_no_fault() {
        let tables = [
            "",
            "eth0 01002A0A 00000000",
            "eth0 00000000 01002A0A",
            "eth0 0000000A 01002A0A",
            "tun0 0000080A 00000000",
        ];
        let table = |row: &str| match row {
            "" => "Iface\n".to_owned(),
            row => format!("Iface\n{row} 0001 0 0 0 00000000 0 0 0\n"),
        };
        assert_eq!(
            tables.map(|row| is_cut_off(&table(row)).unwrap()),
            [true, true, false, false, false]
        );
    }

    #[test]
    fn a_connection_waits_until_it_is_accepted() {
        let table = |name: &str| std::fs::read_to_string(format!("/proc/net/{name}")).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let waits = || {
            unaccepted(&table("tcp"))
                .unwrap()
                .iter()
                .any(|connection| connection.port == address.port())
        };
        let opens = passive_opens(&table("snmp"));

        let _client = TcpStream::connect(address).unwrap();
        assert!(waits());
        assert!(passive_opens(&table("snmp")) > opens);

        let _server = listener.accept().unwrap();
        assert!(!waits());
    }
}
