//! The pod network on the real kernel. Each test runs in a network namespace of its own, so the host is neither seen
//! nor changed. Needs root, `ip`, `nft`, `nsenter`, `unshare` and `busybox`.
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

#[path = "../common/mod.rs"]
mod common;

mod dual_stack;
mod host_ports;
mod lab;
mod pods;
mod restore;
mod services;
