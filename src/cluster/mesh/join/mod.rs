//! Joining: a machine presents a token and gets a certificate.
//!
//! Both sides authenticate each other before anything secret is sent. The token contains the fingerprint of the
//! cluster's authority, which proves the server's certificate. The new node proves that it knows the token's secret,
//! for this connection only and without sending it, so a recorded exchange cannot be replayed. A [`JoinAuthority`]
//! checks tokens and signs certificates; this module does not know where tokens are stored or what a role means.

mod client;
pub(super) mod discovery;
mod messages;
mod server;

pub use client::{JoinConfig, JoinError, join};
pub use messages::{JoinRequest, JoinResponse, MemberAddresses};
pub(super) use server::{ANSWER_TIMEOUT, read_request};
pub use server::{JoinAuthority, JoinClaim, decode_request};
