//! Jobs that have given up. Pure.

use super::objects::{is_helm_test, is_ignored, name_of};
use super::unhealthy_pods::PodSurvey;
use crate::cause::Cause;
use crate::objects::jobs;
use crate::objects::object_facts::ObjectFacts;
use crate::problem::{Code, ObjectName, Problem, Severity, controller};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{Fields, text};
use coracle_object_status::assess;
use serde_json::Value;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Stands for a pod template, which is large. A Job adds only labels to that of its CronJob.
pub fn template_hash(template: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    for part in [
        template.field("spec"),
        template.field(["metadata", "annotations"]),
    ] {
        part.hash(&mut hasher);
    }
    hasher.finish()
}

/// Of a CronJob only the newest one counts: the next run may have succeeded.
///
/// Each Job has its [`template_hash`] in place of its template, and `templates` has those of the CronJobs.
pub fn failed_jobs(
    jobs: Vec<Value>,
    templates: &BTreeMap<ObjectName, u64>,
    pods: Option<&PodSurvey>,
    now: i64,
) -> Vec<Problem> {
    let mut newest: BTreeMap<ObjectName, Value> = BTreeMap::new();
    for job in jobs {
        let namespace = text(&job, "/metadata/namespace");
        let key = match controller(&job) {
            Some(owner) => ObjectName::new(text(owner, "/kind"), namespace, text(owner, "/name")),
            None => ObjectName::new("Job", namespace, text(&job, "/metadata/name")),
        };
        let created = |job: &Value| text(job, "/metadata/creationTimestamp").to_owned();
        let is_newer = newest
            .get(&key)
            .is_none_or(|known| created(known) <= created(&job));
        // One that still runs, or waits for its next try, says nothing yet.
        if is_newer && (has_condition(&job, "Complete") || has_condition(&job, "Failed")) {
            newest.insert(key, job);
        }
    }
    let failed = newest.into_iter().filter_map(|(name, job)| {
        if is_ignored(&job) || !assess("Job", &job, now).is_final {
            return None;
        }

        let severity = if is_helm_test(&job) {
            Severity::Watch
        } else {
            Severity::Act
        };
        let template = job.field(["spec", "template"]).as_u64();
        let is_of_replaced_template = templates
            .get(&name)
            .is_some_and(|present| Some(*present) != template);
        let pod = pods.and_then(|pods| pods.failed_pod(&name_of("Job", &job)));
        let facts = ObjectFacts {
            kind_name: "job".to_owned(),
            object: job,
            now,
            ..ObjectFacts::default()
        };
        let cause: Cause = jobs::job(&facts).into_iter().next()?;
        Some(Problem {
            pod,
            is_of_replaced_template,
            ..Problem::new(Code::JobFailed, severity, name, cause)
        })
    });
    failed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const NOW: i64 = 10_000;

    #[test]
    fn a_cron_jobs_newest_run_counts() {
        let job = |name: &str, created: &str, end: &str| {
            json!({
                "metadata": {"name": name, "namespace": "a", "creationTimestamp": created,
                    "ownerReferences": [{"kind": "CronJob", "name": "tidy", "controller": true}]},
                "status": {"conditions": [{"type": end, "status": "True", "reason": "BackoffLimitExceeded"}]},
            })
        };
        let (first, second) = ("1970-01-01T00:00:01Z", "1970-01-01T00:00:02Z");
        for (old, new, expected) in [
            ("Failed", "Complete", 0),
            ("Complete", "Failed", 1),
            ("Failed", "", 1),
        ] {
            let jobs = vec![job("tidy-2", second, new), job("tidy-1", first, old)];
            assert_eq!(
                failed_jobs(jobs, &BTreeMap::new(), None, NOW).len(),
                expected
            );
        }

        let mut failed = job("tidy-1", first, "Failed");
        failed["spec"]["template"] = json!(1);
        for (present, expected) in [(1, false), (2, true)] {
            let templates = BTreeMap::from([(ObjectName::new("CronJob", "a", "tidy"), present)]);
            let problems = failed_jobs(vec![failed.clone()], &templates, None, NOW);
            assert_eq!(problems[0].is_of_replaced_template, expected);
        }

        let mut ignored = job("tidy-2", second, "Failed");
        ignored["metadata"]["annotations"] = json!({"coracle.dev/ignore-health": "true"});
        assert!(failed_jobs(vec![ignored], &BTreeMap::new(), None, NOW).is_empty());
    }
}
