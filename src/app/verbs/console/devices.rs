//! Browsers that stay signed in. The token of each is bound to a Secret, and so ends with it.

use super::NAMESPACE;
use crate::silences::parse_duration;
use anyhow::{Context, bail};
use coracle_client::{Client, ClientError, object_path, server_time};
use coracle_diagnosis::cluster::silences::DAY_SECONDS;
use coracle_diagnosis::gather::{fetch, items};
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::{TableArgs, print_json};
use coracle_object::json_fields::text;
use coracle_object::time::unix_seconds;
use coracle_records::console_device::{PREFIX, SECRET_TYPE};
use data_encoding::BASE64;
use http::Method;
use jiff::SignedDuration;
use serde::Serialize;
use serde_json::{Value, json};

const NAME_BYTES_MAX: usize = 63;
/// The API issues no shorter token.
const SECONDS_MIN: i64 = 600;
const DAYS_MAX: i64 = 365;

#[derive(Serialize)]
struct Device {
    name: String,
    account: String,
    expires: String,
    expired: bool,
}

impl Device {
    /// A device whose time cannot be read is not called expired, because its token may still work.
    fn of(secret: &Value, now: i64) -> Device {
        let entry = |pointer| match BASE64.decode(text(secret, pointer).as_bytes()) {
            Ok(bytes) if !bytes.is_empty() => String::from_utf8_lossy(&bytes).into_owned(),
            _ => "<unknown>".to_owned(),
        };
        let (name, expires) = (text(secret, "/metadata/name"), entry("/data/expires"));
        Device {
            name: name.strip_prefix(PREFIX).unwrap_or(name).to_owned(),
            account: entry("/data/account"),
            expired: unix_seconds(&expires).is_some_and(|end| end <= now),
            expires,
        }
    }
}

pub fn parse_name(name: &str) -> Result<String, String> {
    let is_allowed =
        |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
    if name.is_empty()
        || name.len() > NAME_BYTES_MAX
        || name.ends_with('-')
        || !name.chars().all(is_allowed)
    {
        return Err(format!(
            "expected up to {NAME_BYTES_MAX} small letters, digits and inner hyphens, such as annas-phone"
        ));
    }
    Ok(name.to_owned())
}

pub fn parse_lifetime(text: &str) -> Result<i64, String> {
    let seconds = parse_duration(text)?;
    if !(SECONDS_MIN..=DAYS_MAX * DAY_SECONDS).contains(&seconds) {
        return Err(format!("expected 10m to {DAYS_MAX}d"));
    }
    Ok(seconds)
}

fn path(device: Option<&str>) -> String {
    let name = device.map(|device| format!("{PREFIX}{device}"));
    object_path("", "v1", "secrets", Some(NAMESPACE), name.as_deref(), None)
}

async fn all(client: &Client) -> Result<Vec<Device>, anyhow::Error> {
    let now = server_time::ask(client).await?.as_second();
    let secrets = fetch(
        client,
        &path(None),
        &[("fieldSelector", format!("type={SECRET_TYPE}"))],
    )
    .await?;
    Ok(items(secrets)
        .iter()
        .map(|secret| Device::of(secret, now))
        .collect())
}

/// Returns the `boundObjectRef` of the new device's token. It replaces an expired device of its name. The others stay,
/// because the clock may be ahead.
pub async fn register(
    client: &Client,
    name: &str,
    account: &str,
    seconds: i64,
) -> Result<Value, anyhow::Error> {
    let is_replaced = |device: &Device| device.name == name && device.expired;
    if all(client).await?.iter().any(is_replaced) {
        coracle_client::optional(remove(client, name).await)?;
    }

    let expires = server_time::ask(client)
        .await?
        .checked_add(SignedDuration::from_secs(seconds))?;
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": format!("{PREFIX}{name}")}, "type": SECRET_TYPE,
        "stringData": {"account": account, "expires": format!("{expires:.0}")},
    });
    let created = match client
        .send_value(
            Method::POST,
            &path(None),
            Some(("application/json", &secret)),
        )
        .await
    {
        Err(error) if error.code() == Some(409) => {
            bail!(
                "device {name} is signed in: choose another name, or run `coracle console revoke {name}`"
            )
        }
        created => created?,
    };
    Ok(
        json!({"apiVersion": "v1", "kind": "Secret", "name": text(&created, "/metadata/name"), "uid": text(&created, "/metadata/uid")}),
    )
}

pub async fn remove(client: &Client, name: &str) -> Result<(), ClientError> {
    client
        .send_value(Method::DELETE, &path(Some(name)), None)
        .await
        .map(drop)
}

pub async fn revoke(client: &Client, name: &str) -> Result<(), anyhow::Error> {
    coracle_client::optional(remove(client, name).await)?
        .with_context(|| format!("there is no device {name}: see `coracle console devices`"))?;
    println!("Device {name} is signed out.");
    Ok(())
}

pub async fn list(client: &Client, table: &TableArgs) -> Result<(), anyhow::Error> {
    let devices = all(client).await?;
    if table.is_json() {
        print_json(&json!({"items": devices}));
    } else if devices.is_empty() {
        eprintln!("No device is signed in.");
    } else {
        let head = table
            .has_headers()
            .then(|| ["NAME", "ACCOUNT", "EXPIRES"].map(str::to_owned).to_vec());
        let row = |device: Device| {
            let remark = if device.expired { " (expired)" } else { "" };
            vec![
                device.name,
                device.account,
                format!("{}{remark}", device.expires),
            ]
        };
        let rows: Vec<_> = head
            .into_iter()
            .chain(devices.into_iter().map(row))
            .collect();
        print!("{}", render(&rows, &mut Vec::new()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_readable_time_can_have_passed() {
        for (expires, expected) in [
            ("1970-01-01T00:00:09Z", true),
            ("1970-01-01T00:00:11Z", false),
            ("soon", false),
            ("", false),
        ] {
            let secret = json!({"data": {"expires": BASE64.encode(expires.as_bytes())}});
            assert_eq!(Device::of(&secret, 10).expired, expected, "{expires}");
        }
    }

    #[test]
    fn names_and_lifetimes_have_limits() {
        assert_eq!(
            ["a-1", "", "../x", "Phone", "a-"].map(|name| parse_name(name).is_ok()),
            [true, false, false, false, false]
        );
        assert_eq!(
            ["9m", "10m", "365d", "366d"].map(|time| parse_lifetime(time).is_ok()),
            [false, true, true, false]
        );
    }
}
