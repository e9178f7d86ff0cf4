//! The `--release` options of a server. They are stored in the cluster, so that any server can take over.

use crate::download::Window;
use crate::source::{HUB, Source};
use coracle_channel::PublicKey;
use coracle_client::outside::Trust;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Three failed checks are no accident, unless they follow each other within seconds.
const ALARM_AFTER_CHECKS: u64 = 3;
const ALARM_SECONDS_MIN: u64 = 60;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Settings {
    pub channel: String,
    pub keys: Vec<String>,
    /// A further certificate authority for a web server, in PEM.
    pub authority: Option<String>,
    /// From 1 to 100. `None`: chosen at random, once.
    pub wave: Option<u8>,
    pub interval_seconds: u64,
    pub hold_alarm_seconds: u64,
    pub bytes_per_second: Option<u64>,
    pub window: Option<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("--release-{option}: {cause}")]
pub struct InvalidSetting {
    option: &'static str,
    cause: String,
}

/// The parsed form of the settings that are stored as text.
pub(super) struct ChannelAccess {
    pub source: Source,
    pub trust: Trust,
    pub keys: Vec<PublicKey>,
    pub window: Option<Window>,
}

fn invalid<E: ToString>(option: &'static str) -> impl Fn(E) -> InvalidSetting {
    move |cause| InvalidSetting {
        option,
        cause: cause.to_string(),
    }
}

impl Settings {
    pub fn check(&self) -> Result<(), InvalidSetting> {
        let access = self.access()?;
        if self.authority.is_some() && !matches!(access.source, Source::Web(_)) {
            return Err(invalid("ca-file")(
                "it works only for a channel on a web server",
            ));
        }
        Ok(())
    }

    pub(super) fn access(&self) -> Result<ChannelAccess, InvalidSetting> {
        let keys: Result<Vec<PublicKey>, _> = self.keys.iter().map(|key| key.parse()).collect();
        Ok(ChannelAccess {
            source: self.channel.parse().map_err(invalid("channel"))?,
            trust: Trust::adding(self.authority.as_deref()).map_err(invalid("ca-file"))?,
            keys: keys.map_err(invalid("key"))?,
            window: self
                .window
                .as_deref()
                .map(str::parse)
                .transpose()
                .map_err(invalid("window"))?,
        })
    }

    pub fn follows_hub(&self) -> bool {
        self.channel == HUB
    }

    pub(super) fn interval(&self) -> Duration {
        Duration::from_secs(self.interval_seconds.max(1))
    }

    /// How long an error may keep the site behind before somebody must act.
    pub(super) fn error_alarm_seconds(&self) -> u64 {
        (ALARM_AFTER_CHECKS * self.interval_seconds).max(ALARM_SECONDS_MIN)
    }
}
