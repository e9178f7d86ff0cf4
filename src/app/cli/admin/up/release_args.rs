//! The options with which a server follows a release channel.

use clap::value_parser;
use coracle_channel::PublicKey;
use coracle_releases::site::Settings;
use coracle_releases::{Source, Window};
use coracle_verbs::release::seconds;
use coracle_verbs::setting_flags;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
#[expect(
    clippy::struct_field_names,
    reason = "they are the names of the options"
)]
pub struct FollowArgs {
    /// On a server: the channel whose releases this site follows. https://…, http://…, oci://REGISTRY/NAME:TAG, a directory, or `hub`.
    #[arg(long, value_name = "URL", requires = "release_key", value_parser = checked::<Source>)]
    release_channel: Option<String>,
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
    /// The local time of day for downloads, such as 22:00-05:00.
    #[arg(long, value_name = "FROM-TO", requires = "release_channel", value_parser = checked::<Window>)]
    release_window: Option<String>,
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
        let Some(channel) = self.release_channel.clone() else {
            return Ok(None);
        };

        let settings = Settings {
            channel,
            keys: self.release_key.iter().map(ToString::to_string).collect(),
            authority: self
                .release_ca_file
                .as_deref()
                .map(setting_flags::read)
                .transpose()?,
            wave: self.release_wave,
            interval_seconds: self.release_interval.unwrap_or(3600),
            hold_alarm_seconds: self.release_hold_alarm.unwrap_or(86_400),
            bytes_per_second: self.release_rate.map(|rate| u64::from(rate) * 1000),
            window: self.release_window.clone(),
        };
        settings.check()?;
        Ok(Some(settings))
    }
}

/// Keeps an option as text, which is how the cluster stores it.
pub fn checked<T: std::str::FromStr>(text: &str) -> Result<String, T::Err> {
    text.parse::<T>().map(|_| text.to_owned())
}
