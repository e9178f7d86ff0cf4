//! Chooses the node's addresses and networks, and starts the parts that serve them.

pub(crate) mod addresses;
pub(crate) mod dns;
pub(crate) mod ingress;
pub mod overlay;
pub(crate) mod path_checks;
pub(crate) mod pod_networks;
pub(crate) mod policies;
pub(crate) mod ranges;
pub(crate) mod saved_lists;
pub(crate) mod server_traffic;
pub(crate) mod services;
pub(crate) mod traffic;
pub(crate) mod zone;
