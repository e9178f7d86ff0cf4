//! Reads the sites' state that earlier releases have stored.

mod secrets;
pub mod site;

pub use secrets::secret_patch;
