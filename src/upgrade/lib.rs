//! Replaces the binaries of nodes while their containers keep running.

pub mod cluster;
