//! Reads the settings of a schedule from its CronJob, and writes them there.

use super::jobs::{Repository, remove_variable, set_variable, variable};
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_records::backup_settings::{READ_BACK_DEFAULT, Settings, put_option};
use coracle_records::claim_backup::{
    BACKUP_OF, PAUSE_SECONDS, PAUSE_SECONDS_DEFAULT, schedule_name,
};
use serde_json::{Value, json};

pub const READ_BACK: &str = "READ_BACK";
const SAME_DISK: &str = "SAME_DISK";
const KEEP: &str = "--keep-";

pub fn settings_of(cron_job: &Value) -> Settings {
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

pub fn cron_job(settings: &Settings, claim: &str, repository: &Repository) -> Value {
    let spec = repository.backup_job(claim, &[], settings.pause_seconds);
    let mut cron_job = json!({
        "metadata": {"name": schedule_name(claim), "annotations": {BACKUP_OF: claim}},
        "spec": {"concurrencyPolicy": "Forbid", "successfulJobsHistoryLimit": 1, "jobTemplate": {"spec": spec}},
    });
    apply_settings(settings, &mut cron_job);
    cron_job
}

/// Writes the settings into a CronJob, and keeps what a person has added to it.
pub fn apply_settings(settings: &Settings, cron_job: &mut Value) {
    cron_job.set(["spec", "schedule"], settings.schedule.as_str());
    cron_job.set(["spec", "timeZone"], json!(settings.time_zone));

    let job = cron_job.field_mut(["spec", "jobTemplate", "spec"]);
    job.set(
        ["template", "metadata", "annotations", PAUSE_SECONDS],
        settings.pause_seconds.to_string(),
    );
    set_variable(job, READ_BACK, &settings.read_back);
    if settings.allows_same_disk {
        set_variable(job, SAME_DISK, "yes");
    } else {
        remove_variable(job, SAME_DISK);
    }

    if let Some(container) = job.pointer_mut("/template/spec/containers/0") {
        let stored = list(container, "/args").iter().filter_map(Value::as_str);
        let mut options: Vec<String> = stored.map(str::to_owned).collect();
        for rule in &settings.keep {
            put_option(&mut options, format!("{KEEP}{rule}"));
        }
        container.set("args", options);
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

        let tag = settings_of(&cron_job(&settings, "c", &repository)).tag();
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
            let mut cron_job = cron_job(settings, "c", repository);
            cron_job["spec"]["suspend"] = json!(true);
            let pod = &mut cron_job["spec"]["jobTemplate"]["spec"]["template"]["spec"];
            pod["initContainers"][0]["args"] = json!(["--exclude=cache"]);
            let options = pod["containers"][0]["args"].as_array_mut().unwrap();
            options.extend([json!("--keep-within"), json!("2y")]);
            cron_job
        };
        let mut cron_job = edited(&Settings::default(), &at(Some("/stick")));
        let mut settings = settings_of(&cron_job);
        settings.set_kept("daily", "30");
        apply_settings(&settings, &mut cron_job);
        at(None).apply(&mut cron_job["spec"]["jobTemplate"]["spec"]);

        let mut expected = Settings::default();
        expected.set_kept("daily", "30");
        assert_eq!(cron_job, edited(&expected, &at(None)));
    }
}
