//! `create token`: requests a short-lived token for a service account.

use crate::Outcome;
use crate::connect::ClientArgs;
use crate::print::object_format::ObjectFormat;
use clap::ValueEnum;
use coracle_client::object_path;
use coracle_object::duration::parse_seconds;
use coracle_object::json_fields::{FieldsMut, text};
use http::Method;
use serde_json::{Value, json};
use std::io::IsTerminal;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct TokenArgs {
    /// Name of the service account.
    #[arg(value_name = "NAME")]
    name: String,
    /// Intended audience of the token; may be repeated. Default: the API server.
    #[arg(long, value_name = "NAME")]
    audience: Vec<String>,
    /// Lifetime of the token, for example 10m; default: the server's choice.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    duration: Option<u64>,
    /// Kind of the object that the token is bound to: Node, Pod or Secret. The token is invalid once that is deleted.
    #[arg(long, value_name = "KIND", requires = "bound_object_name")]
    bound_object_kind: Option<BoundKind>,
    #[arg(long, value_name = "NAME", requires = "bound_object_kind")]
    bound_object_name: Option<String>,
    #[arg(long, value_name = "UID", requires = "bound_object_kind")]
    bound_object_uid: Option<String>,
    /// Output format; default: the token only [possible values: yaml, json, name]
    #[arg(short, long, value_name = "FORMAT", value_parser = ObjectFormat::parse)]
    output: Option<ObjectFormat>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
#[value(rename_all = "PascalCase")]
enum BoundKind {
    Node,
    Pod,
    Secret,
}

impl TokenArgs {
    fn request(&self) -> Result<Value, anyhow::Error> {
        anyhow::ensure!(
            self.audience.iter().all(|audience| !audience.is_empty()),
            "--audience must not be an empty string"
        );
        let mut spec = json!({"audiences": self.audience});
        if let Some(seconds) = self.duration {
            spec.set("expirationSeconds", json!(seconds));
        }
        if let (Some(kind), Some(name)) = (self.bound_object_kind, &self.bound_object_name) {
            let mut bound = json!({"apiVersion": "v1", "kind": format!("{kind:?}"), "name": name});
            if let Some(uid) = &self.bound_object_uid {
                bound.set("uid", json!(uid));
            }
            spec.set("boundObjectRef", bound);
        }
        Ok(json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec}))
    }
}

pub async fn run(args: &TokenArgs, client: &ClientArgs) -> Outcome {
    let request = args.request()?;
    let session = client.connect()?;
    let namespace = Some(session.namespace.as_str());
    let path = object_path(
        "",
        "v1",
        "serviceaccounts",
        namespace,
        Some(&args.name),
        Some("token"),
    );
    let content = Some(("application/json", &request));
    let answer = session
        .client
        .send_value(Method::POST, &path, content)
        .await
        .map_err(|cause| anyhow::anyhow!("failed to create token: {cause}"))?;
    let token = text(&answer, "/status/token");
    anyhow::ensure!(
        !token.is_empty(),
        "failed to create token: no token in server response"
    );
    match &args.output {
        Some(format) => {
            let label = format!("tokenrequest.authentication.k8s.io/{}", args.name);
            format.print(&format.text(&label, &answer)?);
        }
        // A terminal gets a newline; scripts get the token alone.
        None if std::io::stdout().is_terminal() => println!("{token}"),
        None => print!("{token}"),
    }
    Ok(ExitCode::SUCCESS)
}
