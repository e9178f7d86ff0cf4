//! Server-side apply: the server merges the object and knows who owns which fields.
//! <https://kubernetes.io/docs/reference/using-api/server-side-apply/>

use super::{ApplyResult, Target};
use crate::connect::send;
use http::Method;
use serde_json::Value;

/// The media type of a server-side apply; JSON is YAML as well.
const CONTENT_TYPE: &str = "application/apply-patch+yaml";
/// The default is kubectl's, so that both commands can be mixed.
const FIELD_MANAGER: &str = "kubectl";

#[derive(Debug, clap::Args)]
pub struct ServerSideArgs {
    /// Let the server merge the objects and record who owns their fields. The default of --field-manager is then
    /// kubectl.
    #[arg(long)]
    pub server_side: bool,
    /// Take over fields that others own (with --server-side).
    #[arg(long, requires = "server_side")]
    force_conflicts: bool,
}

/// Overwrites others' fields, as a client-side apply does.
pub const FORCED: ServerSideArgs = ServerSideArgs {
    server_side: true,
    force_conflicts: true,
};

pub async fn apply(
    target: &Target<'_>,
    object: &Value,
    args: &ServerSideArgs,
) -> Result<ApplyResult, anyhow::Error> {
    let mut query = target.write.query_as(FIELD_MANAGER);
    query.push(target.validate.query());
    query.push(("force", args.force_conflicts.to_string()));
    let path = target.reference.path(None);
    let content = (CONTENT_TYPE, object);
    let client = &target.session.client;
    match send(client, Method::PATCH, &path, &query, content).await {
        Ok(after) => Ok(ApplyResult {
            done: "serverside-applied",
            before: Value::Null,
            after,
        }),
        Err(error) if error.is_conflict() => {
            let advice = "leave these fields out to keep the others' values, or take them over with --force-conflicts";
            Err(anyhow::Error::from(error).context(advice))
        }
        Err(error) => Err(error.into()),
    }
}
