//! `coracle site approve`, `revoke` and `remove` on a hub, and `identity` at a site.

use crate::operation;
use anyhow::{Context, ensure};
use coracle_client::{Client, ClientError, DeleteParams, PatchType, server_time};
use coracle_diagnosis::cluster::stored_silences;
use coracle_diagnosis::problem::ObjectName;
use coracle_hub_api::rollout::RolloutState;
use coracle_hub_api::secrets::{self, NAMESPACE, SITE_KEY};
use coracle_hub_api::site::{REENROL_ANNOTATION, all_sites};
use coracle_hub_api::{Approval, Site};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_object::names::check_label;
use coracle_orders::{Order, site};
use coracle_records::site::FORGET_ANNOTATION;
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;
use std::process::ExitCode;

/// 80 bits: nobody can make a key whose fingerprint begins with the same characters.
const FINGERPRINT_CHARS_MIN: usize = 16;

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Let sites in that wait for approval.
    Approve(ApproveArgs),
    /// Disconnect sites and keep their keys out.
    Revoke {
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        /// Tell every cluster with such a key to make a new one and ask for approval. This separates clones.
        #[arg(long)]
        reenrol: bool,
    },
    /// Forget sites. One that still runs asks for approval again; `revoke` keeps it out.
    #[command(visible_aliases = ["rm", "delete"])]
    Remove {
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        /// Also forget a revocation.
        #[arg(long)]
        force: bool,
    },
    /// At a site: print the fingerprint of its key.
    Identity {
        /// Replace the key, which makes this cluster a new site. It needs a valid token and a new approval.
        #[arg(long, conflicts_with = "output")]
        reset: bool,
        #[command(flatten)]
        output: OutputArgs,
    },
}

#[derive(Debug, clap::Args)]
pub struct ApproveArgs {
    #[arg(value_name = "NAME", required_unless_present_any = ["all", "restored"], conflicts_with_all = ["all", "restored"])]
    names: Vec<String>,
    /// Approve all new sites that wait, whoever they are. Cloned ones are left out.
    #[arg(long)]
    all: bool,
    /// Confirm the approvals that have come from a snapshot of the hub.
    #[arg(long)]
    restored: bool,
    /// Only if the site's key has this fingerprint. Its first 16 characters are enough.
    #[arg(long, value_name = "TEXT")]
    fingerprint: Option<String>,
    /// Give the site this name. A site that waits under that name gives way.
    #[arg(long, value_name = "NAME", value_parser = parse_site_name)]
    rename: Option<String>,
    /// Give the site the name and labels of this one, and revoke this one's key. For a reinstalled board.
    #[arg(long, value_name = "NAME", conflicts_with = "rename")]
    replace: Option<String>,
    /// Also approve a site that is revoked or cloned.
    #[arg(long)]
    force: bool,
}

pub async fn run(verb: Verb, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let client = session.client.clone();
    match verb {
        Verb::Approve(args) => approve(&session, &args).await?,
        Verb::Revoke { names, reenrol } => {
            for site in named(&all_sites(&client).await?, &names)? {
                set_approval(&client, site, Approval::Revoked, reenrol).await?;
                println!("site {} revoked", site.name());
            }
        }
        Verb::Remove { names, force } => remove(&client, &names, force).await?,
        Verb::Identity { reset, output } => identity(&client, reset, output).await?,
    }
    Ok(ExitCode::SUCCESS)
}

fn named<'a>(sites: &'a [Site], names: &[String]) -> Result<Vec<&'a Site>, anyhow::Error> {
    let find = |name: &String| {
        let site = sites.iter().find(|site| site.name() == name);
        site.with_context(|| {
            format!("no site {name}, so nothing was changed; `coracle site ls` lists them")
        })
    };
    names.iter().map(find).collect()
}

impl ApproveArgs {
    fn new_name(&self) -> Option<&str> {
        self.rename.as_deref().or(self.replace.as_deref())
    }

    fn select<'a>(&self, sites: &'a [Site]) -> Result<Vec<&'a Site>, anyhow::Error> {
        ensure!(
            self.names.len() == 1 || self.fingerprint.is_none() && self.new_name().is_none(),
            "--fingerprint, --rename and --replace need the name of one site"
        );

        let mut chosen = named(sites, &self.names)?;
        chosen.iter().try_for_each(|site| self.check(site))?;

        chosen.extend(sites.iter().filter(|site| match site.spec.approval {
            Approval::Pending => self.all,
            Approval::Restored => self.restored,
            Approval::Approved | Approval::Revoked => false,
        }));
        Ok(chosen)
    }

    fn check(&self, site: &Site) -> Result<(), anyhow::Error> {
        let name = site.name();
        if let Some(fingerprint) = &self.fingerprint {
            ensure!(
                fingerprint.len() >= FINGERPRINT_CHARS_MIN,
                "--fingerprint needs at least {FINGERPRINT_CHARS_MIN} characters"
            );
            ensure!(
                site.spec.key.starts_with(&fingerprint.to_ascii_lowercase()),
                "the site {name} has another key, so it is not the cluster that you mean; `coracle status` there shows its name"
            );
        }
        site.ensure_approvable(self.force)
    }
}

async fn approve(session: &Session, args: &ApproveArgs) -> Result<(), anyhow::Error> {
    let client = &session.client;
    let sites = all_sites(client).await?;
    let chosen = args.select(&sites)?;
    if args.all
        && !args.restored
        && sites
            .iter()
            .any(|site| site.spec.approval == Approval::Restored)
    {
        eprintln!("The sites from the snapshot need --restored");
    } else if chosen.is_empty() {
        eprintln!("No site waits for approval");
    }

    let mut refusals = Vec::new();
    for site in chosen {
        if let Err(refusal) = args.check(site) {
            refusals.push(refusal.to_string());
            continue;
        }

        let name = args.new_name().unwrap_or(site.name());
        if args.replace.is_some() || name != site.name() {
            let order = site::Order {
                name: site.name().to_owned(),
                key: site.spec.key.clone(),
                new_name: name.to_owned(),
                replaces: args.replace.is_some(),
                force: args.force,
            };
            // The option is the consent to the warning about the site that has the name.
            let session = session.with_retries(None);
            let previewed = operation::preview(&session, Order::Site(order)).await?;
            previewed.submit().await?;
            continue;
        }

        // The API refuses to approve a revoked site in one step.
        if site.spec.approval == Approval::Revoked {
            set_approval(client, site, Approval::Pending, false).await?;
        }
        set_approval(client, site, Approval::Approved, false).await?;
        println!("site {name} approved, with the key {}", site.spec.key);
        if args.new_name().is_none() && site.is_approved() {
            mention_namesakes(name, &sites);
        }
    }

    ensure!(
        refusals.is_empty(),
        "some sites were left out:\n{}",
        refusals.join("\n")
    );
    Ok(())
}

/// Whoever approves an approved site again probably means its new board, which waits under a longer name.
fn mention_namesakes(name: &str, sites: &[Site]) {
    for other in sites
        .iter()
        .filter(|other| other.spec.approval == Approval::Pending)
    {
        let waiting = other.name();
        if waiting
            .rsplit_once('-')
            .is_some_and(|(stem, suffix)| stem == name && other.spec.key.starts_with(suffix))
        {
            eprintln!(
                "That was its key already. {waiting} waits with another; if that is its new board, run \
                 `coracle site approve {waiting} --replace {name}`."
            );
        }
    }
}

/// The key is immutable, so the patch fails if another site has taken the name meanwhile.
async fn set_approval(
    client: &Client,
    site: &Site,
    approval: Approval,
    reenrol: bool,
) -> Result<(), ClientError> {
    let patch = json!({
        "metadata": {"annotations": {
            REENROL_ANNOTATION: reenrol.then_some("true"), FORGET_ANNOTATION: null,
        }},
        "spec": {"key": site.spec.key, "approval": approval},
    });
    client
        .patch::<Site>(None, site.name(), None, PatchType::Merge, &patch)
        .await
        .map(drop)
}

async fn remove(client: &Client, names: &[String], force: bool) -> Result<(), anyhow::Error> {
    let sites = all_sites(client).await?;
    let chosen = named(&sites, names)?;
    for site in &chosen {
        ensure!(
            force || site.spec.approval != Approval::Revoked,
            "the site {} is revoked, and this record keeps its key out; with --force it may ask for approval again",
            site.name()
        );
    }

    let now = server_time::ask(client).await?.as_second();
    for site in chosen {
        let name = site.name();
        site.delete(client).await?;

        // Neither may apply to a later site with that name. A user who may remove sites need not have the rights for them.
        let object = ObjectName::new("Site", "", name);
        if let Err(error) = stored_silences::transfer(client, now, &object, None).await {
            eprintln!("warning: any silences of site/{name} stay as they are: {error:#}");
        }
        if let Err(error) = RolloutState::update(client, |state| state.forget_site(name)).await {
            eprintln!("warning: any skips in rollouts stay as they are: {error}");
        }
        println!("site {name} removed");
    }
    eprintln!(
        "A site that still runs asks for approval again; `coracle site revoke` keeps it out."
    );
    Ok(())
}

async fn identity(client: &Client, reset: bool, output: OutputArgs) -> Result<(), anyhow::Error> {
    const NO_SITE: &str = "this cluster is not a site; start one of its servers with --hub-address";
    if !reset {
        let key = secrets::read_key(client, SITE_KEY)
            .await?
            .context(NO_SITE)?;
        if output.is_json() {
            print_json(&json!({"key": key.fingerprint()}));
        } else {
            println!("{}", key.fingerprint());
        }
        return Ok(());
    }

    match client
        .delete::<Secret>(Some(NAMESPACE), SITE_KEY, &DeleteParams::default())
        .await
    {
        Err(error) if error.is_not_found() => anyhow::bail!(NO_SITE),
        deleted => deleted?,
    }
    println!(
        "This cluster gets a new key and asks for approval; `coracle status` shows under which name."
    );
    Ok(())
}

pub fn parse_site_name(text: &str) -> Result<String, String> {
    check_label(text).map(|()| text.to_owned())
}
