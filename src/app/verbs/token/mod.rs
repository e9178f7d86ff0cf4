//! `coracle token`: manages the tokens with which nodes join the cluster.

mod create;
mod list;
mod revoke;

pub(super) use create::create_for_one_node;
pub use list::expiry;
pub(super) use revoke::revoke;

use coracle_client::{Client, ClientError, ListParams};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_records::join_token::{JoinToken, NAMESPACE, TYPE};
use k8s_openapi::api::core::v1::Secret;

#[derive(Debug, clap::Args)]
pub struct TokenArgs {
    #[command(subcommand)]
    verb: TokenVerb,
}

#[derive(Debug, clap::Subcommand)]
enum TokenVerb {
    /// Create a join token and print it. Its secret is shown only once.
    Create(create::CreateArgs),
    /// List the tokens, without their secrets.
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    /// Revoke tokens. Nodes that joined with them stay in the cluster.
    #[command(visible_alias = "delete")]
    Revoke(revoke::RevokeArgs),
}

pub async fn run(args: TokenArgs, client: ClientArgs) -> Outcome {
    match args.verb {
        TokenVerb::Create(args) => create::run(args, client).await,
        TokenVerb::List(args) => list::run(args, client).await,
        TokenVerb::Revoke(args) => revoke::run(args, client).await,
    }
}

/// All tokens, including expired ones.
async fn tokens(client: &Client) -> Result<Vec<JoinToken>, ClientError> {
    let params = ListParams {
        field_selector: Some(format!("type={TYPE}")),
        ..ListParams::default()
    };
    let (secrets, _) = client.list::<Secret>(Some(NAMESPACE), &params).await?;
    Ok(secrets.iter().filter_map(JoinToken::read).collect())
}
