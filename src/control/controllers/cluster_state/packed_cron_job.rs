//! A CronJob with its pod template as JSON text. The cluster's backups have one for each claim, and each would take 70 KiB decoded.

use super::packed_deployment::text;
use super::packed_replica_set::unpack;
use super::stand_in::stands_in_for;
use k8s_openapi::api::batch::v1::CronJob;
use serde::Deserialize;
use std::ops::Deref;

/// Dereferences to the object without its `PodSpec`. [`PackedCronJob::unpack`] returns the complete object.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(from = "CronJob")]
pub struct PackedCronJob {
    rest: CronJob,
    pods: Option<Box<str>>,
}

impl From<CronJob> for PackedCronJob {
    fn from(mut rest: CronJob) -> PackedCronJob {
        let job = rest.spec.job_template.spec.as_mut();
        let pods = job.and_then(|job| job.template.spec.take());
        let pods = pods.as_ref().map(text);
        PackedCronJob { rest, pods }
    }
}

impl PackedCronJob {
    /// The complete object.
    pub fn unpack(&self) -> serde_json::Result<CronJob> {
        let mut cron_job = self.rest.clone();
        if let Some(job) = &mut cron_job.spec.job_template.spec {
            job.template.spec = unpack(self.pods.as_deref())?;
        }
        Ok(cron_job)
    }
}

impl Deref for PackedCronJob {
    type Target = CronJob;

    fn deref(&self) -> &CronJob {
        &self.rest
    }
}

stands_in_for!(PackedCronJob, CronJob, rest.metadata);

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_backup_jobs::jobs::Repository;
    use coracle_backup_jobs::settings::cron_job;
    use coracle_records::backup_settings::Settings;

    #[test]
    fn unpacking_restores_the_object() {
        let repository = Repository {
            image: "restic".to_owned(),
            directory: Some("/stick".to_owned()),
        };
        let schedule = cron_job(&Settings::default(), "data", &repository);
        let schedule: CronJob = serde_json::from_value(schedule).unwrap();

        let packed = PackedCronJob::from(schedule.clone());
        assert_ne!(*packed, schedule);
        assert_eq!(packed.unpack().unwrap(), schedule);
    }
}
