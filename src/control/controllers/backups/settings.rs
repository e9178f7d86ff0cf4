//! The settings of a schedule. Each backup has them in a tag, so that a restore can bring the schedule back.

use super::jobs::{Repository, set_variable, variable};
use coracle_object::json_fields::{Fields, list, text};
use coracle_records::claim_backup::{
    BACKUP_OF, PAUSE_SECONDS, PAUSE_SECONDS_DEFAULT, schedule_name,
};
use serde_json::{Value, json};

const READ_BACK: &str = "READ_BACK";
const KEEP: &str = "--keep-";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub schedule: String,
    pub time_zone: Option<String>,
    /// restic's `--keep-*` options without that prefix, such as `daily=7`.
    pub keep: Vec<String>,
    pub pause_seconds: u64,
    pub read_back: String,
}

impl Settings {
    pub const SCHEDULE_DEFAULT: &str = "0 3 * * *";
    pub const READ_BACK_DEFAULT: &str = "32M";

    pub(super) fn of(cron_job: &Value) -> Settings {
        let job = cron_job.field(["spec", "jobTemplate", "spec"]);
        let options = list(job, "/template/spec/containers/0/args").iter();
        let keep = options.filter_map(|option| option.as_str()?.strip_prefix(KEEP));
        let pause = job.field(["template", "metadata", "annotations", PAUSE_SECONDS]);

        Settings {
            schedule: text(cron_job, "/spec/schedule").to_owned(),
            time_zone: cron_job
                .field(["spec", "timeZone"])
                .as_str()
                .map(str::to_owned),
            keep: keep.map(str::to_owned).collect(),
            pause_seconds: text(pause, "").parse().unwrap_or(PAUSE_SECONDS_DEFAULT),
            read_back: variable(job, READ_BACK)
                .unwrap_or(Self::READ_BACK_DEFAULT)
                .to_owned(),
        }
    }

    /// A tag has no commas, and the scripts need it to be one word.
    pub(super) fn tag(&self) -> String {
        let fields = [
            self.schedule
                .replace(char::is_whitespace, "_")
                .replace(',', "+"),
            self.time_zone.clone().unwrap_or_default(),
            self.keep.join("+"),
            self.pause_seconds.to_string(),
            self.read_back.clone(),
        ];
        fields.join(";")
    }

    /// A later release may add fields.
    pub fn from_tag(tag: &str) -> Option<Settings> {
        let fields: Vec<&str> = tag.split(';').collect();
        let [schedule, time_zone, keep, pause_seconds, read_back] = *fields.first_chunk()?;

        Some(Settings {
            schedule: schedule.replace('_', " ").replace('+', ","),
            time_zone: (!time_zone.is_empty()).then(|| time_zone.to_owned()),
            keep: keep.split_terminator('+').map(str::to_owned).collect(),
            pause_seconds: pause_seconds.parse().ok()?,
            read_back: read_back.to_owned(),
        })
    }

    pub fn cron_job(&self, claim: &str, repository: &Repository) -> Value {
        let keep: Vec<String> = self
            .keep
            .iter()
            .map(|rule| format!("{KEEP}{rule}"))
            .collect();
        let mut spec = repository.backup_job(claim, &keep, self.pause_seconds);
        set_variable(&mut spec, READ_BACK, &self.read_back);

        json!({
            "metadata": {"name": schedule_name(claim), "annotations": {BACKUP_OF: claim}},
            "spec": {
                "schedule": self.schedule, "timeZone": self.time_zone,
                "concurrencyPolicy": "Forbid", "successfulJobsHistoryLimit": 1, "jobTemplate": {"spec": spec},
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_returns_from_its_tag() {
        let settings = Settings {
            schedule: "5,35 */2 * * 1-5".to_owned(),
            time_zone: Some("America/New_York".to_owned()),
            keep: vec!["last=2".to_owned(), "monthly=24".to_owned()],
            pause_seconds: 300,
            read_back: "5%".to_owned(),
        };
        let repository = Repository {
            image: "restic".to_owned(),
            directory: None,
        };

        let tag = Settings::of(&settings.cron_job("c", &repository)).tag();
        assert!(!tag.contains([' ', ',']), "{tag}");
        assert_eq!(Settings::from_tag(&tag), Some(settings));
        assert_eq!(Settings::from_tag(""), None);
    }
}
