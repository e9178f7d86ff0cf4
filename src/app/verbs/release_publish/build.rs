//! `coracle release build` and `coracle release push`.

use super::kilobytes;
use super::location::Location;
use crate::confirm;
use crate::release::seconds;
use crate::site::wait::WaitArgs;
use clap::value_parser;
use coracle_channel::SigningKey;
use coracle_channel::publish::{Built, ConfirmLosses, Contents, Declaration};
use coracle_hub_api::checkout::Scope;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct BuildArgs {
    /// The channel's directory. Copy it to a web server, a registry or a stick.
    #[arg(long, value_name = "DIR")]
    channel: PathBuf,
    #[command(flatten)]
    contents: ContentArgs,
}

#[derive(Debug, clap::Args)]
pub struct PushArgs {
    #[command(flatten)]
    contents: ContentArgs,
    #[command(flatten)]
    wait: WaitArgs,
    /// Replace the hub's channel by a new one, without its releases, values and secrets. For a lost or wrongly signed one.
    #[arg(long)]
    start_over: bool,
}

#[derive(Debug, clap::Args)]
struct ContentArgs {
    /// A folder of manifests, a kustomization, a Compose project or one file.
    manifests: PathBuf,
    /// From `coracle release keygen`.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// An image archive from Docker, podman or skopeo that goes along. NAME:TAG=FILE names its image. May be repeated.
    #[arg(long, value_name = "FILE")]
    image: Vec<PathBuf>,
    /// A newer coracle, to which sites upgrade once the release is ready. One for each architecture.
    #[arg(long, value_name = "FILE")]
    binary: Vec<PathBuf>,
    /// Refuse the release unless its archives and binaries cover this architecture. May be repeated.
    #[arg(long, value_delimiter = ',', value_parser = ["amd64", "arm64", "arm", "riscv64"])]
    arch: Vec<String>,
    /// Each site replaces ${NAME} by its own value, which anybody may read. May be repeated.
    #[arg(long, value_name = "NAME[=DEFAULT]")]
    value: Vec<String>,
    /// Each site replaces ${NAME} in Secrets by the secret that was sealed for it. May be repeated.
    #[arg(long, value_name = "NAME")]
    secret: Vec<String>,
    /// Sites with an older Coracle upgrade first, or wait if the channel has no binary.
    #[arg(long, value_name = "VERSION")]
    min_version: Option<String>,
    /// The percentage of sites that take it.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u8).range(..=100))]
    share: u8,
    /// A site undoes the release if its workloads are not ready after this time, such as 10m. A number means seconds.
    #[arg(long, value_name = "DURATION", default_value_t = 600, value_parser = seconds::<0>)]
    ready_within: u64,
    /// They must stay ready for this long.
    #[arg(long, value_name = "DURATION", default_value_t = 60, value_parser = seconds::<0>)]
    stable_for: u64,
    /// Publish in spite of losses and failed checks, such as for a Secret that is not sealed or a changed immutable field.
    #[arg(long)]
    force: bool,
    /// Refuse a release that takes away a workload, a port or a mount with data, or ask on a terminal. `=false` publishes it.
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    refuse_losses: bool,
}

fn confirm_losses(losses: &[String]) -> Result<(), anyhow::Error> {
    let warning = format!(
        "The release takes this away from the sites:\n  {}\nIts trial cannot tell whether that is intended.",
        losses.join("\n  ")
    );
    confirm::ask(&warning, "--force")
}

fn declare_value(text: &str) -> Declaration {
    let parts = text.split_once('=');
    Declaration {
        name: parts.map_or(text, |(name, _)| name).to_owned(),
        default: parts.map(|(_, default)| default.to_owned()),
        is_secret: false,
    }
}

pub async fn build(args: BuildArgs) -> Result<(), anyhow::Error> {
    if let (Ok(key), Ok(channel)) = (
        args.contents.key.canonicalize(),
        args.channel.canonicalize(),
    ) {
        anyhow::ensure!(
            !key.starts_with(channel),
            "{} is in the channel's directory, and would be published with it; move the key elsewhere",
            key.display()
        );
    }
    publish(args.contents, Location::Directory(args.channel))
        .await
        .map(drop)
}

pub async fn push(args: PushArgs, client: &ClientArgs) -> Outcome {
    // Earlier images and binaries serve only as the bases of deltas.
    let scope = if args.start_over {
        Scope::Nothing
    } else if args.contents.image.is_empty() && args.contents.binary.is_empty() {
        Scope::Metadata
    } else {
        Scope::All
    };
    let serial = publish(args.contents, Location::open(None, client, scope).await?).await?;

    if args.wait.wait {
        return args.wait.follow(&client.connect()?.client, serial).await;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the release's serial.
async fn publish(args: ContentArgs, location: Location) -> Result<u64, anyhow::Error> {
    anyhow::ensure!(
        !args.secret.iter().any(|name| name.contains('=')),
        "--secret takes only a name; give each site its secret with `coracle release site seal`"
    );
    let asks = args.refuse_losses && !args.force;
    let values = args.value.iter().map(|text| declare_value(text));
    let secrets = args.secret.into_iter().map(|name| Declaration {
        name,
        default: None,
        is_secret: true,
    });
    let contents = Contents {
        manifests: args.manifests,
        images: args.image.into_iter().map(Into::into).collect(),
        binaries: args.binary,
        architectures: args.arch,
        values: values.chain(secrets).collect(),
        min_version: args.min_version,
        share: args.share,
        ready_within_seconds: args.ready_within,
        stable_for_seconds: args.stable_for,
        force: args.force,
        confirm_losses: asks.then_some(confirm_losses as ConfirmLosses),
    };
    let publisher = location.creator(SigningKey::read(&args.key)?)?;
    let Built {
        release,
        serial,
        warnings,
    } = publisher.build(&contents)?;
    location.publish().await?;

    for warning in warnings {
        eprintln!("Warning: {warning}");
    }
    for image in &release.images {
        let platforms: Vec<_> = image.platforms.iter().map(ToString::to_string).collect();
        eprintln!("Image {} for {}", image.name, platforms.join(", "));
    }
    for Declaration {
        name,
        default,
        is_secret,
    } in &release.values
    {
        match default {
            _ if *is_secret => eprintln!("Secret {name}"),
            Some(default) => eprintln!("Value {name}, by default {default:?}"),
            None => eprintln!("Value {name}"),
        }
    }
    println!(
        "Release {} is for {} % of the sites. It has {}; as deltas {}.",
        release.number,
        release.share,
        kilobytes(release.bytes),
        kilobytes(release.delta_bytes)
    );
    Ok(serial)
}
