//! `coracle release site`: the values and secrets of each site.

use super::location::Location;
use super::sealing_key::{self, Fingerprint};
use super::{ChannelArgs, list};
use crate::setting_changes::SettingChanges;
use anyhow::Context;
use coracle_channel::publish::{self, ListedSite, PublishError, SiteChange, VALUE_BYTES_MAX};
use coracle_channel::{SigningKey, SitePublicKey};
use coracle_hub_api::checkout::Scope;
use coracle_hub_api::report::Report;
use coracle_kubectl::connect::ClientArgs;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

#[derive(Debug, clap::Subcommand)]
pub enum SiteVerb {
    /// Add a site under a name of your choice.
    Add {
        #[command(flatten)]
        target: SiteArgs,
        /// What `coracle release site-key` prints at the site [default: the key that the hub names, once you confirm it].
        #[arg(conflicts_with = "fingerprint")]
        site_key: Option<SitePublicKey>,
        #[command(flatten)]
        confirmation: ConfirmationArgs,
        /// Replace the hub's channel by a new one with only this site. For a lost or wrongly signed one.
        #[arg(long, conflicts_with = "channel")]
        start_over: bool,
    },
    /// Set values for a site. Anybody who can read the channel can read them.
    Set {
        #[command(flatten)]
        target: SiteArgs,
        #[arg(value_name = "NAME=VALUE", required = true, value_parser = assignment)]
        values: Vec<(String, String)>,
        #[command(flatten)]
        entry: EntryArgs,
    },
    /// Encrypt a secret that only this site can read. It comes from standard input, without its last line break.
    Seal {
        #[command(flatten)]
        target: SiteArgs,
        /// The name that the release declares with --secret.
        name: String,
        /// Take the exact content of this file instead.
        #[arg(long, value_name = "FILE")]
        from_file: Option<PathBuf>,
        #[command(flatten)]
        entry: EntryArgs,
    },
    /// Remove values or secrets of a site.
    Unset {
        #[command(flatten)]
        target: SiteArgs,
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
    /// Remove a site with its values and secrets.
    Remove(SiteArgs),
    /// List the sites, their values, and the names that they lack.
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
}

#[derive(Debug, clap::Args)]
pub struct SiteArgs {
    /// The site's name in the channel.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    site: String,
    #[command(flatten)]
    channel: ChannelArgs,
}

#[derive(Debug, Default, clap::Args)]
pub struct ConfirmationArgs {
    /// Take the site's key from the hub if it begins like this: 24 or more digits of `coracle release site-key` at the site.
    #[arg(long, value_name = "DIGITS", conflicts_with = "channel")]
    fingerprint: Option<Fingerprint>,
}

#[derive(Debug, Default, clap::Args)]
pub struct EntryArgs {
    #[command(flatten)]
    confirmation: ConfirmationArgs,
    /// Also change the existing releases, for a site that could apply none. At a hub, its report decides that.
    #[arg(long, requires = "channel")]
    amend: bool,
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("it must be NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn read_secret(file: Option<&Path>) -> Result<Vec<u8>, anyhow::Error> {
    // Enough to see that it is too long.
    let limit = 2 * VALUE_BYTES_MAX as u64;
    let mut secret = Vec::new();
    if let Some(path) = file {
        std::fs::File::open(path)
            .and_then(|file| file.take(limit).read_to_end(&mut secret))
            .with_context(|| path.display().to_string())?;
        return Ok(secret);
    }

    if io::stdin().is_terminal() {
        eprintln!("Type the secret, then Enter and Ctrl-D. It will be visible.");
    }
    io::stdin().take(limit).read_to_end(&mut secret)?;
    let line = secret
        .strip_suffix(b"\r\n")
        .or_else(|| secret.strip_suffix(b"\n"));
    Ok(line.unwrap_or(&secret).to_vec())
}

pub async fn run(verb: SiteVerb, client: &ClientArgs) -> Result<(), anyhow::Error> {
    let (target, entry, change) = match verb {
        SiteVerb::List(args) => return list::sites(&args, client).await,
        SiteVerb::Add {
            target,
            site_key,
            confirmation,
            start_over,
        } => {
            let scope = if start_over {
                Scope::Nothing
            } else {
                Scope::Metadata
            };
            return Editor::open(target, client, scope)
                .await?
                .add(site_key, &confirmation)
                .await;
        }
        SiteVerb::Set {
            target,
            values,
            entry,
        } => (target, entry, SiteChange::Set(values.into_iter().collect())),
        SiteVerb::Seal {
            target,
            name,
            from_file,
            entry,
        } => {
            anyhow::ensure!(
                !name.contains('='),
                "give only the name here, and the secret on standard input or with --from-file"
            );
            let secret = read_secret(from_file.as_deref())?;
            (target, entry, SiteChange::Seal { name, secret })
        }
        SiteVerb::Unset { target, names } => {
            (target, EntryArgs::default(), SiteChange::Unset(names))
        }
        SiteVerb::Remove(target) => (target, EntryArgs::default(), SiteChange::Remove),
    };
    Editor::open(target, client, Scope::Metadata)
        .await?
        .change(change, &entry)
        .await
}

fn changes(old: &ListedSite, change: &SiteChange) -> SettingChanges {
    let mut changes = SettingChanges::default();
    let removed: Vec<&String> = match change {
        SiteChange::Add(_) | SiteChange::ReplaceKey(_) => Vec::new(),
        SiteChange::Set(values) => {
            for (name, value) in values {
                changes.value(name, old.values.get(name), Some(value));
            }
            Vec::new()
        }
        SiteChange::Seal { name, .. } => {
            // The publisher cannot read the old secret, so each new one differs.
            let is_known = old.secrets.contains(name) || old.values.contains_key(name);
            changes.secret(name, is_known.then_some("old"), Some("new"));
            Vec::new()
        }
        SiteChange::Unset(names) => names.iter().collect(),
        SiteChange::Remove => old.values.keys().chain(&old.secrets).collect(),
    };

    for name in removed {
        changes.value(name, old.values.get(name), None);
        changes.secret(name, old.secrets.contains(name).then_some(()), None);
    }
    changes
}

/// Changes one site's entry.
struct Editor {
    site: String,
    key: SigningKey,
    location: Location,
    /// The site's, if the channel is at a hub.
    report: Option<Report>,
}

impl Editor {
    async fn open(
        args: SiteArgs,
        client: &ClientArgs,
        scope: Scope,
    ) -> Result<Editor, anyhow::Error> {
        let key = SigningKey::read(&args.channel.key)?;
        let location = Location::open(args.channel.channel.as_deref(), client, scope).await?;
        let mut report = None;
        if location.is_hub() {
            report = Some(sealing_key::report_of(&args.site, client).await?);
        }
        Ok(Editor {
            site: args.site,
            key,
            location,
            report,
        })
    }

    /// The site's entry in the signed channel.
    fn entry(&self) -> Result<Option<ListedSite>, anyhow::Error> {
        let sites = match publish::list_sites(self.location.root(), Some(self.key.public())) {
            Err(PublishError::NoChannel(_)) => Vec::new(),
            sites => sites.map_err(|error| self.location.explain(error))?,
        };
        Ok(sites.into_iter().find(|site| site.name == self.site))
    }

    /// Takes the hub's key for a new site. A signed key changes only with the fingerprint of its successor.
    fn enrol(&self, report: &Report, confirmation: &ConfirmationArgs) -> Result<(), anyhow::Error> {
        let site = &self.site;
        let fingerprint = confirmation.fingerprint.as_ref();
        let change = match self.entry()?.map(|entry| entry.key) {
            None => SiteChange::Add(sealing_key::confirmed(site, report, fingerprint)?),
            Some(signed) if fingerprint.is_some_and(|given| !given.matches(&signed)) => {
                let key = sealing_key::confirmed(site, report, fingerprint)?;
                eprintln!(
                    "The site {site} gets a new key. Its values stay; seal each of its secrets again."
                );
                SiteChange::ReplaceKey(key)
            }
            Some(signed) => {
                anyhow::ensure!(
                    fingerprint.is_some()
                        || report.sealing_key.is_empty()
                        || report.sealing_key == signed,
                    "the hub names another sealing key for {site} than the channel has. If its board was replaced, confirm the new key with --fingerprint, from `coracle release site-key` at the site"
                );
                return Ok(());
            }
        };
        self.location
            .creator(self.key.clone())?
            .change_site(site, change)?;
        Ok(())
    }

    async fn add(
        self,
        key: Option<SitePublicKey>,
        confirmation: &ConfirmationArgs,
    ) -> Result<(), anyhow::Error> {
        match (key, &self.report) {
            (Some(key), _) => {
                let publisher = self.location.creator(self.key.clone())?;
                publisher.change_site(&self.site, SiteChange::Add(key))?;
            }
            (None, Some(report)) => self.enrol(report, confirmation)?,
            (None, None) => {
                anyhow::bail!("add the key that `coracle release site-key` prints at the site")
            }
        }

        self.location.publish().await?;
        println!("Added the site {}.", self.site);
        Ok(())
    }

    /// The serial of the running release, if the site may have failed with later ones because of its values.
    fn stuck_at(&self) -> Option<u64> {
        let release = self.report.as_ref()?.release.as_ref()?;
        match release.running {
            None => Some(0),
            Some(running) => release.undone.map(|_| running.serial),
        }
    }

    async fn change(self, change: SiteChange, entry: &EntryArgs) -> Result<(), anyhow::Error> {
        if let Some(report) = &self.report
            && matches!(change, SiteChange::Set(_) | SiteChange::Seal { .. })
        {
            self.enrol(report, &entry.confirmation)?;
        }

        let running = if entry.amend {
            Some(0)
        } else {
            self.stuck_at()
        };
        let changes = self.entry()?.map(|old| changes(&old, &change));
        let publisher = self.location.publisher(self.key, None)?;
        let is_in_newest = publisher.amend_site(&self.site, change, running.unwrap_or(u64::MAX))?;
        self.location.publish().await?;

        changes.unwrap_or_default().print();
        if is_in_newest {
            println!(
                "Saved. It applies to the newest release, for which {} lacked values.",
                self.site
            );
        } else {
            let verb = if self.report.is_some() {
                "push"
            } else {
                "build"
            };
            println!("Saved. It takes effect with the next `coracle release {verb}`.");
        }
        Ok(())
    }
}
