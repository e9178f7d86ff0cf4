//! The options that make a cluster a hub, or a site of one.

use anyhow::Context;
use coracle_hub::protocol::{HubAddress, KEEP_ALIVE_SECONDS, KEEP_ALIVE_SECONDS_MAX};
use coracle_hub::{HubSettings, Options, SiteSettings};
use coracle_hub_api::Access;
use coracle_records::join_token::text::Token;
use coracle_verbs::release::seconds;
use coracle_verbs::setting_flags;
use coracle_verbs::site::approval::parse_site_name;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Every attempt may try all of them.
const ADDRESSES_MAX: usize = 8;

#[derive(Debug, clap::Args)]
pub struct HubArgs {
    /// On a server: make this cluster a hub, to which other clusters connect as sites.
    #[arg(long)]
    hub: bool,
    /// The hub's address for sites, UDP and TCP [default: port 7444 of all addresses].
    #[arg(long, value_name = "IP:PORT", requires = "hub")]
    hub_listen: Option<SocketAddr>,
    /// Where the hub reads its release channel, if you do not use `coracle release push`. https://…, http://…, oci://REGISTRY/NAME:TAG, or a directory.
    #[arg(long, value_name = "URL", requires = "hub", value_parser = parse_channel)]
    hub_channel: Option<String>,
    /// A site counts as silent after this time without contact [default: 2m].
    #[arg(long, value_name = "DURATION", requires = "hub", value_parser = seconds::<1>)]
    hub_silent_after: Option<u64>,

    /// On a server: make this cluster a site of the hub at HOST or HOST:PORT. Repeat it for each of the hub's servers.
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    hub_address: Vec<HubAddress>,
    /// What `coracle site token create` has printed on the hub.
    #[arg(long, value_name = "TOKEN", requires = "hub_address")]
    hub_token: Option<String>,
    /// A file with that token.
    #[arg(
        long,
        value_name = "FILE",
        requires = "hub_address",
        conflicts_with = "hub_token"
    )]
    hub_token_file: Option<PathBuf>,
    /// The name that this site proposes when it enrols [default: this node's name].
    #[arg(long, value_name = "NAME", requires = "hub_address", value_parser = parse_site_name)]
    site_name: Option<String>,
    /// The most that the hub's users may do at this site: none, view or admin [default: none].
    #[arg(long, value_name = "LEVEL", requires = "hub_address")]
    hub_access: Option<Access>,
    /// The time between this site's keep-alives, up to 1m [default: 25s].
    #[arg(long, value_name = "DURATION", requires = "hub_address", value_parser = seconds::<1>)]
    hub_keep_alive: Option<u64>,
}

impl HubArgs {
    pub fn options(
        &self,
        is_agent: bool,
        node_name: &str,
        data_dir: &Path,
    ) -> Result<Options, anyhow::Error> {
        let is_site = !self.hub_address.is_empty();
        anyhow::ensure!(
            !is_agent || !(self.hub || is_site),
            "--hub and --hub-address work only on a server"
        );
        anyhow::ensure!(
            !self.hub || self.hub_access != Some(Access::Admin),
            "a hub allows at most --hub-access view, because its administrators can reach all its sites"
        );

        Ok(Options {
            hub: self.hub.then(|| self.hub_settings()),
            site: is_site
                .then(|| self.site_settings(node_name, data_dir))
                .transpose()?,
        })
    }

    fn hub_settings(&self) -> HubSettings {
        let defaults = HubSettings::default();
        HubSettings {
            listen: self.hub_listen.unwrap_or(defaults.listen),
            channel: self.hub_channel.clone(),
            silent_after_seconds: self
                .hub_silent_after
                .unwrap_or(defaults.silent_after_seconds),
        }
    }

    fn site_settings(
        &self,
        node_name: &str,
        data_dir: &Path,
    ) -> Result<SiteSettings, anyhow::Error> {
        let keep_alive_seconds = self.hub_keep_alive.unwrap_or(KEEP_ALIVE_SECONDS);
        anyhow::ensure!(
            keep_alive_seconds <= KEEP_ALIVE_SECONDS_MAX,
            "--hub-keep-alive: at most {KEEP_ALIVE_SECONDS_MAX} seconds"
        );
        anyhow::ensure!(
            self.hub_address.len() <= ADDRESSES_MAX,
            "--hub-address: at most {ADDRESSES_MAX} addresses"
        );

        let token = match self.token() {
            Ok(token) => token.to_string(),
            // A deleted or damaged file must not keep an unattended site from starting.
            Err(error) if coracle_hub::supervisor::has_stored_options(data_dir) => {
                tracing::warn!("{error:#}; using the token that the cluster has stored");
                String::new()
            }
            Err(error) => return Err(error),
        };

        Ok(SiteSettings {
            addresses: self.hub_address.iter().map(ToString::to_string).collect(),
            token,
            name: coracle_hub::site_name(self.site_name.as_deref().unwrap_or(node_name)),
            access: self.hub_access.unwrap_or_default(),
            keep_alive_seconds,
        })
    }

    pub(super) fn token(&self) -> Result<Token, anyhow::Error> {
        let text = match &self.hub_token_file {
            Some(file) => setting_flags::read(file).context("--hub-token-file")?,
            None => self.hub_token.clone().context(
                "--hub-address needs --hub-token or --hub-token-file; run `coracle site token create` on the hub",
            )?,
        };
        let token = text.parse().ok();
        token.context("the hub's token is incomplete; expected K…::abc123.… as printed by `coracle site token create`")
    }
}

fn parse_channel(text: &str) -> Result<String, String> {
    if text == "hub" {
        return Err(
            "a hub reads its channel from a directory, a web server or a registry".to_owned(),
        );
    }
    super::release_args::checked::<coracle_releases::Source>(text)
        .map_err(|error| format!("{error:#}"))
}
