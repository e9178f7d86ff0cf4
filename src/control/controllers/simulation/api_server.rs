//! The API's own test server.

use coracle_api::{Api, Identity, NodeTransport, bootstrap};

#[path = "../../api/standalone_server.rs"]
pub mod standalone_server;
