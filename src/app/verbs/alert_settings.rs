//! `coracle alerts set`: merges its flags into the stored settings.

use super::setting_changes::SettingChanges;
use super::setting_flags::{Given, merge, or_empty, sets};
use crate::setting_flags::read;
use anyhow::{Context, ensure};
use coracle_alert_settings::{Format, NAMESPACE, SECRET, Settings, host_of};
use coracle_client::{Client, ListParams, optional};
use coracle_object::duration::parse_non_negative_ms;
use k8s_openapi::api::core::v1::{Node, Secret};
use std::io::BufRead;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = true)]
#[command(after_help = "A setting that you leave out keeps its value. An empty value clears it.")]
pub struct SetArgs {
    /// The webhook. `-` reads it from the input, which keeps it out of the shell's history.
    #[arg(value_name = "URL")]
    url: Option<Given<String>>,
    /// The form of the messages: json, ntfy, slack or alertmanager; at first json.
    #[arg(long, value_parser = or_empty(parse_format))]
    format: Option<Given<Format>>,
    /// How long a problem must last before the call, and be gone before the next; at first 20s.
    #[arg(long, value_name = "DURATION", value_parser = or_empty(parse_seconds))]
    after: Option<Given<u64>>,
    /// In the format json, also send a message when one of several problems ends. Its state is `firing`, with a `newCount` of 0.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    report_each_end: Option<bool>,
    /// The cluster's name in messages; at first the name of its oldest node.
    #[arg(long)]
    name: Option<Given<String>>,
    /// Request this URL regularly, for a service that watches for silence. `-` reads it from the input.
    #[arg(long, value_name = "URL")]
    heartbeat: Option<Given<String>>,
    /// Time between two heartbeats; at first 5m.
    #[arg(long, value_name = "DURATION", value_parser = or_empty(parse_seconds))]
    heartbeat_interval: Option<Given<u64>>,
    /// Also trust this certificate authority, beside those of the servers' hosts.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<Given<PathBuf>>,
}

fn parse_format(text: &str) -> Result<Format, &'static str> {
    serde_json::from_value(text.into()).map_err(|_| "use json, ntfy, slack or alertmanager")
}

pub fn format_name(format: Format) -> String {
    format!("{format:?}").to_lowercase()
}

fn parse_seconds(text: &str) -> Result<u64, String> {
    Ok(parse_non_negative_ms(text)?.unsigned_abs().div_ceil(1000))
}

fn read_url(typed: String) -> Result<String, anyhow::Error> {
    if typed != "-" {
        return Ok(typed);
    }
    let line = std::io::stdin()
        .lock()
        .lines()
        .next()
        .context("the input has no URL")?;
    Ok(line
        .context("the input is not UTF-8")?
        .trim_start_matches('\u{feff}')
        .trim()
        .to_owned())
}

impl SetArgs {
    fn merge(self, old: &Settings, defaults: Settings) -> Result<Settings, anyhow::Error> {
        let needs_json = self.report_each_end == Some(true);
        let needs_webhook = needs_json
            || sets(self.format.as_ref())
            || sets(self.after.as_ref())
            || sets(self.name.as_ref());
        let needs_heartbeat = sets(self.heartbeat_interval.as_ref());

        let authority = self.ca_file.map(|file| file.read(read)).transpose()?;
        let new = Settings {
            name: merge(self.name, Some(old.name.clone())).unwrap_or(defaults.name),
            url: merge(self.url, old.url.clone()).map(read_url).transpose()?,
            format: merge(self.format, Some(old.format)).unwrap_or(defaults.format),
            after_seconds: merge(self.after, Some(old.after_seconds))
                .unwrap_or(defaults.after_seconds),
            reports_each_end: self.report_each_end.unwrap_or(old.reports_each_end),
            heartbeat_url: merge(self.heartbeat, old.heartbeat_url.clone())
                .map(read_url)
                .transpose()?,
            heartbeat_seconds: merge(self.heartbeat_interval, Some(old.heartbeat_seconds))
                .unwrap_or(defaults.heartbeat_seconds),
            authority: merge(authority, old.authority.clone()),
        };

        ensure!(
            new.url.is_some() || !needs_webhook,
            "--format, --after, --name and --report-each-end need a webhook; add its URL"
        );
        ensure!(
            new.heartbeat_url.is_some() || !needs_heartbeat,
            "--heartbeat-interval needs --heartbeat"
        );
        ensure!(
            new.format == Format::Json || !needs_json,
            "--report-each-end works only with --format json"
        );
        ensure!(
            new.url.is_some() || new.heartbeat_url.is_some(),
            "alerts need a URL or --heartbeat; `coracle alerts off` removes both"
        );
        new.check().map_err(anyhow::Error::msg)?;
        Ok(new)
    }
}

fn changes(old: &Settings, new: &Settings) -> SettingChanges {
    let seconds = |seconds: u64| Some(format!("{seconds}s"));
    let format = |settings: &Settings| Some(format_name(settings.format));

    let mut changes = SettingChanges::default();
    changes.redacted("webhook", old.url.as_deref(), new.url.as_deref(), host_of);
    changes.value("format", format(old), format(new));
    changes.value(
        "after",
        seconds(old.after_seconds),
        seconds(new.after_seconds),
    );
    changes.value(
        "report-each-end",
        Some(old.reports_each_end),
        Some(new.reports_each_end),
    );
    changes.value("name", Some(&old.name), Some(&new.name));
    changes.redacted(
        "heartbeat",
        old.heartbeat_url.as_deref(),
        new.heartbeat_url.as_deref(),
        host_of,
    );
    changes.value(
        "heartbeat-interval",
        seconds(old.heartbeat_seconds),
        seconds(new.heartbeat_seconds),
    );
    changes.secret("ca-file", old.authority.as_ref(), new.authority.as_ref());
    changes
}

async fn defaults(client: &Client) -> Result<Settings, anyhow::Error> {
    let (nodes, _) = client.list::<Node>(None, &ListParams::default()).await?;
    let oldest = nodes
        .into_iter()
        .map(|node| node.metadata)
        .min_by_key(|node| node.creation_timestamp.clone());

    let mut defaults = Settings::default();
    if let Some(name) = oldest.and_then(|node| node.name) {
        defaults.name = name;
    }
    Ok(defaults)
}

/// Returns the new settings.
pub async fn set(client: &Client, args: SetArgs) -> Result<Settings, anyhow::Error> {
    let stored = optional(client.get::<Secret>(Some(NAMESPACE), SECRET).await)?;
    let defaults = if sets(args.name.as_ref()) {
        Settings::default()
    } else {
        defaults(client).await?
    };
    let old = match stored.as_ref().map(Settings::read) {
        Some(Ok(old)) => old,
        // No server follows such settings, and `status` advises this command for them.
        Some(Err(why)) => {
            eprintln!("Starting from the defaults, because {why}.");
            defaults.clone()
        }
        None => defaults.clone(),
    };
    let new = args.merge(&old, defaults)?;

    let mut secret = new.to_secret();
    match stored {
        Some(stored) => {
            secret.metadata = stored.metadata;
            client.replace(Some(NAMESPACE), SECRET, &secret).await?
        }
        None => client.create(Some(NAMESPACE), &secret).await?,
    };
    changes(&old, &new).print();
    Ok(new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, FromArgMatches};

    #[test]
    fn only_the_given_settings_change() {
        let old = Settings {
            url: Some("https://a.test/sesame".to_owned()),
            format: Format::Ntfy,
            reports_each_end: true,
            ..Settings::default()
        };
        let outcome = |line: &str| -> Result<String, anyhow::Error> {
            let command = SetArgs::augment_args(clap::Command::new("set").no_binary_name(true));
            let args = SetArgs::from_arg_matches(&command.try_get_matches_from(line.split(' '))?)?;
            Ok(changes(&old, &args.merge(&old, Settings::default())?).to_string())
        };

        for (line, expected) in [
            (
                "--heartbeat=https://b.test/sesame",
                "heartbeat: (none) -> b.test\n",
            ),
            (
                "https://a.test/other",
                "webhook: a.test -> a.test (changed)\n",
            ),
            ("--format=", "format: ntfy -> json\n"),
            (
                "--report-each-end=false",
                "report-each-end: true -> false\n",
            ),
        ] {
            assert_eq!(outcome(line).unwrap(), expected);
        }
        for ignored in [
            "--heartbeat-interval=1m",
            "--report-each-end",
            " --heartbeat=https://b.test --after=1s",
            "",
        ] {
            assert!(outcome(ignored).is_err(), "{ignored}");
        }
    }
}
