//! `coracle snapshot schedule`: edits the Secret with the schedule that all servers follow.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coracle_client::Client;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_object::json_fields::{FieldsMut, text};
use coracle_snapshots::{
    RETENTION, SCHEDULE, SECRET_NAME, SECRET_NAMESPACE, SECRET_TYPE, Schedule, SnapshotKey,
};
use coracle_verbs::setting_changes::SettingChanges;
use http::Method;
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ScheduleArgs {
    /// Schedule in cron syntax, as in a CronJob [default: every twelve hours].
    #[arg(value_name = "CRON")]
    cron: Option<String>,
    /// Number of snapshots that each server keeps [default: 5].
    #[arg(long, value_name = "COUNT")]
    retention: Option<usize>,
    /// Time zone of the schedule, such as Europe/Berlin [default: UTC].
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Encrypt snapshots with the passphrase in the first line of this file. The cluster stores only a key derived from
    /// it.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Stop encrypting snapshots with a passphrase.
    #[arg(long, conflicts_with = "passphrase_file")]
    no_passphrase: bool,
    /// Turn automatic snapshots off. Existing snapshots are kept, and the settings are forgotten.
    #[arg(long, conflicts_with_all = ["cron", "retention", "time_zone", "passphrase_file", "no_passphrase", "output"])]
    off: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// The Secret's data, decoded.
type Fields = Map<String, Value>;

pub async fn run(args: ScheduleArgs, client: ClientArgs) -> Outcome {
    let client = client.connect()?.client;
    let secrets = format!("/api/v1/namespaces/{SECRET_NAMESPACE}/secrets");
    let path = format!("{secrets}/{SECRET_NAME}");
    let present = match client.send_value(Method::GET, &path, None).await {
        Ok(secret) => Some(secret),
        Err(error) if error.is_not_found() => None,
        Err(error) => return Err(error.into()),
    };
    let fields = present.as_ref().map_or_default(fields);
    if args.off {
        if present.is_some() {
            client.send_value(Method::DELETE, &path, None).await?;
        }
        changes(&fields, &Fields::new()).print();
        println!("Automatic snapshots are off.");
        return Ok(ExitCode::SUCCESS);
    }
    let is_query = args.cron.is_none()
        && args.retention.is_none()
        && args.time_zone.is_none()
        && args.passphrase_file.is_none()
        && !args.no_passphrase;
    if is_query {
        match present {
            None if args.output.is_json() => print_json(&json!({"isOn": false})),
            None => {
                println!("No schedule is set. To set one: coracle snapshot schedule '{SCHEDULE}'");
            }
            Some(_) => show(&fields, args.output),
        }
        return Ok(ExitCode::SUCCESS);
    }

    let merged = merge_settings(fields.clone(), &args)?;
    // A write restarts the schedule, which would skip a snapshot that is due.
    if merged != fields {
        write(&client, &secrets, present, &merged).await?;
    }
    if args.output.is_json() {
        eprint!("{}", changes(&fields, &merged));
    } else {
        changes(&fields, &merged).print();
    }
    show(&merged, args.output);
    Ok(ExitCode::SUCCESS)
}

fn changes(old: &Fields, new: &Fields) -> SettingChanges {
    let both = |key: &str| [old, new].map(|fields| fields.get(key).and_then(Value::as_str));
    let mut changes = SettingChanges::default();
    for (name, key) in [
        ("schedule", "schedule"),
        ("time-zone", "timeZone"),
        ("retention", "retention"),
    ] {
        let [old, new] = both(key);
        changes.value(name, old, new);
    }

    let [old, new] = both("lock");
    changes.secret("passphrase", old, new);
    changes
}

fn fields(secret: &Value) -> Fields {
    let data = secret["data"].as_object().into_iter().flatten();
    data.filter_map(|(name, value)| {
        let bytes = STANDARD.decode(value.as_str()?).ok()?;
        // A damaged field stays, so that it does not silently get its default.
        Some((name.clone(), String::from_utf8_lossy(&bytes).into()))
    })
    .collect()
}

/// Merges the flags, the current settings and the defaults, and validates the result as the servers will.
fn merge_settings(mut fields: Fields, args: &ScheduleArgs) -> Result<Fields, anyhow::Error> {
    let mut set = |name: &str, value: Option<String>, default: Option<&str>| {
        if let Some(given) = value {
            fields.insert(name.to_owned(), given.into());
        } else if let Some(default) = default {
            fields
                .entry(name.to_owned())
                .or_insert_with(|| default.into());
        }
    };
    set("schedule", args.cron.clone(), Some(SCHEDULE));
    let retention = args.retention.map(|count| count.to_string());
    set("retention", retention, Some(&RETENTION.to_string()));
    set("timeZone", args.time_zone.clone(), None);
    if let Some(lock) = super::snapshot_lock(args.passphrase_file.as_ref())? {
        set("lock", Some(serde_json::to_string(&lock)?), None);
    }
    if args.no_passphrase {
        fields.remove("lock");
    }
    let field = |name: &str| fields.get(name).and_then(Value::as_str);
    let is_intact = |json: &str| {
        serde_json::from_str::<SnapshotKey>(json).is_ok_and(|lock| lock.cipher().is_some())
    };
    anyhow::ensure!(
        field("lock").is_none_or(is_intact),
        "the schedule's encryption key is damaged; pass --passphrase-file or --no-passphrase"
    );
    Schedule::new(
        field("schedule").unwrap_or_default(),
        field("timeZone"),
        field("retention").unwrap_or_default(),
        None,
        Timestamp::now(),
    )?;
    Ok(fields)
}

async fn write(
    client: &Client,
    secrets: &str,
    present: Option<Value>,
    fields: &Fields,
) -> Result<(), anyhow::Error> {
    let data: Map<String, Value> = fields
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), STANDARD.encode(value.as_str()?).into())))
        .collect();
    let mut secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {
            "name": SECRET_NAME,
            "namespace": SECRET_NAMESPACE,
            // Runs before this time are not made up for.
            "annotations": {"coracle.io/since": Timestamp::now().to_string()},
        },
        "type": SECRET_TYPE,
        "data": data,
    });
    let (method, path) = match present {
        None => (Method::POST, secrets.to_owned()),
        Some(present) => {
            let version = text(&present, "/metadata/resourceVersion");
            secret.set(["metadata", "resourceVersion"], version);
            (Method::PUT, format!("{secrets}/{SECRET_NAME}"))
        }
    };
    let content = Some(("application/json", &secret));
    client.send_value(method, &path, content).await?;
    Ok(())
}

fn show(fields: &Fields, output: OutputArgs) {
    let field = |name: &str, default: &str| {
        let value = fields.get(name).and_then(Value::as_str);
        value.unwrap_or(default).to_owned()
    };
    if output.is_json() {
        return print_json(&json!({
            "isOn": true,
            "schedule": field("schedule", SCHEDULE),
            "timeZone": field("timeZone", "UTC"),
            "retention": field("retention", &RETENTION.to_string()).parse::<u64>().ok(),
            "isEncrypted": fields.contains_key("lock"),
        }));
    }
    println!(
        "Every server saves a snapshot at {:?} ({}) if anything has changed, and keeps the newest {}{}.",
        field("schedule", SCHEDULE),
        field("timeZone", "UTC"),
        field("retention", &RETENTION.to_string()),
        if fields.contains_key("lock") {
            "; encrypted"
        } else {
            "; encrypted only by servers with --secrets-key"
        },
    );
}
