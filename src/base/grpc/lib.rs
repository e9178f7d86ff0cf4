//! gRPC as kubelets speak it with device plugins, storage drivers and probed containers: unary and server-streaming
//! calls. <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>
//!
//! - [`client`]: calls a server.
//! - [`server`]: answers calls.
//! - [`status`]: why a call failed.
//! - [`frames`]: messages in HTTP/2 bodies.
//! - [`authority`]: accepts clients that send a socket's path as the host.
//!
//! Messages are types that derive [`prost::Message`]. They are never compressed, and none is longer than
//! [`MESSAGE_BYTES_MAX`]. A unary call always ends by its deadline.

mod authority;
mod client;
mod frames;
mod server;
mod status;
#[cfg(test)]
mod tests;

pub use client::{Client, Messages};
pub use frames::MESSAGE_BYTES_MAX;
pub use prost;
pub use server::{Reply, Request, serve};
pub use status::{Code, Status};
