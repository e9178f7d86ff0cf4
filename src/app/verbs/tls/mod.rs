//! `coracle tls`: sets the authorities that fill the Secrets of Ingresses and Gateways, and shows their certificates.

mod acme;
mod consent;
mod list;

use super::setting_changes::SettingChanges;
use super::setting_flags::{Given, merge_list, or_empty};
use anyhow::{Context, ensure};
use clap::Subcommand;
use consent::Consent;
use coracle_certificates::constraints::Constraints;
use coracle_certificates::local::{self, Authority};
use coracle_certificates::settings::{self, Issuer, PRIVATE_DOMAINS, Settings};
use coracle_certificates::{losses, record, store, target};
use coracle_client::Client;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_kubectl::print::table_args::{OutputArgs, TableArgs, print_json};
use coracle_object::names::check_subdomain;
use serde_json::json;
use std::process::ExitCode;

const OFF: &str = "no authority is set; run `coracle tls acme --agree-tos` for public names, or `coracle tls local` for a LAN's";
const NO_AUTHORITY: &str = "there is no local authority; create it with `coracle tls local`";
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
    /// Get certificates from Let's Encrypt or another ACME authority.
    Acme(Box<acme::AcmeArgs>),
    /// Issue certificates for a LAN's names, such as nas.lan, from an authority in the cluster.
    Local {
        /// Also issue for this domain and all names below it. Can be repeated. Replaces the earlier list, and an empty value clears it.
        #[arg(long, value_delimiter = ',', value_parser = or_empty(parse_domain))]
        domain: Vec<Given<String>>,
        #[command(flatten)]
        consent: Consent,
    },
    /// List the TLS Secrets of Ingresses and Gateways in all namespaces, and say why a certificate is missing.
    #[command(visible_alias = "list")]
    Ls(TableArgs),
    /// Get a new certificate now, or retry a failed order. Only the authority's own rate limits still apply.
    Renew {
        /// The Secret of an Ingress or a Gateway: NAME or NAMESPACE/NAME.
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
    /// The Secret of an Ingress or a Gateway: NAME or NAMESPACE/NAME.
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
    ensure!(
        args.verb.is_none() || !args.output.is_json(),
        "--output before a command has no effect; `coracle tls ls` takes it after its name"
    );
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
        None => show(client).await?,
        Some(TlsVerb::Acme(args)) => set_acme(client, *args).await?,
        Some(TlsVerb::Local { domain, consent }) => set_local(client, domain, consent).await?,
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
            let authority = Authority::load(client).await?.context(NO_AUTHORITY)?;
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

/// Damaged settings cannot be kept, and only the user may give them up.
async fn load_for_change(client: &Client) -> Result<Settings, anyhow::Error> {
    let secret = store::get(client, store::OWN_SECRETS, settings::SECRET).await?;
    Settings::read(&secret).context("to start afresh, run `coracle tls off` for that authority")
}

async fn set_acme(client: &Client, args: acme::AcmeArgs) -> Result<(), anyhow::Error> {
    let consent = args.consent;
    let old = load_for_change(client).await?.acme;
    let new = args.merge(old.as_ref())?;
    consent
        .ask_for_change(client, |settings| settings.acme = Some(new.clone()))
        .await?;

    settings::save(client, Issuer::Acme, &new).await?;
    acme::changes(&old.unwrap_or_default(), &new).print();
    println!("{}\n{FOLLOW}", acme::describe(&new));
    Ok(())
}

async fn set_local(
    client: &Client,
    given: Vec<Given<String>>,
    consent: Consent,
) -> Result<(), anyhow::Error> {
    let old = load_for_change(client).await?.local;
    let old_domains = old.as_ref().map_or_default(|old| old.domains.clone());
    let domains = merge_list(given, old_domains.clone());
    let change = |new: &mut Settings| {
        new.local
            .get_or_insert_default()
            .domains
            .clone_from(&domains);
    };
    consent.ask_for_change(client, change).await?;

    let before = Authority::load(client).await?;
    let before = before.map(|old| old.constraints()).transpose()?.flatten();
    let after = local::enable(client, domains.clone())
        .await?
        .constraints()?;

    let mut changes = SettingChanges::default();
    changes.value(
        "local",
        Some(if old.is_some() { "on" } else { "off" }),
        Some("on"),
    );
    changes.list("domain", &old_domains, &domains);
    let hosts = |constraints: Option<&Constraints>| -> Vec<String> {
        constraints
            .into_iter()
            .flat_map(|known| known.hosts.clone())
            .collect()
    };
    changes.list(
        "names without a dot",
        &hosts(before.as_ref()),
        &hosts(after.as_ref()),
    );
    changes.print();
    println!("{}", describe_local(&domains, after.as_ref()));

    let is_wider = before
        .zip(after)
        .is_some_and(|(before, after)| after.names().any(|name| !before.permits(name)));
    let demand = if is_wider {
        "For the new names, your devices must install its certificate again"
    } else {
        "Your devices must trust it"
    };
    println!("{demand}: coracle tls export-ca > coracle-ca.crt\n{FOLLOW}");
    Ok(())
}

async fn show(client: &Client) -> Result<(), anyhow::Error> {
    let settings = load(client).await?;
    if let Some(acme) = &settings.acme {
        println!("{}", acme::describe(acme));
    }
    if let Some(local) = &settings.local {
        let authority = Authority::load(client).await?.context(NO_AUTHORITY)?;
        println!(
            "{}",
            describe_local(&local.domains, authority.constraints()?.as_ref())
        );
    }
    if settings.is_off() {
        println!("Coracle issues no certificates: {OFF}.");
    }
    Ok(())
}

fn describe_local(domains: &[String], constraints: Option<&Constraints>) -> String {
    let domains: Vec<&str> = domains
        .iter()
        .map(String::as_str)
        .chain(PRIVATE_DOMAINS)
        .collect();
    let domains = domains.join(", ");
    match constraints {
        None => format!(
            "The local authority issues for names without a dot, and for the domains {domains}.\n\
             It has no name constraints. To replace it, delete the Secret kube-system/coracle-tls-authority, and run `coracle tls local`."
        ),
        Some(Constraints { hosts, .. }) if hosts.is_empty() => {
            format!("The local authority issues for the domains {domains}.")
        }
        Some(Constraints { hosts, .. }) => {
            let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
            format!(
                "The local authority issues for {}, and for the domains {domains}.",
                hosts.join(", ")
            )
        }
    }
}

async fn renew(client: &Client, id: &str) -> Result<(), anyhow::Error> {
    ensure!(!load(client).await?.is_off(), OFF);
    let report = store::report(client).await?.unwrap_or_default();
    let entry = report.secrets.get(id).with_context(|| {
        format!("no Ingress or Gateway has the TLS Secret {id}; see `coracle tls ls`")
    })?;
    ensure!(
        !entry.record.is_empty(),
        "{}; {}",
        entry.reason,
        entry.advice
    );

    record::request_renewal(client, entry).await?;
    println!("Secret {id} gets a new certificate as soon as the authority allows.\n{FOLLOW}");
    Ok(())
}

async fn renew_all(client: &Client) -> Result<(), anyhow::Error> {
    ensure!(!load(client).await?.is_off(), OFF);
    record::request_renewal_of_all(client).await?;
    println!("All certificates are renewed as soon as the authority allows.\n{FOLLOW}");
    Ok(())
}
