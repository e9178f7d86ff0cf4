//! The Jobs and CronJobs that run restic on a claim. Pure: the controllers keep them up to date, and the verbs and restores make
//! their own from the same templates.

pub mod binds;
pub mod coverage;
pub mod identity;
pub mod jobs;
pub mod migration;
pub mod schedule;
pub mod settings;
