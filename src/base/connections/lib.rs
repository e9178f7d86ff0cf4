//! Accepts and serves incoming connections, for every socket of the node.
//!
//! [`accept()`] runs one task per connection, [`http::serve`] handles HTTP requests. The number of connections is
//! limited, and at the limit those that are not protected make room for new ones. Idle connections time out, and all
//! are closed when the node stops.

mod accept;
pub mod body;
mod capacity;
mod header_timer;
pub mod http;
mod limit;
pub mod lingering;
mod listen;
pub mod private_socket;
pub mod reserved;
mod socket;

pub use accept::accept;
pub use limit::ConnectionLimit;
pub use listen::{listen, listen_udp};
pub use socket::{ClientWait, Connection, Exemption, Protection, Socket};
