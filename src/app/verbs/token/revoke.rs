//! `coracle token revoke`.

use coracle_client::{Client, ClientError, DeleteParams};
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::{Outcome, error};
use coracle_records::join_token::{JoinToken, NAMESPACE};
use k8s_openapi::api::core::v1::Secret;

#[derive(Debug, clap::Args)]
pub struct RevokeArgs {
    /// Token IDs, or the tokens themselves.
    #[arg(value_name = "TOKEN", required = true)]
    tokens: Vec<String>,
}

pub async fn run(args: RevokeArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let mut failed = false;
    for typed in &args.tokens {
        let id = id(typed);
        match revoke(&session.client, id).await {
            Ok(()) => println!("token {id} revoked"),
            Err(cause) => {
                failed = true;
                let cause = if cause.is_not_found() {
                    anyhow::anyhow!(
                        "there is no token {id}; list the tokens with `coracle token list`"
                    )
                } else {
                    cause.into()
                };
                error::print(&cause);
            }
        }
    }
    Ok(error::exit_code(failed))
}

/// Takes a token or its ID.
pub async fn revoke(client: &Client, token: &str) -> Result<(), ClientError> {
    let name = JoinToken::secret_name(id(token));
    client
        .delete::<Secret>(Some(NAMESPACE), &name, &DeleteParams::default())
        .await
}

/// The ID of a token (`K…::id.secret`), or the argument itself.
fn id(typed: &str) -> &str {
    let id = typed.rsplit_once("::").map_or(typed, |(_, rest)| rest);
    id.split_once('.').map_or(id, |(id, _)| id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_token_or_id() {
        assert_eq!(id("abc123"), "abc123");
        assert_eq!(id("Kxyz::abc123.secret"), "abc123");
        assert_eq!(id("abc123.secret"), "abc123");
    }
}
