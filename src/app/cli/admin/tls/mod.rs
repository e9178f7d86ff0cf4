//! `coracle tls`: sets the authorities that fill the Ingresses' Secrets, and shows their certificates.

mod acme;
mod consent;
mod list;

use anyhow::{Context, ensure};
use clap::Subcommand;
use consent::Consent;
use coracle_certificates::local::{self, Authority};
use coracle_certificates::settings::{self, Acme, Issuer, Local, PRIVATE_DOMAINS, Settings};
use coracle_certificates::{losses, record, store, target};
use coracle_client::Client;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_kubectl::print::table_args::TableArgs;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_object::names::check_subdomain;
use serde_json::json;
use std::process::ExitCode;

const OFF: &str = "no authority is set; run `coracle tls acme --agree-tos` for public names, or `coracle tls local` for a LAN's";
const FOLLOW: &str = "To follow the certificates: coracle tls ls";

#[derive(Debug, clap::Args)]
#[command(after_help = "Without a command, it shows the settings.")]
pub struct TlsArgs {
    #[command(subcommand)]
    verb: Option<TlsVerb>,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum TlsVerb {
    /// Get certificates from Let's Encrypt or another ACME authority. Replaces all earlier ACME settings.
    Acme(Box<acme::AcmeArgs>),
    /// Issue certificates for a LAN's names, such as nas.lan, from an authority in the cluster.
    Local {
        /// Also issue for this domain and all names below it. Can be repeated. Replaces the earlier list.
        #[arg(long, value_delimiter = ',', value_parser = parse_domain)]
        domain: Vec<String>,
        #[command(flatten)]
        consent: Consent,
    },
    /// List the TLS Secrets of Ingresses in all namespaces, and say why a certificate is missing.
    #[command(visible_alias = "list")]
    Ls(TableArgs),
    /// Get a new certificate now, or retry a failed order. Rate limits still apply.
    Renew {
        /// The `secretName` of an Ingress: NAME or NAMESPACE/NAME.
        #[arg(required_unless_present = "all")]
        secret: Option<String>,
        /// Every certificate that Coracle keeps, in all namespaces. Each gets a new key.
        #[arg(long, conflicts_with = "secret")]
        all: bool,
    },
    /// Let Coracle replace and renew the certificate in a Secret that somebody else has written.
    Adopt {
        #[command(flatten)]
        secret: SecretArg,
        #[command(flatten)]
        consent: Consent,
    },
    /// Print the local authority's certificate, for the devices that are to trust it.
    ExportCa,
    /// Stop issuing and renewing. The Secrets and the local authority's key stay.
    Off {
        /// Only this authority.
        #[arg(value_parser = [Issuer::Acme.name(), Issuer::Local.name()])]
        authority: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(Debug, clap::Args)]
struct SecretArg {
    /// The `secretName` of an Ingress: NAME or NAMESPACE/NAME.
    secret: String,
}

impl SecretArg {
    fn id(self, session: &Session) -> String {
        if self.secret.contains('/') {
            return self.secret;
        }
        format!("{}/{}", session.namespace, self.secret)
    }
}

fn parse_domain(text: &str) -> Result<String, String> {
    let domain = text
        .trim()
        .trim_start_matches("*.")
        .trim_matches('.')
        .to_ascii_lowercase();
    check_subdomain(&domain).map(|()| domain)
}

pub async fn run(args: TlsArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let client = &session.client;
    match args.verb {
        None if args.output.is_json() => {
            let settings = load(client).await?;
            print_json(&json!({
                "acme": settings.acme.map(|acme| json!({"directory": acme.directory})),
                "local": settings.local.map(|local| json!({"domains": local.domains})),
            }));
        }
        None => show(&load(client).await?),
        Some(TlsVerb::Acme(args)) => {
            let consent = args.consent;
            let acme = args.into_settings()?;
            let proposed = Acme {
                directory: acme.directory.clone(),
                ..Acme::default()
            };
            consent
                .ask_for_change(client, |new| new.acme = Some(proposed))
                .await?;

            settings::save(client, Issuer::Acme, &acme).await?;
            println!("{}\n{FOLLOW}", acme::describe(&acme));
        }
        Some(TlsVerb::Local { domain, consent }) => {
            let change = |new: &mut Settings| {
                new.local
                    .get_or_insert_default()
                    .domains
                    .clone_from(&domain);
            };
            consent.ask_for_change(client, change).await?;

            println!("{}", describe_local(&local::enable(client, domain).await?));
            println!(
                "Your devices must trust it: coracle tls export-ca > coracle-ca.crt\n{FOLLOW}"
            );
        }
        Some(TlsVerb::Ls(table)) => list::print(client, table).await?,
        Some(TlsVerb::Renew { secret, .. }) => match secret {
            Some(secret) => renew(client, &SecretArg { secret }.id(&session)).await?,
            None => renew_all(client).await?,
        },
        Some(TlsVerb::Adopt { secret, consent }) => {
            let id = secret.id(&session);
            let settings = load(client).await?;
            ensure!(!settings.is_off(), OFF);
            if losses::by_adoption(client, &settings, &id).await? {
                consent.ask(client, std::slice::from_ref(&id)).await?;
            }

            target::adopt(client, &id).await?;
            println!(
                "Coracle keeps Secret {id} now. Its certificate stays until there is a new one.\n{FOLLOW}"
            );
        }
        Some(TlsVerb::ExportCa) => {
            let authority = Authority::load(client).await?;
            let authority = authority
                .context("there is no local authority; create it with `coracle tls local`")?;
            print!("{}", authority.certificate);
        }
        Some(TlsVerb::Off { authority, consent }) => {
            // Its public names pass to ACME.
            if authority.as_deref() == Some(Issuer::Local.name()) {
                consent
                    .ask_for_change(client, |new| new.local = None)
                    .await?;
            }

            let mut keys = vec![Issuer::Acme.name(), Issuer::Local.name()];
            keys.retain(|key| authority.as_deref().is_none_or(|only| only == *key));
            store::remove_keys(client, settings::SECRET, &keys).await?;
            println!(
                "Turned off: {}. The certificates stay, and are no longer renewed.",
                keys.join(", ")
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn load(client: &Client) -> Result<Settings, anyhow::Error> {
    Ok(Settings::read(
        &store::get(client, store::OWN_SECRETS, settings::SECRET).await?,
    )?)
}

fn show(settings: &Settings) {
    if let Some(acme) = &settings.acme {
        println!("{}", acme::describe(acme));
    }
    if let Some(local) = &settings.local {
        println!("{}", describe_local(local));
    }
    if settings.is_off() {
        println!("Coracle issues no certificates: {OFF}.");
    }
}

fn describe_local(local: &Local) -> String {
    let domains: Vec<&str> = local
        .domains
        .iter()
        .map(String::as_str)
        .chain(PRIVATE_DOMAINS)
        .collect();
    format!(
        "The local authority issues for names without a dot, and for the domains {}.",
        domains.join(", ")
    )
}

async fn renew(client: &Client, id: &str) -> Result<(), anyhow::Error> {
    ensure!(!load(client).await?.is_off(), OFF);
    let report = store::report(client).await?.unwrap_or_default();
    let entry = report
        .secrets
        .get(id)
        .with_context(|| format!("no Ingress has the TLS Secret {id}; see `coracle tls ls`"))?;
    ensure!(
        !entry.record.is_empty(),
        "{}; {}",
        entry.reason,
        entry.advice
    );

    record::request_renewal(client, &entry.record).await?;
    println!("Secret {id} gets a new certificate as soon as the rate limits allow.\n{FOLLOW}");
    Ok(())
}

async fn renew_all(client: &Client) -> Result<(), anyhow::Error> {
    ensure!(!load(client).await?.is_off(), OFF);
    record::request_renewal_of_all(client).await?;
    println!("All certificates are renewed as soon as the rate limits allow.\n{FOLLOW}");
    Ok(())
}
