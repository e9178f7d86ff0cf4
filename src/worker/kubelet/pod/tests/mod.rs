//! Tests of a pod's lifecycle.

mod compose;
mod sidecars;
pub mod simulation;
mod starts;
mod status;
mod stops;
