//! `coracle release`: builds signed releases for sites; and the options with which a server follows them.

use clap::{Subcommand, value_parser};
use coracle_kubectl::Outcome;
use coracle_releases::{Contents, PublicKey, Settings, SigningKey, Source, Window};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

#[derive(Debug, clap::Args)]
pub struct ReleaseArgs {
    #[command(subcommand)]
    verb: ReleaseVerb,
}

#[derive(Debug, Subcommand)]
enum ReleaseVerb {
    /// Create the key of a channel, and print its public half for the sites' --release-key.
    Keygen { file: PathBuf },
    /// Add a release with the objects of a manifests folder to a channel.
    Build {
        manifests: PathBuf,
        #[command(flatten)]
        channel: ChannelArgs,
        /// An uncompressed archive from `docker save` that goes along. May be repeated.
        #[arg(long, value_name = "FILE")]
        image: Vec<PathBuf>,
        /// A newer coracle, to which sites upgrade once the release is ready. One for each architecture.
        #[arg(long, value_name = "FILE")]
        binary: Vec<PathBuf>,
        /// The percentage of sites that take it.
        #[arg(long, default_value_t = 100, value_parser = value_parser!(u8).range(..=100))]
        share: u8,
        /// A site undoes the release if its workloads are not ready after this time, such as 10m. A number means seconds.
        #[arg(long, value_name = "DURATION", default_value_t = 600, value_parser = seconds::<0>)]
        ready_within: u64,
        /// They must stay ready for this long.
        #[arg(long, value_name = "DURATION", default_value_t = 60, value_parser = seconds::<0>)]
        stable_for: u64,
    },
    /// Change the percentage of sites that take the newest release. Sites that have it keep it.
    Share {
        #[arg(value_parser = value_parser!(u8).range(..=100))]
        percent: u8,
        #[command(flatten)]
        channel: ChannelArgs,
    },
}

#[derive(Debug, clap::Args)]
struct ChannelArgs {
    /// The channel's directory. Copy it to a web server, a registry or a stick.
    #[arg(long, value_name = "DIR")]
    channel: PathBuf,
    /// From `coracle release keygen`.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
}

pub fn run(args: ReleaseArgs) -> Outcome {
    match args.verb {
        ReleaseVerb::Keygen { file } => println!("{}", SigningKey::create(&file)?.public()),
        ReleaseVerb::Build {
            manifests,
            channel,
            image,
            binary,
            share,
            ready_within,
            stable_for,
        } => {
            for path in &binary {
                coracle_upgrade::Binary::read(path)?;
            }
            let contents = Contents {
                manifests,
                images: image,
                binaries: binary,
                share,
                ready_within_seconds: ready_within,
                stable_for_seconds: stable_for,
            };
            println!(
                "{}",
                coracle_releases::build(
                    &channel.channel,
                    &SigningKey::read(&channel.key)?,
                    &contents
                )?
            );
        }
        ReleaseVerb::Share { percent, channel } => {
            let number = coracle_releases::set_share(
                &channel.channel,
                &SigningKey::read(&channel.key)?,
                percent,
            )?;
            println!("Release {number} is for {percent} % of the sites.");
        }
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Debug, clap::Args)]
#[expect(
    clippy::struct_field_names,
    reason = "they are the names of the options"
)]
pub struct FollowArgs {
    /// On one server: the channel whose releases this site follows. https://…, http://…, oci://REGISTRY/NAME:TAG, or a directory.
    #[arg(long, value_name = "URL", requires = "release_key")]
    release_channel: Option<Source>,
    /// What `coracle release keygen` has printed. May be repeated.
    #[arg(long, value_name = "KEY", requires = "release_channel")]
    release_key: Vec<PublicKey>,
    /// This site takes releases whose share is at least this, from 1 to 100 [default: at random, once].
    #[arg(long, value_name = "PERCENT", requires = "release_channel", value_parser = value_parser!(u8).range(1..=100))]
    release_wave: Option<u8>,
    /// The time between two looks at the channel [default: 3600].
    #[arg(long, value_name = "DURATION", requires = "release_channel", value_parser = seconds::<1>)]
    release_interval: Option<u64>,
    /// The most that a release is downloaded at, in kB a second.
    #[arg(long, value_name = "KB", requires = "release_channel", value_parser = value_parser!(u32).range(1..))]
    release_rate: Option<u32>,
    /// The time of day for downloads, such as 22:00-05:00.
    #[arg(long, value_name = "FROM-TO", requires = "release_channel")]
    release_window: Option<Window>,
    /// Also trust this certificate authority for the channel's web server. A registry's is named in registries.yaml.
    #[arg(long, value_name = "FILE", requires = "release_channel")]
    release_ca_file: Option<PathBuf>,
    /// Somebody must act when Leases have held releases back for this long [default: 86400].
    #[arg(long, value_name = "DURATION", requires = "release_channel", value_parser = seconds::<0>)]
    release_hold_alarm: Option<u64>,
}

impl FollowArgs {
    pub fn settings(&self, is_agent: bool) -> Result<Option<Settings>, anyhow::Error> {
        anyhow::ensure!(
            !is_agent || self.release_channel.is_none(),
            "--release-channel works only on a server"
        );
        anyhow::ensure!(
            self.release_ca_file.is_none() || matches!(self.release_channel, Some(Source::Web(_))),
            "--release-ca-file works only for a channel on a web server"
        );
        let authority = self
            .release_ca_file
            .as_deref()
            .map(super::up::sign_in_args::read);
        let trust = coracle_client::outside::Trust::adding(authority.transpose()?.as_deref())
            .map_err(|why| anyhow::anyhow!("--release-ca-file: {why}"))?;

        Ok(self.release_channel.clone().map(|source| Settings {
            source,
            trust,
            hold_alarm: Duration::from_secs(self.release_hold_alarm.unwrap_or(86_400)),
            keys: self.release_key.clone(),
            place: self.release_wave.map(|wave| wave - 1),
            interval: Duration::from_secs(self.release_interval.unwrap_or(3600)),
            bytes_per_second: self.release_rate.map(|rate| u64::from(rate) * 1000),
            window: self.release_window,
        }))
    }
}

/// Parses a duration, or a number of seconds.
fn seconds<const MIN: u64>(text: &str) -> Result<u64, anyhow::Error> {
    let seconds = match text.parse() {
        Ok(seconds) => seconds,
        Err(_) => coracle_object::duration::parse_non_negative_ms(text)
            .map_err(anyhow::Error::msg)?
            .unsigned_abs()
            .div_ceil(1000),
    };
    anyhow::ensure!(
        (MIN..=u32::MAX.into()).contains(&seconds),
        "it must be between {MIN} and {} seconds",
        u32::MAX
    );
    Ok(seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_a_duration_or_seconds() {
        let parsed = ["600", "10m", "1ms", "0", "-1s", "soon", "4294967296"]
            .map(|text| seconds::<1>(text).ok());
        assert_eq!(
            parsed,
            [Some(600), Some(600), Some(1), None, None, None, None]
        );
    }
}
