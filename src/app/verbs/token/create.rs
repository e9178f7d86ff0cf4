//! `coracle token create`.

use super::tokens;
use crate::local_node;
use anyhow::Context;
use coracle_client::{Client, DeleteParams};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_object::duration::parse_non_negative_ms;
use coracle_object::json_fields::integer;
use coracle_records::join_token::text::Token;
use coracle_records::join_token::{JoinToken, NAMESPACE};
use coracle_tls::certificate::{certificates, fingerprint};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// How long the token is valid, such as `24h` or `30m`; `0` means forever.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_ttl)]
    ttl: SignedDuration,
    /// How many nodes may join with it [default: 1, and any number with --role agent].
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=USES_MAX))]
    uses: Option<u32>,
    /// Highest role that a node can get with it. Servers hold all data and the cluster's keys and may vote; a witness
    /// only votes. Once an agent or a witness has used the token, it admits only that role.
    #[arg(long, value_name = "ROLE", default_value = "server", value_parser = ["server", "agent", "witness"])]
    role: String,
    /// Description of the token's purpose.
    #[arg(long, value_name = "TEXT", default_value = "")]
    description: String,
    /// Create the token for a cluster that does not exist yet. Its first server needs this file, which gets the
    /// cluster's key and may hold several tokens.
    #[arg(long, value_name = "FILE")]
    seed: Option<PathBuf>,
}

/// The cluster remembers at most this many nodes per token.
const USES_MAX: i64 = coracle_records::join_token::ADMITTED_MAX as i64;
/// Ten years.
const TTL_MAX: SignedDuration = SignedDuration::from_hours(24 * 3660);

fn parse_ttl(text: &str) -> Result<SignedDuration, String> {
    let ttl = SignedDuration::from_millis(parse_non_negative_ms(text)?);
    if ttl.is_negative() || ttl > TTL_MAX {
        return Err(format!(
            "{text:?}: must be at most ten years, or 0 for a token that never expires"
        ));
    }
    Ok(ttl)
}

impl CreateArgs {
    /// A new token for the cluster with this authority, and its stored form.
    fn generate(
        &self,
        authority: &[u8],
        now: Timestamp,
    ) -> Result<(Token, JoinToken), anyhow::Error> {
        let token = Token::generate(authority_fingerprint(authority)?)?;
        let stored = JoinToken {
            id: token.id().to_owned(),
            verifier: token.stored().0,
            role: self.role.clone(),
            expires: (!self.ttl.is_zero())
                .then(|| now.checked_add(self.ttl))
                .transpose()?,
            uses_max: self.uses.or((self.role != "agent").then_some(1)),
            admitted: Vec::new(),
            description: self.description.clone(),
        };
        Ok((token, stored))
    }
}

pub async fn run(args: CreateArgs, client: ClientArgs) -> Outcome {
    if let Some(path) = &args.seed {
        let here = local_node::require(
            "token create --seed",
            "run it on any Linux computer that has Coracle's package",
        )?;
        let token = here.add_to_seed(path, &|authority| {
            args.generate(authority, Timestamp::now())
        })?;
        println!("{token}");
        return Ok(ExitCode::SUCCESS);
    }
    println!("{}", create(&client.connect()?, &args).await?);
    Ok(ExitCode::SUCCESS)
}

/// A token that admits one node, within an hour.
pub async fn create_for_one_node(
    session: &Session,
    role: &str,
    description: String,
) -> Result<String, anyhow::Error> {
    let args = CreateArgs {
        ttl: SignedDuration::from_hours(1),
        uses: Some(1),
        role: role.to_owned(),
        description,
        seed: None,
    };
    Ok(create(session, &args).await?.to_string())
}

async fn create(session: &Session, args: &CreateArgs) -> Result<Token, anyhow::Error> {
    let now = Timestamp::now();
    let authority = session.certificate_authority.as_deref().context(
        "the kubeconfig has no certificate authority, which a token needs; use the kubeconfig from `coracle kubeconfig` on a server",
    )?;

    // Servers judge the token by their time, and may soon learn the later time of this computer.
    let of_servers = servers_time(&session.client).await?.unwrap_or(now);
    if !args.ttl.is_zero() && of_servers.duration_since(now) > SignedDuration::from_hours(1) {
        eprintln!(
            "warning: the token's lifetime counts from {of_servers}, the servers' time, which is ahead of this computer's"
        );
    }
    let (token, stored) = args.generate(authority, now.max(of_servers))?;
    let _: Secret = session
        .client
        .create(Some(NAMESPACE), &stored.write(None))
        .await?;
    delete_expired(&session.client, now.min(of_servers)).await;
    Ok(token)
}

/// The time by which servers judge tokens. `None`: the user may not ask.
async fn servers_time(client: &Client) -> Result<Option<Timestamp>, anyhow::Error> {
    match client
        .send_value(http::Method::GET, "/coracle/time", None)
        .await
    {
        Ok(time) => Ok(Some(Timestamp::from_second(integer(&time, "/latest"))?)),
        Err(error) if error.code() == Some(403) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The fingerprint of the first certificate in a PEM text.
fn authority_fingerprint(pem: &[u8]) -> Result<[u8; 32], anyhow::Error> {
    let text = std::str::from_utf8(pem).unwrap_or_default();
    let certificates = certificates(text).unwrap_or_default();
    let first = certificates.first().and_then(fingerprint);
    first.context("the cluster's certificate authority is invalid")
}

/// Deletes expired tokens.
async fn delete_expired(client: &Client, now: Timestamp) {
    // The new token exists already, so errors are ignored; the next call tries again.
    let tokens = tokens(client).await.unwrap_or_default();
    for old in tokens.iter().filter(|token| token.is_expired(now)) {
        let name = JoinToken::secret_name(&old.id);
        let params = DeleteParams::default();
        if let Err(error) = client
            .delete::<Secret>(Some(NAMESPACE), &name, &params)
            .await
            && !error.is_not_found()
        {
            eprintln!("cannot delete the expired token {}: {error}", old.id);
        }
    }
}
