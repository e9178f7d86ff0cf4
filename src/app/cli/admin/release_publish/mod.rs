//! The verbs of `coracle release` that work on a channel's directory, without a cluster.

mod build;
mod list;
mod site;

use clap::{Subcommand, value_parser};
use coracle_kubectl::Outcome;
use coracle_releases::publish::Publisher;
use coracle_releases::{PublicKey, SigningKey};
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Create the key of a channel, and print its public half for the sites' --release-key.
    Keygen { file: PathBuf },
    /// Print the public half of a channel's key again.
    PublicKey { file: PathBuf },
    /// Add a release with the objects of a manifests folder to a channel.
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
    /// The channel's directory. Copy it to a web server, a registry or a stick.
    #[arg(long, value_name = "DIR")]
    channel: PathBuf,
    /// From `coracle release keygen`.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
}

impl ChannelArgs {
    fn open(&self) -> Result<Publisher, anyhow::Error> {
        Ok(Publisher::open(
            &self.channel,
            SigningKey::read(&self.key)?,
        )?)
    }

    fn open_or_create(&self) -> Result<Publisher, anyhow::Error> {
        Ok(Publisher::open_or_create(
            &self.channel,
            SigningKey::read(&self.key)?,
        )?)
    }
}

pub fn run(verb: Verb) -> Outcome {
    match verb {
        Verb::Keygen { file } => println!("{}", SigningKey::create(&file)?.public()),
        Verb::PublicKey { file } => println!("{}", SigningKey::read(&file)?.public()),
        Verb::Build(args) => build::run(args)?,
        Verb::Share { percent, channel } => {
            let number = channel.open()?.set_share(percent)?;
            println!("Release {number} is for {percent} % of the sites.");
        }
        Verb::List(args) => list::releases(&args)?,
        Verb::Withdraw { number, channel } => withdraw(number, &channel)?,
        Verb::Prune { keep, channel } => {
            let pruned = channel.open()?.prune(keep.map(usize::from))?;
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
                    Publisher::open_signed_by(&channel.channel, new_key, lost)?.revoke_key(lost)?;
                }
                None => channel.open()?.change_key(new_key)?,
            }
            println!(
                "The key {public} signs the channel now. Give it to new sites as --release-key."
            );
        }
        Verb::AddKey {
            public_key,
            channel,
        } => {
            channel.open()?.add_key(public_key)?;
            println!("Sites will also trust {public_key}.");
        }
        Verb::RevokeKey {
            public_key,
            channel,
        } => {
            channel.open()?.revoke_key(public_key)?;
            println!("Sites will no longer trust {public_key}.");
        }
        Verb::Site(verb) => site::run(verb)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn withdraw(number: u64, channel: &ChannelArgs) -> Result<(), anyhow::Error> {
    let instead: Vec<_> = channel
        .open()?
        .withdraw(number)?
        .iter()
        .map(u64::to_string)
        .collect();
    if instead.is_empty() {
        println!(
            "Release {number} is withdrawn. The channel has no other release for its sites; publish one."
        );
    } else {
        println!(
            "Release {number} is withdrawn. Sites that run it go to release {}.",
            instead.join(" or ")
        );
    }
    Ok(())
}

fn kilobytes(bytes: u64) -> String {
    format!("{} kB", bytes.div_ceil(1000))
}
