//! The options of `coracle up` for sign-in with OpenID Connect. They have upstream's names.

use anyhow::{Context, anyhow};
use coracle_api::AuthenticationConfig;
use coracle_object::{decode, documents};
use coracle_verbs::setting_flags::read;
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Sign-in, on servers")]
pub struct SignInArgs {
    /// A file with an AuthenticationConfiguration, for several providers or for expressions.
    #[arg(long, value_name = "FILE", conflicts_with = "oidc_issuer_url")]
    authentication_config: Option<PathBuf>,
    /// Accept the ID tokens of this OpenID Connect provider.
    #[arg(long, value_name = "URL", requires = "oidc_client_id")]
    oidc_issuer_url: Option<String>,
    /// The audience that tokens must have.
    #[arg(long, value_name = "ID", requires = "oidc_issuer_url")]
    oidc_client_id: Option<String>,
    /// The authority of the provider's certificate [default: those of this host].
    #[arg(long, value_name = "FILE", requires = "oidc_issuer_url")]
    oidc_ca_file: Option<PathBuf>,
    /// The claim with the user's name [default: sub].
    #[arg(long, value_name = "CLAIM", requires = "oidc_issuer_url")]
    oidc_username_claim: Option<String>,
    /// Put before names; - for nothing [default: the issuer and #, but nothing before an email].
    #[arg(
        long,
        value_name = "TEXT",
        requires = "oidc_issuer_url",
        allow_hyphen_values = true
    )]
    oidc_username_prefix: Option<String>,
    /// The claim with the user's groups.
    #[arg(long, value_name = "CLAIM", requires = "oidc_issuer_url")]
    oidc_groups_claim: Option<String>,
    /// Put before groups.
    #[arg(long, value_name = "TEXT", requires = "oidc_groups_claim")]
    oidc_groups_prefix: Option<String>,
    /// A claim that tokens must have. May be repeated.
    #[arg(long, value_name = "CLAIM=VALUE", requires = "oidc_issuer_url")]
    oidc_required_claim: Vec<String>,
    /// The algorithms with which tokens may be signed [default: RS256].
    #[arg(
        long,
        value_name = "NAMES",
        value_delimiter = ',',
        requires = "oidc_issuer_url"
    )]
    oidc_signing_algs: Vec<String>,
}

impl SignInArgs {
    pub fn config(&self) -> anyhow::Result<Option<AuthenticationConfig>> {
        if let Some(path) = &self.authentication_config {
            let failed = |why: String| anyhow!("{}: {why}", path.display());
            let file: Option<Value> = documents::single(&read(path)?, decode::typed_yaml)
                .map_err(|error| failed(error.to_string()))?;
            return AuthenticationConfig::new(&file.unwrap_or_default(), &[])
                .map(Some)
                .map_err(failed);
        }
        let Some(url) = &self.oidc_issuer_url else {
            return Ok(None);
        };
        let claim = self.oidc_username_claim.as_deref().unwrap_or("sub");
        let prefix = match (self.oidc_username_prefix.as_deref(), claim) {
            (Some("-"), _) | (None | Some(""), "email") => String::new(),
            (None | Some(""), _) => format!("{url}#"),
            (Some(prefix), _) => prefix.to_owned(),
        };
        let rule = |pair: &String| {
            let (claim, value) = pair
                .split_once('=')
                .context("--oidc-required-claim takes CLAIM=VALUE")?;
            Ok(json!({"claim": claim, "requiredValue": value}))
        };
        let file = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": [{
            "issuer": {"url": url, "audiences": [self.oidc_client_id], "certificateAuthority": self.oidc_ca_file.as_deref().map(read).transpose()?},
            "claimValidationRules": self.oidc_required_claim.iter().map(rule).collect::<anyhow::Result<Vec<_>>>()?,
            "claimMappings": {"username": {"claim": claim, "prefix": prefix}, "groups": {"claim": self.oidc_groups_claim, "prefix": self.oidc_groups_prefix.as_deref().unwrap_or_default()}},
        }]});
        let default = ["RS256".to_owned()];
        let algorithms = if self.oidc_signing_algs.is_empty() {
            &default[..]
        } else {
            &self.oidc_signing_algs
        };
        AuthenticationConfig::new(&file, algorithms)
            .map(Some)
            .map_err(|why| anyhow!("the --oidc options: {why}"))
    }
}
