//! The `--hub` options of servers. They are stored in the cluster, so that they outlive the server that has them.

use crate::protocol::{KEEP_ALIVE_SECONDS, PORT};
use coracle_client::stored::Document;
use coracle_hub_api::Access;
use coracle_hub_api::secrets::{CONTENT, OPTIONS, STATE_TYPE, StateError};
use coracle_records::server_options;
use k8s_openapi::api::core::v1::Secret;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};

/// Enough for a board to reboot.
const SILENT_AFTER_SECONDS: u64 = 120;

/// The options that make a cluster a hub.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HubSettings {
    pub listen: SocketAddr,
    pub channel: Option<String>,
    pub silent_after_seconds: u64,
}

impl Default for HubSettings {
    fn default() -> HubSettings {
        HubSettings {
            listen: (Ipv6Addr::UNSPECIFIED, PORT).into(),
            channel: None,
            silent_after_seconds: SILENT_AFTER_SECONDS,
        }
    }
}

impl HubSettings {
    /// The cluster's settings with the address for one server. Another server's IP address is of no use to it.
    pub(crate) fn for_server(mut self, own: Option<&HubSettings>) -> HubSettings {
        let ip = self.listen.ip();
        match own {
            Some(own) => self.listen = own.listen,
            None if ip.is_loopback() || ip.is_unspecified() => {}
            None => self.listen.set_ip(Ipv6Addr::UNSPECIFIED.into()),
        }
        self
    }
}

/// The options that make a cluster a site of a hub.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SiteSettings {
    pub addresses: Vec<String>,
    /// In a server's own options it may be empty. The cluster then keeps the token that it has.
    pub token: String,
    pub name: String,
    pub access: Access,
    pub keep_alive_seconds: u64,
}

impl SiteSettings {
    pub fn new(addresses: Vec<String>, token: String, name: String) -> SiteSettings {
        SiteSettings {
            addresses,
            token,
            name,
            access: Access::None,
            keep_alive_seconds: KEEP_ALIVE_SECONDS,
        }
    }

    pub(crate) fn or_token_of(mut self, stored: Option<&SiteSettings>) -> SiteSettings {
        if let Some(stored) = stored.filter(|_| self.token.is_empty()) {
            self.token.clone_from(&stored.token);
        }
        self
    }
}

/// Leaves the token out.
impl fmt::Debug for SiteSettings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "site {} of {:?}", self.name, self.addresses)
    }
}

/// One server's own options.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    pub hub: Option<HubSettings>,
    pub site: Option<SiteSettings>,
}

/// The options of all servers. Servers of other versions read it, so fields may only be added.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterOptions {
    pub hub: Shared<HubSettings>,
    pub site: Shared<SiteSettings>,
}

impl ClusterOptions {
    /// A hub gives its own hub at most `view`: an administrator could make credentials for all its sites.
    pub fn effective_site(&self) -> Option<SiteSettings> {
        let mut settings = self.site.effective()?;
        if self.hub.current.is_some() {
            settings.access = settings.access.min(Access::View);
        }
        Some(settings)
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shared<T> {
    /// Those that a server has changed last.
    pub current: Option<T>,
    servers: BTreeMap<String, T>,
}

impl<T> Default for Shared<T> {
    fn default() -> Shared<T> {
        Shared {
            current: None,
            servers: BTreeMap::new(),
        }
    }
}

impl<T: Clone + PartialEq> Shared<T> {
    /// The server's own options, or else the cluster's.
    pub fn of(&self, server: &str) -> Option<&T> {
        self.servers.get(server).or(self.current.as_ref())
    }

    /// Records a server's options, or their removal. `others` are the names of the cluster's other servers.
    pub fn set(&mut self, server: &str, options: Option<&T>, others: &[String]) {
        if self.servers.get(server) == options {
            return;
        }

        self.servers.retain(|name, _| others.contains(name));
        server_options::record(&mut self.current, &mut self.servers, server, options);
    }
}

impl Shared<SiteSettings> {
    /// Like [`Shared::set`], but a removal does not bring back the ceiling of a dead server. Running servers store
    /// theirs again.
    pub fn set_site(&mut self, server: &str, options: Option<&SiteSettings>, others: &[String]) {
        if options.is_none() && self.servers.contains_key(server) {
            self.withdraw_access();
        }
        self.set(server, options, others);
    }

    /// The last change, but with the lowest ceiling of all servers: a spare board with old options must not raise it.
    fn effective(&self) -> Option<SiteSettings> {
        let mut settings = self.current.clone()?;
        let ceilings = self.servers.values().map(|server| server.access);
        settings.access = ceilings.fold(settings.access, Access::min);
        Some(settings)
    }

    /// The site only reports, until a server starts with options that allow more.
    pub fn withdraw_access(&mut self) {
        for settings in self.servers.values_mut().chain(&mut self.current) {
            settings.access = Access::None;
        }
    }
}

impl Document for ClusterOptions {
    type Object = Secret;
    type Error = StateError;

    const NAME: &str = OPTIONS;
    const KEY: &str = CONTENT;
    const SECRET_TYPE: &str = STATE_TYPE;

    fn damaged(_: serde_json::Error) -> StateError {
        StateError::Damaged(OPTIONS.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hub_cannot_be_administered_as_a_site() {
        let settings = SiteSettings {
            access: Access::Admin,
            ..SiteSettings::new(Vec::new(), String::new(), String::new())
        };
        let mut options = ClusterOptions::default();
        options.site.set("a", Some(&settings), &[]);
        assert_eq!(options.effective_site().unwrap().access, Access::Admin);

        options.hub.set("b", Some(&HubSettings::default()), &[]);
        assert_eq!(options.effective_site().unwrap().access, Access::View);
    }

    #[test]
    fn the_lowest_ceiling_of_all_servers_counts() {
        let mut shared = Shared::default();
        for (server, access, other, expected) in [
            ("a", Some(Access::View), "b", Access::View),
            ("b", Some(Access::Admin), "a", Access::View),
            // Server b may be dead.
            ("a", None, "b", Access::None),
            ("b", Some(Access::Admin), "a", Access::Admin),
            ("a", None, "b", Access::Admin),
            ("a", Some(Access::Admin), "b", Access::Admin),
            ("b", Some(Access::None), "a", Access::None),
            // Server b has left the cluster.
            ("c", Some(Access::View), "a", Access::View),
        ] {
            let settings = access.map(|access| SiteSettings {
                access,
                ..SiteSettings::new(Vec::new(), String::new(), String::new())
            });
            shared.set_site(server, settings.as_ref(), &[other.to_owned()]);

            let ceiling = shared.effective().unwrap().access;
            assert_eq!(ceiling, expected, "{server} {access:?}");
        }
    }

    #[test]
    fn withdrawn_access_returns_only_with_a_servers_options() {
        let settings = SiteSettings {
            access: Access::Admin,
            ..SiteSettings::new(Vec::new(), String::new(), String::new())
        };
        let mut shared = Shared::default();
        shared.set("a", Some(&settings), &[]);

        for restored_server in ["a", "b"] {
            shared.withdraw_access();
            assert_eq!(shared.effective().unwrap().access, Access::None);

            shared.set(restored_server, Some(&settings), &[]);
            assert_eq!(shared.effective().as_ref(), Some(&settings));
        }
    }

    #[test]
    fn the_last_change_counts_until_no_server_has_options() {
        let mut shared = Shared::default();
        for (server, options, other, expected) in [
            ("a", Some(1), "b", Some(1)),
            ("b", None, "a", Some(1)),
            ("b", Some(2), "a", Some(2)),
            ("a", Some(1), "b", Some(2)),
            ("b", None, "a", Some(1)),
            // Server a has left the cluster.
            ("b", None, "c", Some(1)),
            ("b", Some(3), "c", Some(3)),
            ("b", None, "c", None),
        ] {
            shared.set(server, options.as_ref(), &[other.to_owned()]);
            assert_eq!(shared.current, expected, "{server} {options:?}");
        }
    }
}
