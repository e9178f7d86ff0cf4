//! Replaces a hub's key without a visit to its sites.
//!
//! - A site names the key that it trusts in its handshake. The hub keeps its former keys, so it can answer any site.
//! - Over that link the site gets a [`Succession`], pins the new key, and never accepts the replaced ones again.
//! - A site with release keys demands a signature by one of them. A thief of the hub has none, and cannot rotate first.
//! - That signature needs no link. So a hub that has lost the key which a site trusts can still name a new one.

mod pin;

pub(crate) use pin::{Offer, Pin, follow_offers};
