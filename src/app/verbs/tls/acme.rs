//! `coracle tls acme`: merges flags and files into the stored settings.

use super::consent::Consent;
use crate::setting_changes::SettingChanges;
use crate::setting_flags::{Given, merge, merge_list, or_empty, read, sets};
use anyhow::{Context, anyhow, bail, ensure};
use coracle_certificates::credentials::{self, CredentialError};
use coracle_certificates::settings::{
    Acme, CLOUDFLARE_API, Cloudflare, DnsProvider, ExternalAccount, LETS_ENCRYPT,
    LETS_ENCRYPT_STAGING, Rfc2136,
};
use coracle_client::outside::{Trust, Url};
use coracle_object::names::check_subdomain;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

const DNS_PORT: u16 = 53;
const RFC2136_FLAGS: [&str; 2] = ["rfc2136_server", "tsig_key_file"];

#[derive(Debug, clap::Args)]
#[command(
    after_help = "A setting that you leave out keeps its value. An empty value clears it.\n\
    Without a DNS provider it uses HTTP-01: the authority must reach port 80 of a server's ingress."
)]
pub struct AcmeArgs {
    /// Agree to the authority's terms of service. Required for each new authority.
    #[arg(long)]
    agree_tos: bool,
    /// The account's contact address.
    #[arg(long, value_name = "ADDRESS", value_parser = or_empty(parse_email))]
    email: Option<Given<String>>,
    /// The authority's directory; at first Let's Encrypt.
    #[arg(long, value_name = "URL", value_parser = or_empty(parse_url))]
    directory: Option<Given<String>>,
    /// Use Let's Encrypt's staging directory, whose certificates no browser trusts. `=false` leaves it again.
    #[arg(long, conflicts_with = "directory", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    staging: Option<bool>,
    /// Order certificates of this profile of the authority, such as shortlived.
    #[arg(long, value_name = "NAME")]
    profile: Option<Given<String>>,
    /// Also trust this certificate authority for HTTPS to the directory and the DNS provider.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<Given<PathBuf>>,
    /// The key ID of an external account binding.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    eab_key_id: Option<Given<String>>,
    /// The file with its HMAC key, in base64.
    #[arg(long, value_name = "FILE")]
    eab_key_file: Option<Given<PathBuf>>,
    /// Use DNS-01 at Cloudflare, with the API token in this file.
    #[arg(long, value_name = "FILE", conflicts_with_all = RFC2136_FLAGS)]
    cloudflare_token_file: Option<Given<PathBuf>>,
    /// Another address for Cloudflare's API, including /client/v4.
    #[arg(long, value_name = "URL", value_parser = or_empty(parse_url), conflicts_with_all = RFC2136_FLAGS)]
    cloudflare_api: Option<Given<String>>,
    /// Use DNS-01 by dynamic updates at this DNS server.
    #[arg(long, value_name = "HOST[:PORT]", value_parser = or_empty(parse_server))]
    rfc2136_server: Option<Given<Server>>,
    /// The file with the key for those updates, from `tsig-keygen` or `keymgr -t`.
    #[arg(long, value_name = "FILE")]
    tsig_key_file: Option<Given<PathBuf>>,
    /// Look up CNAME records and name servers here. Can be repeated; at first the leader's resolvers.
    #[arg(long, value_name = "IP[:PORT]", value_delimiter = ',', value_parser = or_empty(parse_address))]
    dns_resolver: Vec<Given<SocketAddr>>,
    #[command(flatten)]
    pub consent: Consent,
}

#[derive(Debug, Clone)]
struct Server {
    host: String,
    port: u16,
}

fn parse_email(text: &str) -> Result<String, &'static str> {
    let address = text.trim().trim_start_matches("mailto:");
    match address.split_once('@') {
        Some((user, domain))
            if !user.is_empty()
                && !user.contains([' ', ','])
                && check_subdomain(&domain.to_ascii_lowercase()).is_ok() =>
        {
            Ok(address.to_owned())
        }
        _ => Err("expected one e-mail address"),
    }
}

fn parse_url(text: &str) -> Result<String, &'static str> {
    let is_usable = |url: &Url| {
        url.scheme() == "https"
            && url.password().is_none()
            && url.as_str().parse::<http::Uri>().is_ok()
    };
    let url = Url::parse(text).ok().filter(is_usable);
    url.map(String::from)
        .ok_or("expected a URL that starts with https:// and has no password")
}

fn parse_address(text: &str) -> Result<SocketAddr, &'static str> {
    let without_port = |_| {
        text.trim_matches(['[', ']'])
            .parse()
            .map(|address| SocketAddr::new(address, DNS_PORT))
    };
    text.parse()
        .or_else(without_port)
        .map_err(|_| "expected an IP address, with or without a port")
}

fn parse_server(text: &str) -> Result<Server, &'static str> {
    const EXPECTED: &str = "expected a host name or an IP address, with or without a port";
    if let Ok(address) = parse_address(text) {
        return Ok(Server {
            host: address.ip().to_string(),
            port: address.port(),
        });
    }

    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, port.parse().map_err(|_| EXPECTED)?),
        None => (text, DNS_PORT),
    };
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    check_subdomain(&host).map_err(|_| EXPECTED)?;
    Ok(Server { host, port })
}

fn read_credential<T>(
    file: Option<Given<PathBuf>>,
    parse: fn(&str) -> Result<T, CredentialError>,
) -> Result<Option<Given<T>>, anyhow::Error> {
    let read = |path: &Path| parse(&read(path)?).with_context(|| path.display().to_string());
    file.map(|file| file.read(read)).transpose()
}

fn read_authority(path: &Path) -> Result<String, anyhow::Error> {
    let bundle = read(path)?;
    Trust::adding(Some(&bundle)).map_err(|why| anyhow!("{}: {why}", path.display()))?;
    Ok(bundle)
}

fn has_same_origin(first: &str, second: &str) -> bool {
    let origin = |url| Url::parse(url).ok().map(|url| url.origin());
    origin(first) == origin(second)
}

fn clears<T>(flag: Option<&Given<T>>) -> bool {
    matches!(flag, Some(Given(None)))
}

fn cloudflare(acme: &Acme) -> Option<&Cloudflare> {
    match &acme.dns {
        Some(DnsProvider::Cloudflare(cloudflare)) => Some(cloudflare),
        _ => None,
    }
}

fn rfc2136(acme: &Acme) -> Option<&Rfc2136> {
    match &acme.dns {
        Some(DnsProvider::Rfc2136(server)) => Some(server),
        _ => None,
    }
}

impl AcmeArgs {
    /// A stored credential is kept only for the host that it was given for.
    pub fn merge(mut self, stored: Option<&Acme>) -> Result<Acme, anyhow::Error> {
        let stored_directory = stored.map(|old| old.directory.clone());
        let directory = match self.staging {
            Some(true) => Some(LETS_ENCRYPT_STAGING.to_owned()),
            Some(false) => stored_directory.filter(|old| old != LETS_ENCRYPT_STAGING),
            None => merge(self.directory.take(), stored_directory),
        };
        let directory = directory.unwrap_or_else(|| LETS_ENCRYPT.to_owned());

        let old = stored.cloned().unwrap_or_default();
        ensure!(
            self.agree_tos || directory == old.directory,
            "read the authority's terms of service, and agree to them with --agree-tos"
        );

        let external_account = self.merge_account(&old, &directory)?;
        let dns = if self.cloudflare_token_file.is_some() || self.cloudflare_api.is_some() {
            let new = self.merge_cloudflare(cloudflare(&old))?;
            let other = || rfc2136(&old).cloned().map(DnsProvider::Rfc2136);
            new.map(DnsProvider::Cloudflare).or_else(other)
        } else {
            let new = self.merge_rfc2136(rfc2136(&old))?;
            let other = || cloudflare(&old).cloned().map(DnsProvider::Cloudflare);
            new.map(DnsProvider::Rfc2136).or_else(other)
        };
        ensure!(
            dns.is_some() || self.dns_resolver.iter().all(|given| given.0.is_none()),
            "--dns-resolver needs --cloudflare-token-file or --rfc2136-server"
        );

        let ca_bundle = self.ca_file.map(|file| file.read(read_authority));
        Ok(Acme {
            directory,
            email: merge(self.email, old.email),
            profile: merge(self.profile, old.profile),
            ca_bundle: merge(ca_bundle.transpose()?, old.ca_bundle),
            external_account,
            dns,
            resolvers: merge_list(self.dns_resolver, old.resolvers),
        })
    }

    fn merge_account(
        &mut self,
        old: &Acme,
        directory: &str,
    ) -> Result<Option<ExternalAccount>, anyhow::Error> {
        let id = self.eab_key_id.take();
        let key = read_credential(self.eab_key_file.take(), credentials::external_account_key)?;
        let is_cleared = clears(id.as_ref()) || clears(key.as_ref());
        let stored = old.external_account.clone().filter(|_| !is_cleared);
        ensure!(
            stored.is_none() || key.is_some() || has_same_origin(&old.directory, directory),
            "the stored external account belongs to {}; give --eab-key-id and --eab-key-file for the new authority, or clear it with --eab-key-id ''",
            old.directory
        );

        let (old_id, old_key) = stored.map(|account| (account.id, account.key)).unzip();
        match (merge(id, old_id), merge(key, old_key)) {
            (Some(id), Some(key)) => Ok(Some(ExternalAccount { id, key })),
            (None, None) => Ok(None),
            _ => bail!("an external account needs both --eab-key-id and --eab-key-file"),
        }
    }

    fn merge_cloudflare(
        &mut self,
        old: Option<&Cloudflare>,
    ) -> Result<Option<Cloudflare>, anyhow::Error> {
        let has_api = sets(self.cloudflare_api.as_ref());
        let api = merge(self.cloudflare_api.take(), old.map(|old| old.api.clone()));
        let api = api.unwrap_or_else(|| CLOUDFLARE_API.to_owned());
        let token = read_credential(self.cloudflare_token_file.take(), credentials::api_token)?;
        ensure!(
            token.is_some() || old.is_none_or(|old| has_same_origin(&old.api, &api)),
            "the stored token is not sent to another host; give --cloudflare-token-file again"
        );

        let token = merge(token, old.map(|old| old.token.clone()));
        ensure!(
            token.is_some() || !has_api,
            "--cloudflare-api needs --cloudflare-token-file"
        );
        Ok(token.map(|token| Cloudflare { api, token }))
    }

    fn merge_rfc2136(&mut self, old: Option<&Rfc2136>) -> Result<Option<Rfc2136>, anyhow::Error> {
        let server = self.rfc2136_server.take();
        let key = read_credential(self.tsig_key_file.take(), credentials::tsig_key)?;
        let old = old.filter(|_| !clears(server.as_ref()) && !clears(key.as_ref()));

        let old_server = old.map(|old| Server {
            host: old.host.clone(),
            port: old.port,
        });
        let server = merge(server, old_server);
        let old = old.filter(|old| server.as_ref().is_some_and(|new| new.host == old.host));
        match (server, merge(key, old.map(|old| old.key.clone()))) {
            (Some(Server { host, port }), Some(key)) => Ok(Some(Rfc2136 { host, port, key })),
            (None, None) => Ok(None),
            _ => bail!("a new DNS server needs both --rfc2136-server and --tsig-key-file"),
        }
    }
}

pub fn changes(old: &Acme, new: &Acme) -> SettingChanges {
    let mut changes = SettingChanges::default();
    let old_directory = Some(&old.directory).filter(|directory| !directory.is_empty());
    changes.value("directory", old_directory, Some(&new.directory));
    changes.value("email", old.email.as_ref(), new.email.as_ref());
    changes.value("profile", old.profile.as_ref(), new.profile.as_ref());
    changes.secret("ca-file", old.ca_bundle.as_ref(), new.ca_bundle.as_ref());

    let [before, after] = [old, new].map(|acme| acme.external_account.as_ref());
    changes.value(
        "eab-key-id",
        before.map(|old| &old.id),
        after.map(|new| &new.id),
    );
    changes.secret(
        "eab-key-file",
        before.map(|old| &old.key),
        after.map(|new| &new.key),
    );

    let [before, after] = [old, new].map(cloudflare);
    changes.value(
        "cloudflare-api",
        before.map(|old| &old.api),
        after.map(|new| &new.api),
    );
    changes.secret(
        "cloudflare-token-file",
        before.map(|old| &old.token),
        after.map(|new| &new.token),
    );

    let [before, after] = [old, new].map(rfc2136);
    let address = |server: &Rfc2136| format!("{}:{}", server.host, server.port);
    changes.value("rfc2136-server", before.map(address), after.map(address));
    changes.secret(
        "tsig-key-file",
        before.map(|old| &old.key),
        after.map(|new| &new.key),
    );
    changes.list("dns-resolver", &old.resolvers, &new.resolvers);
    changes
}

pub fn describe(acme: &Acme) -> String {
    let challenge = match &acme.dns {
        None => "HTTP-01 on port 80".to_owned(),
        Some(DnsProvider::Cloudflare(_)) => "DNS-01 at Cloudflare".to_owned(),
        Some(DnsProvider::Rfc2136(server)) => {
            format!("DNS-01 at {} with the key {}", server.host, server.key.name)
        }
    };
    let profile = acme.profile.as_ref().map_or_else(String::new, |profile| {
        format!(" New and renewed ones have the profile {profile}.")
    });
    format!(
        "Public names get certificates from {}, by {challenge}.{profile}",
        acme.directory
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, FromArgMatches};

    #[test]
    fn omitted_settings_stay_and_credentials_stay_with_their_hosts() {
        let old = Acme {
            directory: LETS_ENCRYPT_STAGING.to_owned(),
            email: Some("a@a.test".to_owned()),
            external_account: Some(ExternalAccount {
                id: "shop".to_owned(),
                key: vec![1],
            }),
            dns: Some(DnsProvider::Cloudflare(Cloudflare {
                api: CLOUDFLARE_API.to_owned(),
                token: "sesame".to_owned(),
            })),
            ..Acme::default()
        };
        let outcome = |line: &str| -> Result<String, anyhow::Error> {
            let command = AcmeArgs::augment_args(clap::Command::new("acme").no_binary_name(true));
            let args = AcmeArgs::from_arg_matches(&command.try_get_matches_from(line.split(' '))?)?;
            let text = changes(&old, &args.merge(Some(&old))?).to_string();
            assert!(!text.contains("sesame"));
            let names: Vec<_> = text
                .lines()
                .filter_map(|line| Some(line.split_once(':')?.0))
                .collect();
            Ok(names.join(" "))
        };

        for (line, changed) in [
            ("--agree-tos", ""),
            ("--rfc2136-server=", ""),
            ("--profile=short --email=", "email profile"),
            (
                "--cloudflare-token-file=",
                "cloudflare-api cloudflare-token-file",
            ),
            (
                "--agree-tos --staging=false --eab-key-id=",
                "directory eab-key-id eab-key-file",
            ),
        ] {
            assert_eq!(outcome(line).unwrap(), changed, "{line}");
        }
        for (line, why) in [
            ("--staging=false", "--agree-tos"),
            ("--agree-tos --directory=https://b.test", "external account"),
            ("--cloudflare-api=https://b.test", "another host"),
            ("--rfc2136-server=b.test", "--tsig-key-file"),
            (
                "--cloudflare-token-file= --dns-resolver=192.0.2.1",
                "--dns-resolver needs",
            ),
        ] {
            let error = outcome(line).unwrap_err().to_string();
            assert!(error.contains(why), "{line}: {error}");
        }
    }
}
