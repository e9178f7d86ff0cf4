//! The ages of an object's timestamps.

use coracle_object::clock::age_seconds;
use coracle_object::json_fields::{list, text};
use coracle_object::time::unix_seconds;
use serde_json::Value;

/// Seconds since the time at `pointer`. A missing time counts as long ago, so that it hides no problem.
pub fn age(value: &Value, pointer: &str, now: i64) -> i64 {
    unix_seconds(text(value, pointer)).map_or(i64::MAX, |then| age_seconds(then, now))
}

/// Seconds between two times of a value.
pub fn span(value: &Value, from: &str, to: &str) -> Option<i64> {
    Some(unix_seconds(text(value, to))? - unix_seconds(text(value, from))?)
}

/// Seconds since the object was created or a condition has changed.
pub fn since_transition(object: &Value, now: i64) -> i64 {
    let conditions = list(object, "/status/conditions").iter();
    conditions
        .map(|condition| age(condition, "/lastTransitionTime", now))
        .fold(age(object, "/metadata/creationTimestamp", now), i64::min)
}

/// Seconds since the last known change of any kind.
pub fn since_change(object: &Value, now: i64) -> i64 {
    let writes = list(object, "/metadata/managedFields").iter();
    writes
        .map(|write| age(write, "/time", now))
        .fold(since_transition(object, now), i64::min)
}

/// Seconds since somebody has changed what the object asks for.
pub fn since_edit(object: &Value, now: i64) -> i64 {
    let writes = list(object, "/metadata/managedFields").iter();
    writes
        .filter(|write| text(write, "/subresource") != "status")
        .map(|write| age(write, "/time", now))
        .fold(age(object, "/metadata/creationTimestamp", now), i64::min)
}
