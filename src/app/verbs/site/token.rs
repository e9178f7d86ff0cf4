//! `coracle site token`: the tokens with which sites ask a hub for approval.

use crate::release::seconds;
use coracle_client::Client;
use coracle_hub_api::secrets::StateError;
use coracle_hub_api::site::all_sites;
use coracle_hub_api::token::{self, MAX_PENDING, SiteToken};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_records::join_token::text::Token;
use serde_json::json;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// A hub makes its key just after its API has begun to answer.
const KEY_TIMEOUT: Duration = Duration::from_secs(5);
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Create a token for --hub-token and print it. Its secret is shown only once.
    Create {
        /// How long new sites can enrol with it, such as 720h; 0 means forever.
        #[arg(long, value_name = "DURATION", default_value = "0", value_parser = seconds::<0>)]
        ttl: u64,
        /// How many of its sites may wait for approval at a time.
        #[arg(long, value_name = "NUMBER", default_value_t = MAX_PENDING, value_parser = clap::value_parser!(u32).range(1..=1000))]
        max_pending: u32,
        /// Description of the token's purpose.
        #[arg(long, value_name = "TEXT", default_value = "")]
        description: String,
    },
    /// List the tokens, without their secrets.
    #[command(visible_alias = "ls")]
    List(OutputArgs),
    /// Remove tokens. Approved sites stay connected.
    #[command(visible_aliases = ["rm", "revoke"])]
    Remove {
        /// IDs of tokens, or whole tokens.
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
        /// Also remove their sites that wait for approval.
        #[arg(long)]
        pending: bool,
    },
}

pub async fn run(verb: Verb, client: ClientArgs) -> Outcome {
    let client = client.connect()?.client;
    match verb {
        Verb::Create {
            ttl,
            max_pending,
            description,
        } => {
            let ttl_seconds = Some(u32::try_from(ttl)?).filter(|seconds| *seconds > 0);
            println!(
                "{}",
                create(
                    &client,
                    SiteToken {
                        max_pending,
                        ttl_seconds,
                        description
                    }
                )
                .await?
            );
        }
        Verb::List(output) => list(&client, output).await?,
        Verb::Remove { ids, pending } => {
            for text in &ids {
                let whole = text.parse::<Token>();
                remove(&client, whole.as_ref().map_or(text, Token::id), pending).await?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn create(client: &Client, terms: SiteToken) -> Result<Token, StateError> {
    let began = Instant::now();
    loop {
        match token::create(client, terms.clone()).await {
            Err(StateError::NoHub) if began.elapsed() < KEY_TIMEOUT => {
                tokio::time::sleep(KEY_POLL_INTERVAL).await;
            }
            outcome => return outcome,
        }
    }
}

async fn list(client: &Client, output: OutputArgs) -> Result<(), anyhow::Error> {
    let sites = all_sites(client).await?;
    let tokens = token::list(client).await?;
    let count_pending = |id: &str| sites.iter().filter(|site| site.is_pending_with(id)).count();
    if output.is_json() {
        let items = tokens.iter().map(|(id, token)| {
            json!({
                "id": id,
                "expires": token.expires.map(|time| format!("{time:.0}")),
                "pending": count_pending(id),
                "pendingMax": token.terms.max_pending,
                "description": token.terms.description,
            })
        });
        print_json(&json!({"items": items.collect::<Vec<_>>()}));
        return Ok(());
    }
    if tokens.is_empty() {
        eprintln!("No tokens found; create one with `coracle site token create`");
        return Ok(());
    }

    let mut lines = vec![
        ["ID", "EXPIRES", "PENDING", "DESCRIPTION"]
            .map(str::to_owned)
            .to_vec(),
    ];
    for (id, token) in tokens {
        let expires = crate::token::expiry(token.expires, coracle_object::clock::now());
        let pending = count_pending(&id);
        lines.push(vec![
            id,
            expires,
            format!("{pending} of {}", token.terms.max_pending),
            token.terms.description,
        ]);
    }
    print!("{}", render(&lines, &mut Vec::new()));
    Ok(())
}

async fn remove(client: &Client, id: &str, with_pending: bool) -> Result<(), anyhow::Error> {
    let removed = token::remove(client, id).await;
    let mut pending = all_sites(client).await?;
    pending.retain(|site| site.is_pending_with(id));
    match removed {
        Ok(()) => println!("token {id} removed"),
        Err(error) if error.is_not_found() => anyhow::ensure!(
            !pending.is_empty(),
            "no token {id}; `coracle site token ls` lists them"
        ),
        Err(error) => return Err(error.into()),
    }

    if with_pending {
        for site in &pending {
            site.delete(client).await?;
            println!("site {} removed", site.name());
        }
    } else if !pending.is_empty() {
        eprintln!(
            "Sites of this token that still wait for approval: {}. Add --pending to remove them.",
            pending.len()
        );
    }
    Ok(())
}
