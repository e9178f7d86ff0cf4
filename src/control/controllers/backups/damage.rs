//! Marks a schedule whose repository is damaged, until a later backup has read all of it without an error.
//!
//! The mark outlasts the Job that has found the damage, because the next one reads another part, and may find nothing.

use super::schedule::{Schedule, exit_code, has_saved, revision, variable_of};
use coracle_backup_jobs::schedule::{DAMAGE_FOUND_BY, annotation};
use coracle_backup_jobs::settings::READ_BACK;
use coracle_records::claim_backup::{BACKUP_DAMAGED, EXIT_DAMAGED};
use k8s_openapi::api::batch::v1::{CronJob, Job};

pub struct Damage<'a> {
    /// The value that [`BACKUP_DAMAGED`] should have.
    pub mark: Option<&'a str>,
    /// The Jobs whose finding no longer holds. They would set the mark again.
    pub refuted: Vec<&'a Job>,
}

impl<'a> Damage<'a> {
    pub fn of(cron_job: &'a CronJob, schedule: &Schedule<'a>) -> Damage<'a> {
        let mark = annotation(&cron_job.metadata, BACKUP_DAMAGED);
        let is_proof = |job: &&Job| {
            has_saved(job)
                && variable_of(job, READ_BACK) == Some("100%")
                && mark.is_some_and(|mark| variable_of(job, DAMAGE_FOUND_BY) == Some(mark))
        };
        let proof = schedule.jobs().filter(is_proof).map(revision).max();

        let finders = schedule
            .jobs()
            .filter(|job| exit_code(job) == Some(EXIT_DAMAGED));
        let (refuted, valid): (Vec<&Job>, Vec<&Job>) =
            finders.partition(|job| proof.is_some_and(|proof| revision(job) < proof));
        let finder = valid.first().and_then(|job| job.metadata.name.as_deref());
        Damage {
            mark: if proof.is_some() {
                finder
            } else {
                mark.or(finder)
            },
            refuted,
        }
    }
}
