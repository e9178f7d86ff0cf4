//! `coracle alerts`: sets, shows and tries the webhook and the heartbeat.

use super::silences::{self, SilenceArgs, UnsilenceArgs};
use anyhow::Context;
use clap::Subcommand;
use coracle_alerts::{Format, NAMESPACE, SECRET, Settings, host_of};
use coracle_client::{Client, ListParams, object_path};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table_args::TableArgs;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_object::duration::parse_non_negative_ms;
use http::Method;
use k8s_openapi::api::core::v1::{Node, Secret};
use serde_json::json;
use std::io::BufRead;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Without a command, it shows the settings. Of the URLs it only shows the hosts."
)]
pub struct AlertsArgs {
    #[command(subcommand)]
    verb: Option<AlertsVerb>,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum AlertsVerb {
    /// Call a webhook when somebody must act, and when that ends. Replaces all earlier settings.
    Set(SetArgs),
    /// Let the server send a test message and a heartbeat now.
    Test,
    /// Remove the webhook and the heartbeat.
    Off,
    /// Keep a known problem from sending alerts for a time. `coracle status` still shows it.
    Silence(SilenceArgs),
    /// List the silences.
    Silences(TableArgs),
    /// End a silence early.
    Unsilence(UnsilenceArgs),
}

#[derive(Debug, clap::Args)]
struct SetArgs {
    /// The webhook. `-` reads it from the input, which keeps it out of the shell's history.
    #[arg(value_name = "URL", required_unless_present = "heartbeat")]
    url: Option<String>,
    /// The form of the messages: json, ntfy, slack or alertmanager [default: json].
    #[arg(long, value_parser = parse_format, requires = "url")]
    format: Option<Format>,
    /// How long a problem must last before the call, and be gone before the next [default: 20s].
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds, requires = "url")]
    after: Option<u64>,
    /// In the format json, also send a message when one of several problems ends. Its state is `firing`, with a `newCount` of 0.
    #[arg(long, requires = "url")]
    report_each_end: bool,
    /// The cluster's name in messages [default: the name of its oldest node].
    #[arg(long, requires = "url")]
    name: Option<String>,
    /// Request this URL regularly, for a service that watches for silence. `-` reads it from the input.
    #[arg(long, value_name = "URL")]
    heartbeat: Option<String>,
    /// Time between two heartbeats [default: 5m].
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds, requires = "heartbeat")]
    heartbeat_interval: Option<u64>,
    /// Also trust this certificate authority, beside those of the servers' hosts.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<std::path::PathBuf>,
}

fn parse_format(text: &str) -> Result<Format, &'static str> {
    serde_json::from_value(text.into()).map_err(|_| "use json, ntfy, slack or alertmanager")
}

fn parse_seconds(text: &str) -> Result<u64, String> {
    Ok(parse_non_negative_ms(text)?.unsigned_abs().div_ceil(1000))
}

pub async fn run(args: AlertsArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let client = &session.client;
    match args.verb {
        None if args.output.is_json() => print_settings(client).await?,
        None => match client.get::<Secret>(Some(NAMESPACE), SECRET).await {
            Ok(secret) => show(&Settings::read(&secret).map_err(anyhow::Error::msg)?),
            Err(error) if error.is_not_found() => {
                println!("Alerts are off. To turn them on: coracle alerts set URL");
            }
            Err(error) => return Err(error.into()),
        },
        Some(AlertsVerb::Set(args)) => set(client, args).await?,
        Some(AlertsVerb::Silence(args)) => silences::add(&session, args).await?,
        Some(AlertsVerb::Silences(table)) => silences::list(client, table).await?,
        Some(AlertsVerb::Unsilence(args)) => silences::end(&session, args).await?,
        Some(AlertsVerb::Test) => {
            client
                .send_value(Method::POST, "/coracle/alerts/test", None)
                .await?;
            println!("The test has arrived.");
        }
        Some(AlertsVerb::Off) => {
            let path = object_path("", "v1", "secrets", Some(NAMESPACE), Some(SECRET), None);
            match client.send_value(Method::DELETE, &path, None).await {
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ => println!("Alerts are off."),
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Only the hosts of the URLs, as in the text.
async fn print_settings(client: &Client) -> Result<(), anyhow::Error> {
    let settings = match client.get::<Secret>(Some(NAMESPACE), SECRET).await {
        Ok(secret) => Settings::read(&secret).map_err(anyhow::Error::msg)?,
        Err(error) if error.is_not_found() => Settings::default(),
        Err(error) => return Err(error.into()),
    };
    let webhook = settings.url.as_deref().map(|url| {
        json!({
            "host": host_of(url),
            "name": settings.name,
            "format": settings.format,
            "afterSeconds": settings.after_seconds,
            "reportsEachEnd": settings.reports_each_end,
        })
    });
    let heartbeat = settings.heartbeat_url.as_deref();
    let heartbeat =
        heartbeat.map(|url| json!({"host": host_of(url), "seconds": settings.heartbeat_seconds}));
    print_json(&json!({"webhook": webhook, "heartbeat": heartbeat}));
    Ok(())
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

async fn set(client: &Client, args: SetArgs) -> Result<(), anyhow::Error> {
    let defaults = Settings::default();
    let name = if args.name.is_some() {
        args.name
    } else {
        let (nodes, _) = client.list::<Node>(None, &ListParams::default()).await?;
        let oldest = nodes
            .into_iter()
            .map(|node| node.metadata)
            .min_by_key(|node| node.creation_timestamp.clone());
        oldest.and_then(|node| node.name)
    };
    let settings = Settings {
        name: name.unwrap_or(defaults.name),
        url: args.url.map(read_url).transpose()?,
        format: args.format.unwrap_or_default(),
        after_seconds: args.after.unwrap_or(defaults.after_seconds),
        reports_each_end: args.report_each_end,
        heartbeat_url: args.heartbeat.map(read_url).transpose()?,
        heartbeat_seconds: args
            .heartbeat_interval
            .unwrap_or(defaults.heartbeat_seconds),
        authority: args
            .ca_file
            .as_deref()
            .map(super::up::sign_in_args::read)
            .transpose()?,
    };
    settings.check().map_err(anyhow::Error::msg)?;
    let secret = settings.to_secret();
    match client.create(Some(NAMESPACE), &secret).await {
        Err(error) if error.is_conflict() => client.replace(Some(NAMESPACE), SECRET, &secret).await,
        created => created,
    }?;
    show(&settings);
    println!("To try it: coracle alerts test");
    Ok(())
}

fn show(settings: &Settings) {
    if let Some(url) = &settings.url {
        let format = format!("{:?}", settings.format).to_lowercase();
        println!(
            "{} is called ({format}) when a problem of {:?} has lasted for {} s.",
            host_of(url),
            settings.name,
            settings.after_seconds
        );
    }
    if let Some(url) = &settings.heartbeat_url {
        println!(
            "{} gets a heartbeat every {} s.",
            host_of(url),
            settings.heartbeat_seconds
        );
    }
}
