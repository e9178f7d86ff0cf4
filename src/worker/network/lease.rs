//! Address leases: one file per pod address, with the pod's UID and the node's ports that are forwarded to it.
//!
//! The files are on tmpfs, so they survive the node process and, like the links, disappear at a reboot.

use super::dns::{Asker, Forwarder};
use super::host_port::HostPort;
use super::subnets::Subnets;
use super::{NetworkError, PodCidr};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The line of [`Lease::has_own_resolvers`].
const OWN_RESOLVERS: &str = "own-resolvers";
/// Begins the line of [`Lease::subnets`], which goes on as JSON.
const SUBNETS: &str = "subnets ";

/// Content of a lease file: the UID in the first line, one host port in each further line, and last a Compose service's
/// name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    pub uid: String,
    pub ports: Vec<HostPort>,
    pub asker: Option<Asker>,
    /// The node's resolvers must not see its questions, even before a new process has attached the pod again.
    pub has_own_resolvers: bool,
    pub subnets: Option<Subnets>,
}

impl Lease {
    fn read(text: &str) -> Option<Lease> {
        let (uid, ports) = text.split_once('\n').unwrap_or((text, ""));
        let asker = ports
            .lines()
            .find_map(|line| line.strip_prefix("service ")?.split_once('/'));
        let asker = asker.map(|(namespace, service)| Asker {
            namespace: namespace.to_owned(),
            service: service.to_owned(),
        });
        let has_own_resolvers = ports.lines().any(|line| line == OWN_RESOLVERS);
        let subnets = ports
            .lines()
            .find_map(|line| serde_json::from_str(line.strip_prefix(SUBNETS)?).ok());
        // A damaged line closes its port until the pod is attached again.
        let ports = ports.lines().filter_map(|line| line.parse().ok());
        (!uid.is_empty()).then(|| Lease {
            uid: uid.to_owned(),
            ports: ports.collect(),
            asker,
            has_own_resolvers,
            subnets,
        })
    }

    fn text(&self) -> String {
        let mut text = self.uid.clone();
        for port in &self.ports {
            // Writing to a string cannot fail.
            let _ = write!(text, "\n{port}");
        }
        if let Some(Asker { namespace, service }) = &self.asker {
            let _ = write!(text, "\nservice {namespace}/{service}");
        }
        if self.has_own_resolvers {
            let _ = write!(text, "\n{OWN_RESOLVERS}");
        }
        if let Some(subnets) = &self.subnets {
            let _ = write!(text, "\n{SUBNETS}{}", serde_json::json!(subnets));
        }
        text
    }
}

/// The leases of one node, in memory and on tmpfs.
#[derive(Debug)]
pub struct Leases {
    dir: PathBuf,
    cidr: PodCidr,
    held: BTreeMap<Ipv4Addr, Lease>,
    /// Free addresses that Compose services had. A proxy such as nginx resolves a name once, so the next pod gets the same.
    former: BTreeMap<Ipv4Addr, Asker>,
    forwarders: BTreeMap<Ipv4Addr, Arc<Forwarder>>,
}

impl Leases {
    /// Reads the leases of an earlier process. Ignores files that are not a lease of this range.
    pub fn open(dir: &Path, cidr: PodCidr) -> Result<Leases, NetworkError> {
        let fail = |cause| NetworkError::Leases {
            path: dir.to_owned(),
            cause,
        };
        fs::create_dir_all(dir).map_err(fail)?;
        let mut held = BTreeMap::new();
        for entry in fs::read_dir(dir).map_err(fail)? {
            let entry = entry.map_err(fail)?;
            let Some(address) = entry
                .file_name()
                .to_str()
                .and_then(|name| name.parse::<Ipv4Addr>().ok())
                .filter(|address| cidr.contains(*address))
            else {
                continue;
            };
            let text = fs::read_to_string(entry.path()).map_err(fail)?;
            if let Some(lease) = Lease::read(&text) {
                held.insert(address, lease);
            }
        }
        Ok(Leases {
            dir: dir.to_owned(),
            cidr,
            held,
            former: BTreeMap::new(),
            forwarders: BTreeMap::new(),
        })
    }

    /// The lowest free address, if possible one that no service may come back for.
    fn next_free(&self) -> Option<Ipv4Addr> {
        let free = || {
            self.cidr
                .pod_addresses()
                .filter(|address| !self.held.contains_key(address))
        };
        free()
            .find(|address| !self.former.contains_key(address))
            .or_else(|| free().next())
    }

    /// Leases the address of the service's previous pod, if that is still free.
    pub fn request_former(&mut self, uid: &str, service: &Asker) -> Result<(), NetworkError> {
        match self.former.iter().find(|(_, owner)| *owner == service) {
            Some((address, _)) => self.request(uid, *address),
            None => Ok(()),
        }
    }

    /// Returns the pod's address, or leases the next free one, and sets its host ports to `ports`. The second value
    /// lists the old and new ports if they changed, and is empty otherwise.
    pub fn lease(
        &mut self,
        uid: &str,
        ports: &[HostPort],
    ) -> Result<(Ipv4Addr, Vec<HostPort>), NetworkError> {
        let own = self.get(uid);
        let before = own.map_or(&[][..], |(_, lease)| &lease.ports);
        let changed = if before == ports {
            Vec::new()
        } else {
            [before, ports].concat()
        };
        let address = match own {
            Some((address, _)) if changed.is_empty() => return Ok((address, changed)),
            Some((address, _)) => address,
            None => self.next_free().ok_or(NetworkError::Exhausted {
                cidr: self.cidr,
                leases: self.held.len(),
            })?,
        };
        self.store(address, uid, ports)?;
        Ok((address, changed))
    }

    /// Leases `address` to a pod that has no lease, if it is a free address of this range.
    pub fn request(&mut self, uid: &str, address: Ipv4Addr) -> Result<(), NetworkError> {
        let is_free = !self.held.contains_key(&address)
            && self.cidr.pod_addresses().any(|own| own == address);
        if is_free && self.get(uid).is_none() {
            self.store(address, uid, &[])?;
        }
        Ok(())
    }

    fn store(
        &mut self,
        address: Ipv4Addr,
        uid: &str,
        ports: &[HostPort],
    ) -> Result<(), NetworkError> {
        let lease = Lease {
            uid: uid.to_owned(),
            ports: ports.to_owned(),
            asker: None,
            has_own_resolvers: false,
            subnets: None,
        };
        self.write(address, lease)
    }

    pub fn set_asker(&mut self, uid: &str, asker: Asker) -> Result<(), NetworkError> {
        let Some((address, lease)) = self.get(uid) else {
            return Ok(());
        };
        let lease = Lease {
            asker: Some(asker),
            ..lease.clone()
        };
        self.write(address, lease)
    }

    pub fn asker(&self, address: Ipv4Addr) -> Option<Asker> {
        self.held.get(&address)?.asker.clone()
    }

    pub fn set_subnets(&mut self, uid: &str, subnets: Subnets) -> Result<(), NetworkError> {
        let Some((address, lease)) = self.get(uid) else {
            return Ok(());
        };
        let lease = Lease {
            subnets: Some(subnets),
            ..lease.clone()
        };
        self.write(address, lease)
    }

    pub fn subnets_of(&self, uid: &str) -> Option<Subnets> {
        self.get(uid)?.1.subnets.clone()
    }

    pub fn subnets(&self) -> impl Iterator<Item = (Ipv4Addr, &Subnets)> {
        let held = self.held.iter();
        held.filter_map(|(address, lease)| Some((*address, lease.subnets.as_ref()?)))
    }

    pub fn set_forwarder(
        &mut self,
        uid: &str,
        forwarder: Arc<Forwarder>,
    ) -> Result<(), NetworkError> {
        let Some((address, lease)) = self.get(uid) else {
            return Ok(());
        };
        let lease = Lease {
            has_own_resolvers: true,
            ..lease.clone()
        };
        self.forwarders.insert(address, forwarder);
        self.write(address, lease)
    }

    pub fn has_own_resolvers(&self, address: Ipv4Addr) -> bool {
        let lease = self.held.get(&address);
        lease.is_some_and(|lease| lease.has_own_resolvers)
    }

    pub fn forwarder(&self, address: Ipv4Addr) -> Option<Arc<Forwarder>> {
        self.forwarders.get(&address).cloned()
    }

    fn write(&mut self, address: Ipv4Addr, lease: Lease) -> Result<(), NetworkError> {
        // A reader must never see a lease without a UID.
        let path = self.dir.join(address.to_string());
        coracle_host::replace(&path, lease.text().as_bytes())
            .map_err(|cause| NetworkError::Leases { path, cause })?;
        self.held.insert(address, lease);
        self.former.remove(&address);
        Ok(())
    }

    /// The lease of pod `uid`.
    pub fn get(&self, uid: &str) -> Option<(Ipv4Addr, &Lease)> {
        let mut held = self.held.iter();
        held.find_map(|(address, lease)| (lease.uid == uid).then_some((*address, lease)))
    }

    /// Frees the pod's address, if it has one. Returns its former host ports.
    pub fn release(&mut self, uid: &str) -> Result<Vec<HostPort>, NetworkError> {
        let Some((address, _)) = self.get(uid) else {
            return Ok(Vec::new());
        };
        let path = self.dir.join(address.to_string());
        match fs::remove_file(&path) {
            Err(cause) if cause.kind() != std::io::ErrorKind::NotFound => {
                return Err(NetworkError::Leases { path, cause });
            }
            _ => {}
        }
        self.forwarders.remove(&address);
        let lease = self.held.remove(&address);
        if let Some(service) = lease.as_ref().and_then(|lease| lease.asker.clone()) {
            self.former.insert(address, service);
        }
        Ok(lease.map_or_default(|lease| lease.ports))
    }

    /// Leased addresses with their host ports.
    pub fn ports(&self) -> impl Iterator<Item = (Ipv4Addr, &[HostPort])> {
        let held = self.held.iter();
        held.map(|(address, lease)| (*address, lease.ports.as_slice()))
    }

    /// UIDs of all pods with a lease.
    pub fn pod_uids(&self) -> Vec<String> {
        self.held.values().map(|lease| lease.uid.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn cidr() -> PodCidr {
        "10.9.0.0/28".parse().unwrap()
    }

    #[test]
    fn leases_survive_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = Leases::open(dir.path(), cidr()).unwrap();
        let a = leases.lease("a", &[]).unwrap().0;
        let b = leases.lease("b", &[]).unwrap().0;
        assert_eq!(
            (a, b),
            (Ipv4Addr::new(10, 9, 0, 2), Ipv4Addr::new(10, 9, 0, 3))
        );
        let mut again = Leases::open(dir.path(), cidr()).unwrap();
        assert_eq!(again.lease("b", &[]).unwrap().0, b);
        again.release("a").unwrap();
        again.release("never there").unwrap();
        assert_eq!(again.lease("c", &[]).unwrap().0, a);
    }

    #[test]
    fn a_requested_address_is_granted_only_if_it_is_free() {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = Leases::open(dir.path(), cidr()).unwrap();
        for (uid, requested, granted) in [
            ("first", 9, 9),
            ("first", 8, 9),
            ("taken", 9, 2),
            ("gateway", 1, 3),
            ("outside", 77, 4),
        ] {
            leases
                .request(uid, Ipv4Addr::new(10, 9, 0, requested))
                .unwrap();
            let (address, _) = leases.lease(uid, &[]).unwrap();
            assert_eq!(address, Ipv4Addr::new(10, 9, 0, granted), "{uid}");
        }
    }

    #[test]
    fn a_services_next_pod_gets_its_address() {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = Leases::open(dir.path(), cidr()).unwrap();
        let api = Asker {
            namespace: "shop".into(),
            service: "api".into(),
        };
        leases.lease("setup", &[]).unwrap();
        let address = leases.lease("api-1", &[]).unwrap().0;
        leases.set_asker("api-1", api.clone()).unwrap();
        for uid in ["setup", "api-1"] {
            leases.release(uid).unwrap();
        }

        for other in ["a", "b"] {
            assert_ne!(leases.lease(other, &[]).unwrap().0, address);
        }
        leases.release("a").unwrap();
        leases.request_former("api-2", &api).unwrap();
        assert_eq!(leases.lease("api-2", &[]).unwrap().0, address);
    }

    #[test]
    fn saves_ports_with_the_address() {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = Leases::open(dir.path(), cidr()).unwrap();
        let ports =
            ["tcp 0.0.0.0 80 8080", "udp 127.0.0.1 53 53"].map(|line| line.parse().unwrap());
        let (address, changed) = leases.lease("a", &ports).unwrap();
        assert_eq!(changed, ports);
        assert_eq!(leases.lease("a", &ports).unwrap(), (address, Vec::new()));
        let mut again = Leases::open(dir.path(), cidr()).unwrap();
        assert_eq!(again.ports().collect::<Vec<_>>(), [(address, &ports[..])]);
        assert_eq!(again.lease("a", &[]).unwrap(), (address, ports.into()));
        assert_eq!(again.release("a").unwrap(), []);
    }

    #[test]
    fn reports_an_exhausted_range() {
        let dir = tempfile::tempdir().unwrap();
        let mut leases = Leases::open(dir.path(), "10.9.0.0/30".parse().unwrap()).unwrap();
        leases.lease("a", &[]).unwrap();
        let error = leases.lease("b", &[]).unwrap_err().to_string();
        assert!(error.contains("10.9.0.0/30"), "{error}");
    }

    proptest! {
        #[test]
        fn never_two_pods_on_one_address(steps in proptest::collection::vec((0..20u8, any::<bool>()), 0..60)) {
            let dir = tempfile::tempdir().unwrap();
            let mut leases = Leases::open(dir.path(), cidr()).unwrap();
            for (pod, take) in steps {
                let uid = pod.to_string();
                if take {
                    if let Ok((address, _)) = leases.lease(&uid, &[]) {
                        prop_assert!(cidr().contains(address));
                        prop_assert!(![cidr().network, cidr().gateway(), cidr().broadcast()].contains(&address));
                    }
                } else {
                    leases.release(&uid).unwrap();
                }
                let mut holders = leases.pod_uids();
                let all = holders.len();
                holders.sort();
                holders.dedup();
                prop_assert_eq!(holders.len(), all);
                prop_assert_eq!(Leases::open(dir.path(), cidr()).unwrap().held, leases.held.clone());
            }
        }
    }
}
