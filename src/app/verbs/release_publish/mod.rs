//! The verbs of `coracle release` that change a channel, in a directory or at a hub.

mod build;
mod list;
mod location;
mod sealing_key;
mod site;

use super::setting_changes::SettingChanges;
use clap::{Subcommand, value_parser};
use coracle_channel::publish::{self, PublishError, Publisher};
use coracle_channel::{PublicKey, SigningKey};
use coracle_diagnosis::cause::shell_word;
use coracle_hub_api::checkout::{Checkout, Scope};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use location::Location;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Create the key of a channel, and print its public half for the sites' --release-key.
    Keygen { file: PathBuf },
    /// Print the public half of a channel's key again.
    PublicKey { file: PathBuf },
    /// Sign a release with the objects of a manifests folder, and send it to the kubeconfig's hub.
    Push(build::PushArgs),
    /// Copy the channel of the kubeconfig's hub to a directory, as a backup or to build on it.
    Pull {
        /// Its channel is replaced.
        directory: PathBuf,
    },
    /// Add a release with the objects of a manifests folder to a channel's directory.
    Build(build::BuildArgs),
    /// Change the percentage of sites that take the newest release. Sites that have it keep it.
    Share {
        #[arg(value_parser = value_parser!(u8).range(..=100))]
        percent: u8,
        #[command(flatten)]
        channel: ChannelArgs,
    },
    /// List the releases and keys of a channel, and verify its files.
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    /// Remove a release from a channel. Sites that run it go back.
    Withdraw {
        number: u64,
        #[command(flatten)]
        channel: ChannelArgs,
    },
    /// Delete the files of a channel that none of its releases uses.
    Prune {
        /// First drop all but this many releases. Those that a wave still needs stay.
        #[arg(long, value_name = "COUNT", value_parser = value_parser!(u8).range(1..))]
        keep: Option<u8>,
        #[command(flatten)]
        channel: ChannelArgs,
    },
    /// Replace the key that signs a channel. Sites follow, and no longer accept the old key.
    ChangeKey {
        /// The key that signs from now on, in place of --key.
        #[arg(long, value_name = "FILE", required_unless_present = "lost_key")]
        new_key: Option<PathBuf>,
        /// The public half of the channel's lost key. --key is then a spare key, which signs from now on.
        #[arg(long, value_name = "KEY", conflicts_with = "new_key")]
        lost_key: Option<PublicKey>,
        #[command(flatten)]
        channel: ChannelArgs,
    },
    /// Make the sites of a channel trust a spare key too.
    AddKey {
        /// The spare key's public half.
        public_key: PublicKey,
        #[command(flatten)]
        channel: ChannelArgs,
    },
    /// Make the sites of a channel stop trusting a spare key.
    RevokeKey {
        /// The spare key's public half.
        public_key: PublicKey,
        #[command(flatten)]
        channel: ChannelArgs,
    },
    /// Manage the values and secrets of each site in a channel.
    #[command(subcommand)]
    Site(site::SiteVerb),
}

#[derive(Debug, clap::Args)]
pub struct ChannelArgs {
    /// The channel's directory [default: the channel of the kubeconfig's hub].
    #[arg(long, value_name = "DIR")]
    channel: Option<PathBuf>,
    /// From `coracle release keygen`.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
}

impl ChannelArgs {
    async fn locate(&self, client: &ClientArgs) -> Result<Location, anyhow::Error> {
        Location::open(self.channel.as_deref(), client, Scope::Metadata).await
    }

    async fn change<T>(
        &self,
        client: &ClientArgs,
        change: impl FnOnce(Publisher) -> Result<T, PublishError>,
    ) -> Result<T, anyhow::Error> {
        let key = SigningKey::read(&self.key)?;
        let location = self.locate(client).await?;
        let result = change(location.publisher(key, None)?)?;
        location.publish().await?;
        Ok(result)
    }
}

pub async fn run(verb: Verb, client: ClientArgs) -> Outcome {
    let client = &client;
    match verb {
        Verb::Keygen { file } => println!("{}", SigningKey::create(&file)?.public()),
        Verb::PublicKey { file } => println!("{}", SigningKey::read(&file)?.public()),
        Verb::Push(args) => return build::push(args, client).await,
        Verb::Pull { directory } => pull(directory, client).await?,
        Verb::Build(args) => build::build(args).await?,
        Verb::Share { percent, channel } => {
            let (number, former) = channel
                .change(client, |open| open.set_share(percent))
                .await?;
            let mut changes = SettingChanges::default();
            changes.value("share", Some(former), Some(percent));
            changes.print();
            println!("Release {number} is for {percent} % of the sites.");
        }
        Verb::List(args) => list::releases(&args, client).await?,
        Verb::Withdraw { number, channel } => withdraw(number, &channel, client).await?,
        Verb::Prune { keep, channel } => {
            anyhow::ensure!(
                channel.channel.is_some(),
                "a hub deletes unused files by itself; name a directory with --channel"
            );
            let pruned = channel
                .change(client, |open| open.prune(keep.map(usize::from)))
                .await?;
            println!(
                "Deleted {} files with {}.",
                pruned.files,
                kilobytes(pruned.bytes)
            );
        }
        Verb::ChangeKey {
            new_key,
            lost_key,
            channel,
        } => {
            let new_key = SigningKey::read(new_key.as_ref().unwrap_or(&channel.key))?;
            let public = new_key.public();
            match lost_key {
                Some(lost) => {
                    let location = channel.locate(client).await?;
                    location.publisher(new_key, Some(lost))?.revoke_key(lost)?;
                    location.publish().await?;
                }
                None => {
                    channel
                        .change(client, |open| open.change_key(new_key))
                        .await?;
                }
            }
            println!(
                "The key {public} signs the channel now. Give it to new sites as --release-key."
            );
        }
        Verb::AddKey {
            public_key,
            channel,
        } => {
            channel
                .change(client, |open| open.add_key(public_key))
                .await?;
            println!("Sites will also trust {public_key}.");
        }
        Verb::RevokeKey {
            public_key,
            channel,
        } => {
            channel
                .change(client, |open| open.revoke_key(public_key))
                .await?;
            println!("Sites will no longer trust {public_key}.");
        }
        Verb::Site(verb) => site::run(verb, client).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn pull(directory: PathBuf, client: &ClientArgs) -> Result<(), anyhow::Error> {
    let checkout = Checkout::open(client.connect()?.client, directory).await?;
    anyhow::ensure!(checkout.head.index.is_some(), "the hub has no channel yet");
    checkout.pull(Scope::All).await?;

    let missing = publish::list(checkout.directory(), None)?.damaged_files;
    anyhow::ensure!(missing.is_empty(), "the hub lacks {}", missing.join(", "));
    println!(
        "Copied the hub's channel to {}.",
        checkout.directory().display()
    );
    Ok(())
}

async fn withdraw(
    number: u64,
    channel: &ChannelArgs,
    client: &ClientArgs,
) -> Result<(), anyhow::Error> {
    let remaining = channel.change(client, |open| open.withdraw(number)).await?;
    let effect = match remaining {
        _ if channel.channel.is_none() => {
            "Sites that run it go to the last release that was rolled out, if there is one."
                .to_owned()
        }
        Some(instead) => format!(
            "Sites that run it go to release {instead}. Under a hub, they go to the last one that was rolled out."
        ),
        None => "The channel has no other release for its sites; publish one.".to_owned(),
    };
    println!("Release {number} is withdrawn. {effect}");

    if let Some(earlier) = remaining.filter(|earlier| *earlier < number) {
        let quoted = |path: &PathBuf| shell_word(&path.to_string_lossy());
        let command = match &channel.channel {
            Some(directory) => format!("build MANIFESTS --channel {}", quoted(directory)),
            None => "push MANIFESTS".to_owned(),
        };
        eprintln!(
            "A hub does not resume a rollout that this release has replaced. To roll release {earlier} out, publish its manifests again:\n  \
             coracle release {command} --key {}",
            quoted(&channel.key)
        );
    }
    Ok(())
}

/// Always in one unit, because scripts that publish compare these sizes.
fn kilobytes(bytes: u64) -> String {
    format!("{} kB", bytes.div_ceil(1000))
}
