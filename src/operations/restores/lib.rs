//! Restores claims from their backups, for `coracle volume restore` and for the leader's restore of a whole cluster ([`cluster`]).
//!
//! [`verdict`] judges a claim, [`origin`] chooses its backup, and [`order`] has the replacement controller fill a new volume. All
//! of it goes through the API, and only Jobs open a claim's repository.
//!
//! Invariants: nothing here writes to a repository unless its caller passes such a Job. The credentials of a cluster's repository
//! stay in `kube-system`. Files that may be newer than a backup are replaced only on a person's word.

pub mod binds;
pub mod cluster;
pub mod migration;
pub mod objects;
pub mod operations;
pub mod order;
pub mod origin;
pub mod place;
pub mod placement;
pub mod projects;
pub mod repository;
pub mod schedule;
pub mod schedule_changes;
pub mod search;
pub mod verdict;
