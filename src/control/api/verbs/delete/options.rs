//! Reads the options of a deletion, and checks its preconditions.

use crate::Call;
use crate::kinds::{FieldError, Kind};
use crate::request::body;
use crate::request::options::check_policy;
use crate::status::{ApiError, ApiResult};
use coracle_object::json_fields::text;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions;
use serde_json::{Value, json};

/// Longer grace periods than ten years are cut, which keeps deletion times within the range of timestamps.
const GRACE_SECONDS_MAX: i64 = 10 * 365 * 24 * 3600;

pub(super) fn parse_options(call: &Call<'_>, body: &[u8]) -> ApiResult<(DeleteOptions, bool)> {
    let value = if body.is_empty() {
        Value::Null
    } else {
        body::decode(call.headers, body)?
    };
    read_options(call, value)
}

/// Reads the options from the body, or from the query as older clients send them. Also returns whether this is a dry
/// run.
pub(crate) fn read_options(call: &Call<'_>, body: Value) -> ApiResult<(DeleteOptions, bool)> {
    let mut options = DeleteOptions::default();
    if !body.is_null() {
        options = serde_json::from_value(body).map_err(|error| {
            ApiError::bad_request(format!("DeleteOptions cannot be read: {error}"))
        })?;
    }
    if let Some(seconds) = call.query.number::<i64>("gracePeriodSeconds")? {
        options.grace_period_seconds = Some(seconds);
    }
    if let Some(policy) = call.query.text("propagationPolicy") {
        options.propagation_policy = Some(policy.to_owned());
    }
    let dry_run = match options.dry_run.as_deref() {
        None | Some([]) => call.query.dry_run()?,
        Some(given) if given.iter().all(|policy| policy == "All") => true,
        Some(given) => {
            let given = given.join(",");
            let error = FieldError::not_supported("dryRun", &given, &["All"]);
            return Err(ApiError::invalid_options("DeleteOptions", &[error]));
        }
    };
    if options.ignore_store_read_error_with_cluster_breaking_potential == Some(true) {
        return Err(ApiError::bad_request(
            "ignoreStoreReadErrorWithClusterBreakingPotential is not supported: leave it out",
        ));
    }
    // As upstream: a negative grace period counts as one second.
    options.grace_period_seconds = options.grace_period_seconds.map(|seconds| {
        if seconds < 0 {
            1
        } else {
            seconds.min(GRACE_SECONDS_MAX)
        }
    });
    let policy = options.propagation_policy.as_deref();
    let mut errors = Vec::from_iter(check_policy(policy));
    if policy.is_some() && options.orphan_dependents.is_some() {
        let detail = "orphanDependents and deletionPropagation cannot be both set";
        let value = json!(policy);
        errors.push(FieldError::invalid("propagationPolicy", &value, detail));
    }
    if errors.is_empty() {
        Ok((options, dry_run))
    } else {
        Err(ApiError::invalid_options("DeleteOptions", &errors))
    }
}

pub(super) fn check_preconditions(
    kind: &Kind,
    name: &str,
    options: &DeleteOptions,
    object: &Value,
) -> ApiResult<()> {
    let Some(preconditions) = &options.preconditions else {
        return Ok(());
    };
    let refuse = |field: &str, requested: &str, found: &str, perhaps: &str| {
        let why = format!(
            "the {field} in the precondition ({requested}) does not match the {field} in record ({found}). The object might have been {perhaps}"
        );
        Err(ApiError::failed_precondition(kind, name, &why))
    };
    let (uid, revision) = (
        text(object, "/metadata/uid"),
        text(object, "/metadata/resourceVersion"),
    );
    match (&preconditions.uid, &preconditions.resource_version) {
        (Some(asked), _) if asked != uid => refuse("UID", asked, uid, "deleted and then recreated"),
        (_, Some(asked)) if asked != revision => {
            refuse("ResourceVersion", asked, revision, "modified")
        }
        _ => Ok(()),
    }
}
