//! `coracle release site`: the values and secrets of each site.

use super::{ChannelArgs, list};
use anyhow::Context;
use coracle_releases::SitePublicKey;
use coracle_releases::publish::{SiteChange, VALUE_BYTES_MAX};
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

#[derive(Debug, clap::Subcommand)]
pub enum SiteVerb {
    /// Add a site under a name of your choice.
    Add {
        #[command(flatten)]
        target: SiteArgs,
        /// What `coracle release site-key` prints at the site.
        site_key: SitePublicKey,
    },
    /// Set values for a site. Anybody who can read the channel can read them.
    Set {
        #[command(flatten)]
        target: SiteArgs,
        #[arg(value_name = "NAME=VALUE", required = true, value_parser = assignment)]
        values: Vec<(String, String)>,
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

pub fn run(verb: SiteVerb) -> Result<(), anyhow::Error> {
    match verb {
        SiteVerb::Add { target, site_key } => {
            target
                .channel
                .open_or_create()?
                .change_site(&target.site, SiteChange::Add(site_key))?;
            println!("Added the site {}.", target.site);
            Ok(())
        }
        SiteVerb::Set { target, values } => {
            change(&target, SiteChange::Set(values.into_iter().collect()))
        }
        SiteVerb::Seal {
            target,
            name,
            from_file,
        } => {
            anyhow::ensure!(
                !name.contains('='),
                "give only the name here, and the secret on standard input or with --from-file"
            );
            let secret = read_secret(from_file.as_deref())?;
            change(&target, SiteChange::Seal { name, secret })
        }
        SiteVerb::Unset { target, names } => change(&target, SiteChange::Unset(names)),
        SiteVerb::Remove(target) => change(&target, SiteChange::Remove),
        SiteVerb::List(args) => list::sites(&args),
    }
}

fn change(target: &SiteArgs, change: SiteChange) -> Result<(), anyhow::Error> {
    if target.channel.open()?.change_site(&target.site, change)? {
        println!(
            "Saved. It applies to the newest release, for which {} lacked values.",
            target.site
        );
    } else {
        println!("Saved. It takes effect with the next `coracle release build`.");
    }
    Ok(())
}
