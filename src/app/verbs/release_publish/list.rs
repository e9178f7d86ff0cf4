//! `coracle release list` and `coracle release site list`.

use super::kilobytes;
use super::location::Location;
use coracle_channel::publish::{self, ListedSite, Listing};
use coracle_channel::{PublicKey, SigningKey};
use coracle_client::ListParams;
use coracle_hub_api::Site;
use coracle_hub_api::checkout::Scope;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::escape::one_line;
use coracle_kubectl::print::table::render;
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// The channel's directory [default: the channel of the kubeconfig's hub].
    #[arg(long, value_name = "DIR")]
    channel: Option<PathBuf>,
    /// Also verify that this key has signed the channel.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Print all details in this format.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
}

impl ListArgs {
    fn signer(&self) -> Result<Option<PublicKey>, anyhow::Error> {
        let key = self.key.as_deref().map(SigningKey::read).transpose()?;
        Ok(key.as_ref().map(SigningKey::public))
    }
}

fn print_table(head: &[&str], rows: impl Iterator<Item = Vec<String>>) {
    let mut lines = vec![head.iter().map(ToString::to_string).collect()];
    lines.extend(rows);
    print!("{}", render(&lines, &mut Vec::new()));
}

fn cell(items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<_> = items.into_iter().collect();
    if items.is_empty() {
        "<none>".to_owned()
    } else {
        items.join(",")
    }
}

pub async fn releases(args: &ListArgs, client: &ClientArgs) -> Result<(), anyhow::Error> {
    let location = Location::open(args.channel.as_deref(), client, Scope::Metadata).await?;
    let mut listing =
        publish::list(location.root(), args.signer()?).map_err(|error| location.explain(error))?;
    // A hub reports its missing files itself.
    if location.is_hub() {
        listing.damaged_files.clear();
    }

    if args.output.is_some() {
        println!("{}", serde_json::to_string_pretty(&listing)?);
    } else {
        print_releases(&listing);
    }

    anyhow::ensure!(
        listing.damaged_files.is_empty(),
        "these files are missing or damaged: {}",
        listing.damaged_files.join(", ")
    );
    Ok(())
}

fn print_releases(listing: &Listing) {
    let mut rows = BTreeMap::new();
    for release in &listing.releases {
        let values = release.values.iter().map(|value| value.name.clone());
        let version = release.min_version.iter().map(|least| format!("v{least}"));
        let row = vec![
            release.number.to_string(),
            format!("{}%", release.share),
            kilobytes(release.bytes),
            kilobytes(release.delta_bytes),
            cell(version.chain(values)),
            cell(release.contents.clone()),
        ];
        rows.insert(release.number, row);
    }
    for number in &listing.withdrawn {
        let row = [&number.to_string(), "withdrawn", "-", "-", "-", "-"].map(str::to_owned);
        rows.insert(*number, row.to_vec());
    }
    print_table(
        &["RELEASE", "SHARE", "SIZE", "DELTA", "NEEDS", "CONTENTS"],
        rows.into_values(),
    );

    for key in &listing.trusted_keys {
        println!("Trusted key: {key}");
    }
    for key in &listing.revoked_keys {
        println!("Revoked key: {key}");
    }
}

/// A site finds its entry by its sealing key, so a new board has nothing of it.
async fn note_replaced_boards(
    listed: &mut [ListedSite],
    client: &ClientArgs,
) -> Result<(), anyhow::Error> {
    let client = client.connect()?.client;
    let (sites, _) = client.list::<Site>(None, &ListParams::default()).await?;
    let keys: BTreeMap<_, _> = sites
        .iter()
        .filter(|site| site.is_approved())
        .filter_map(|site| Some((site.name(), &site.status.report.as_ref()?.sealing_key)))
        .collect();

    for site in listed {
        let name = site.name.as_str();
        if keys
            .get(name)
            .is_some_and(|key| !key.is_empty() && **key != site.key)
        {
            eprintln!(
                "Warning: the hub names another sealing key for {name}. If its board was replaced, run `coracle release site add {name}` with --fingerprint, and seal its secrets again."
            );
            site.missing.clone_from(&site.required);
            site.secrets.clear();
        }
    }
    Ok(())
}

pub async fn sites(args: &ListArgs, client: &ClientArgs) -> Result<(), anyhow::Error> {
    let location = Location::open(args.channel.as_deref(), client, Scope::Metadata).await?;
    let mut sites = publish::list_sites(location.root(), args.signer()?)
        .map_err(|error| location.explain(error))?;
    if location.is_hub() {
        note_replaced_boards(&mut sites, client).await?;
    }

    if args.output.is_some() {
        println!("{}", serde_json::to_string_pretty(&sites)?);
        return Ok(());
    }

    let rows = sites.into_iter().map(|site| {
        let values = site
            .values
            .iter()
            .map(|(name, value)| format!("{name}={}", one_line(value)));
        vec![
            site.name,
            cell(site.missing),
            cell(site.secrets),
            cell(values),
        ]
    });
    print_table(&["SITE", "MISSING", "SECRETS", "VALUES"], rows);
    Ok(())
}
