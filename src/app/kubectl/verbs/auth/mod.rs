//! `coracle auth`: who the user is, and what it may do.

mod can_i;
mod rules;
mod who_am_i;

use crate::Outcome;
use crate::connect::{ClientArgs, Session};
use clap::Subcommand;
use coracle_client::ClientError;
use coracle_object::json_fields::FieldsMut;
use http::Method;
use serde_json::{Value, json};

#[derive(Debug, clap::Args)]
pub struct AuthArgs {
    #[command(subcommand)]
    verb: AuthVerb,
}

#[derive(Debug, Subcommand)]
enum AuthVerb {
    /// Check whether an action is allowed; exits with 1 if it is not.
    CanI(can_i::CanIArgs),
    /// Show the user as which the server knows this client.
    Whoami(who_am_i::WhoAmIArgs),
}

pub async fn run(args: AuthArgs, client: ClientArgs) -> Outcome {
    match args.verb {
        AuthVerb::CanI(args) => can_i::run(&args, &client.connect()?).await,
        AuthVerb::Whoami(args) => who_am_i::run(&args, &client.connect()?).await,
    }
}

/// Sends a review and returns it with its status.
async fn review(
    session: &Session,
    group: &str,
    kind: &str,
    spec: Option<Value>,
) -> Result<Value, ClientError> {
    let mut review = json!({"apiVersion": format!("{group}/v1"), "kind": kind});
    if let Some(spec) = spec {
        review.set("spec", spec);
    }
    let path = format!("/apis/{group}/v1/{}s", kind.to_lowercase());
    let content = Some(("application/json", &review));
    session
        .client
        .send_value(Method::POST, &path, content)
        .await
}
