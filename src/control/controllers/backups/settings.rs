//! The settings of a schedule. Each backup has them in a tag, so that a restore can bring the schedule back.

use super::jobs::{Repository, remove_variable, set_variable, variable};
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_records::claim_backup::{
    BACKUP_OF, PAUSE_SECONDS, PAUSE_SECONDS_DEFAULT, schedule_name,
};
use serde_json::{Value, json};

const READ_BACK: &str = "READ_BACK";
const READ_BACK_DEFAULT: &str = "32M";
const SAME_DISK: &str = "SAME_DISK";
const SAME_DISK_FIELD: &str = "same-disk";
const KEEP: &str = "--keep-";
const KEEP_DEFAULT: [&str; 4] = ["last=3", "daily=7", "weekly=4", "monthly=6"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub schedule: String,
    pub time_zone: Option<String>,
    /// restic's `--keep-*` options without that prefix, such as `daily=7`.
    pub keep: Vec<String>,
    pub pause_seconds: u64,
    pub read_back: String,
    /// The owner accepts that this repository is on the disk of the claim's data.
    pub allows_same_disk: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            schedule: "0 3 * * *".to_owned(),
            time_zone: None,
            keep: KEEP_DEFAULT.map(str::to_owned).into(),
            pause_seconds: PAUSE_SECONDS_DEFAULT,
            read_back: READ_BACK_DEFAULT.to_owned(),
            allows_same_disk: false,
        }
    }
}

impl Settings {
    pub fn of(cron_job: &Value) -> Settings {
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
                .unwrap_or(READ_BACK_DEFAULT)
                .to_owned(),
            allows_same_disk: variable(job, SAME_DISK).is_some(),
        }
    }

    /// The value of the rule for a period such as `daily`.
    pub fn kept(&self, period: &str) -> Option<&str> {
        let mut rules = self.keep.iter().rev();
        rules.find_map(|rule| rule.strip_prefix(period)?.strip_prefix('='))
    }

    pub fn set_kept(&mut self, period: &str, value: &str) {
        put_option(&mut self.keep, format!("{period}={value}"));
    }

    /// A tag has no commas, and the scripts need it to be one word.
    pub(super) fn tag(&self) -> String {
        let mut fields = vec![
            self.schedule
                .replace(char::is_whitespace, "_")
                .replace(',', "+"),
            self.time_zone.clone().unwrap_or_default(),
            self.keep.join("+"),
            self.pause_seconds.to_string(),
            self.read_back.clone(),
        ];
        fields.extend(self.allows_same_disk.then(|| SAME_DISK_FIELD.to_owned()));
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
            allows_same_disk: fields.get(5) == Some(&SAME_DISK_FIELD),
        })
    }

    pub fn cron_job(&self, claim: &str, repository: &Repository) -> Value {
        let spec = repository.backup_job(claim, &[], self.pause_seconds);
        let mut cron_job = json!({
            "metadata": {"name": schedule_name(claim), "annotations": {BACKUP_OF: claim}},
            "spec": {"concurrencyPolicy": "Forbid", "successfulJobsHistoryLimit": 1, "jobTemplate": {"spec": spec}},
        });
        self.apply(&mut cron_job);
        cron_job
    }

    /// Writes them into a CronJob, and keeps what a person has added to it.
    pub fn apply(&self, cron_job: &mut Value) {
        cron_job.set(["spec", "schedule"], self.schedule.as_str());
        cron_job.set(["spec", "timeZone"], json!(self.time_zone));

        let job = cron_job.field_mut(["spec", "jobTemplate", "spec"]);
        job.set(
            ["template", "metadata", "annotations", PAUSE_SECONDS],
            self.pause_seconds.to_string(),
        );
        set_variable(job, READ_BACK, &self.read_back);
        if self.allows_same_disk {
            set_variable(job, SAME_DISK, "yes");
        } else {
            remove_variable(job, SAME_DISK);
        }

        if let Some(container) = job.pointer_mut("/template/spec/containers/0") {
            let stored = list(container, "/args").iter().filter_map(Value::as_str);
            let mut options: Vec<String> = stored.map(str::to_owned).collect();
            for rule in &self.keep {
                put_option(&mut options, format!("{KEEP}{rule}"));
            }
            container.set("args", options);
        }
    }
}

/// Replaces the last option with the name of `NAME=VALUE`, which is the one that counts, or adds it.
fn put_option(options: &mut Vec<String>, option: String) {
    if options.contains(&option) {
        return;
    }
    let name = option.split_inclusive('=').next().unwrap_or_default();
    match options.iter_mut().rfind(|old| old.starts_with(name)) {
        Some(old) => *old = option,
        None => options.push(option),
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
            allows_same_disk: true,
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

    #[test]
    fn a_change_keeps_what_a_person_has_edited() {
        let at = |directory: Option<&str>| Repository {
            image: format!("restic{}", directory.unwrap_or_default()),
            directory: directory.map(str::to_owned),
        };
        let edited = |settings: &Settings, repository: &Repository| {
            let mut cron_job = settings.cron_job("c", repository);
            cron_job["spec"]["suspend"] = json!(true);
            let pod = &mut cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"];
            pod["initContainers"][0]["args"] = json!(["--exclude=cache"]);
            let options = pod["containers"][0]["args"].as_array_mut().unwrap();
            options.extend([json!("--keep-within"), json!("2y")]);
            cron_job
        };
        let mut cron_job = edited(&Settings::default(), &at(Some("/stick")));
        let mut settings = Settings::of(&cron_job);
        settings.set_kept("daily", "30");
        settings.apply(&mut cron_job);
        at(None).apply(&mut cron_job["spec"]["jobTemplate"]["spec"]);

        let mut expected = Settings::default();
        expected.set_kept("daily", "30");
        assert_eq!(cron_job, edited(&expected, &at(None)));
    }
}
