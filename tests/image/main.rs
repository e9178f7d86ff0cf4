//! Images with a real registry (Debian's `docker-registry`), `skopeo` and real overlay mounts. Needs no network.
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

mod archives;
mod crashes;
mod credentials;
mod distant_registries;
mod fake_registry;
mod formats;
mod garbage_collection;
mod imports;
mod memory;
mod mirrors;
mod neighbours;
#[path = "../common/ports.rs"]
mod ports;
#[path = "../common/programs.rs"]
mod programs;
mod pulls;
mod registry;
mod stacking;
mod store;
mod transfers;
mod unsynced;
mod writers;
