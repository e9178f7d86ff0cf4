//! `coracle alerts`: sets, shows and tries the webhook and the heartbeat.

use super::alert_settings::{self, SetArgs, format_name};
use super::silences::{self, SilenceArgs, UnsilenceArgs};
use clap::Subcommand;
use coracle_alert_settings::{NAMESPACE, SECRET, Settings, host_of};
use coracle_client::{Client, object_path};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table_args::{OutputArgs, TableArgs, print_json};
use http::Method;
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;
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
    /// Call a webhook when somebody must act, and when that ends.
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

pub async fn run(args: AlertsArgs, client: ClientArgs) -> Outcome {
    anyhow::ensure!(
        args.verb.is_none() || !args.output.is_json(),
        "--output before a command has no effect; `coracle alerts silences` takes it after its name"
    );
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
        Some(AlertsVerb::Set(args)) => {
            show(&alert_settings::set(client, args).await?);
            println!("To try it: coracle alerts test");
        }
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

fn show(settings: &Settings) {
    if let Some(url) = &settings.url {
        let format = format_name(settings.format);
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
