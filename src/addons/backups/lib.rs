//! Decides about the backups of a claim. restic stores them.
//!
//! [`chain`], [`forks`] and [`retention`] are pure functions of restic's list of snapshots. The command line uses them to list
//! and restore. The kubelet mounts this binary into a backup's pod, where [`main`] runs each step.
//!
//! Invariants: backups are ordered by their numbers, never by a clock. The newest good backup is never removed. A fork is not
//! continued unless a person says so.

#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, reason = "only a backup's pod runs restic")
)]

pub mod chain;
#[cfg(target_os = "linux")]
pub mod disks;
pub mod forks;
mod migration;
#[cfg(target_os = "linux")]
mod restic;
pub mod retention;
#[cfg(target_os = "linux")]
mod steps;
mod symptoms;
pub mod table;
#[cfg(test)]
mod tests;
#[cfg(target_os = "linux")]
mod volume_files;

#[cfg(target_os = "linux")]
pub use steps::main;
pub use symptoms::lacks_space;
