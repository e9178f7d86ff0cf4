//! Checks and adjustments of single merged values, which the schema names.
#![expect(clippy::unnecessary_wraps, reason = "the schema needs one signature")]

use super::fields::Fields;
use super::scalar;
use crate::Error;
use serde_json::Value;

pub fn pull_policy(value: &mut Value) -> Result<(), Error> {
    match value.as_str().unwrap_or_default() {
        "if_not_present" => *value = "missing".into(),
        "always" | "never" | "missing" | "build" | "refresh" | "daily" | "weekly" => {}
        policy => {
            let period = policy
                .strip_prefix("every_")
                .and_then(scalar::parse_duration);
            period.ok_or_else(|| {
                Error::invalid(policy, "a policy such as always, never or missing")
            })?;
        }
    }
    Ok(())
}

pub fn container_name(value: &mut Value) -> Result<(), Error> {
    let name = value.as_str().unwrap_or_default();
    if name
        .trim_start_matches(|c: char| !c.is_ascii_alphanumeric())
        .len()
        < 2
    {
        return Err(Error::invalid(name, "a name of at least two characters"));
    }
    Ok(())
}

pub fn not_negative(size: &mut Value) -> Result<(), Error> {
    if size.as_str().is_some_and(|size| size.starts_with('-')) {
        return Err(Error::new("must not be negative"));
    }
    Ok(())
}

pub fn address(value: &mut Value) -> Result<(), Error> {
    let text = value.as_str().unwrap_or_default();
    let address = text.parse::<std::net::IpAddr>();
    address
        .map(drop)
        .map_err(|_| Error::invalid(text, "an IP address"))
}

pub fn without_empty(value: &mut Value) -> Result<(), Error> {
    *value = value.texts().filter(|text| !text.is_empty()).collect();
    Ok(())
}

pub fn without_null(value: &mut Value) -> Result<(), Error> {
    value.retain(|_, value| !value.is_null());
    Ok(())
}

pub fn sorted(value: &mut Value) -> Result<(), Error> {
    let mut texts: Vec<&str> = value.texts().collect();
    texts.sort_unstable();
    *value = texts.into();
    Ok(())
}

/// `create_host_path` is true by default, so the model has it only if it is false.
pub fn bind(value: &mut Value) -> Result<(), Error> {
    value.retain(|key, value| key != "create_host_path" || value == false);
    Ok(())
}

/// A limit of 0 is left out, so the model has `{}` for it.
pub fn ulimit(value: &mut Value) -> Result<(), Error> {
    if value.has("soft") != value.has("hard") {
        return Err(Error::new("needs both `soft` and `hard`"));
    }

    value.retain(|_, limit| limit != 0);
    if let Some(limit) = value.get("single") {
        *value = limit.clone();
    }
    Ok(())
}

pub fn ssh(value: &mut Value) -> Result<(), Error> {
    let keys = value.entries().map(|(id, _)| match value.text(id) {
        "" => id.to_owned(),
        path => format!("{id}={path}"),
    });
    *value = keys.collect();
    Ok(())
}

/// Compose prints the keys of block devices with capitals.
pub fn capitalized(value: &mut Value) -> Result<(), Error> {
    let entries = value.entries().map(|(key, value)| {
        let (first, rest) = key.split_at_checked(1).unwrap_or_default();
        (first.to_uppercase() + rest, value.clone())
    });
    *value = entries.collect();
    Ok(())
}
