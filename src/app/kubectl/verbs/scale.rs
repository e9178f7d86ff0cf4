//! `coracle scale`: changes the number of replicas through the `scale` subresource.

use super::write_args::{DryRun, WriteArgs};
use crate::Outcome;
use crate::connect::{ClientArgs, Session};
use crate::discovery::Discovery;
use crate::manifest::FileArgs;
use crate::object_ref::ObjectRef;
use crate::object_watch::wait_for;
use crate::print::result::ResultPrinter;
use crate::select::{SelectArgs, SelectedObject, select};
use coracle_client::PatchType;
use coracle_object::duration::parse_seconds;
use coracle_object::json_fields::{FieldsMut, at};
use serde_json::{Value, json};
use std::time::Duration;

/// Retries after conflicts, with their pause: up to five seconds for an object that changes often.
const ATTEMPTS_MAX: usize = 100;
const RETRY: Duration = Duration::from_millis(50);

#[derive(Debug, clap::Args)]
pub struct ScaleArgs {
    /// `deployment web`, `deploy/web rs/db`, or a resource type with --all or -l.
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Desired number of replicas.
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    replicas: i32,
    /// Scale only if this is the current number of replicas; -1 accepts any.
    #[arg(long, value_name = "COUNT", default_value_t = -1, allow_negative_numbers = true)]
    current_replicas: i32,
    /// Scale only if the object has this resource version.
    #[arg(long, value_name = "VERSION")]
    resource_version: Option<String>,
    /// Scale all objects of the type in the namespace.
    #[arg(long, conflicts_with = "selector")]
    all: bool,
    /// Select objects by label.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// How long to wait for the replicas, such as 30s [default: do not wait].
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    timeout: Option<u64>,
    #[command(flatten)]
    write: WriteArgs,
}

/// Preconditions for scaling.
#[derive(Debug, Clone, Copy)]
struct Preconditions<'a> {
    replicas: Option<i32>,
    resource_version: Option<&'a str>,
}

impl Preconditions<'_> {
    fn is_empty(self) -> bool {
        self.replicas.is_none() && self.resource_version.is_none()
    }

    fn check(self, scale: &Value) -> Result<(), anyhow::Error> {
        let now = at(scale, "/spec/replicas")
            .and_then(Value::as_i64)
            .unwrap_or(0);
        if let Some(expected) = self.replicas {
            anyhow::ensure!(
                now == i64::from(expected),
                "Expected replicas to be {expected}, was {now}"
            );
        }
        let version = at(scale, "/metadata/resourceVersion").and_then(Value::as_str);
        if let Some(wanted) = self.resource_version {
            anyhow::ensure!(
                version == Some(wanted),
                "Expected resource version to be {wanted}, was {}",
                version.unwrap_or_default()
            );
        }
        Ok(())
    }
}

pub async fn run(args: ScaleArgs, client: ClientArgs) -> Outcome {
    anyhow::ensure!(
        args.replicas >= 0,
        "The --replicas=COUNT flag is required, and COUNT must be greater than or equal to 0"
    );
    anyhow::ensure!(
        args.current_replicas >= -1,
        "The --current-replicas must specify an integer of -1 or greater"
    );
    let session = client.connect()?;
    let discovery = Discovery::load(&session.client).await?;
    let choose = SelectArgs {
        files: args.files.clone(),
        selector: args.selector.clone(),
        all: args.all,
        ..SelectArgs::default()
    };
    let selection = select(&session, &discovery, &args.resources, &choose).await?;
    anyhow::ensure!(
        args.resource_version.is_none() || selection.objects.len() <= 1,
        "cannot use --resource-version with multiple resources"
    );
    anyhow::ensure!(!selection.is_empty(), "no objects passed to scale");
    let condition = Preconditions {
        replicas: (args.current_replicas >= 0).then_some(args.current_replicas),
        resource_version: args.resource_version.as_deref(),
    };
    let printer = ResultPrinter::new(&args.write);
    let scaling = selection.for_each(async |SelectedObject { reference, object }| {
        if !args.write.is_client() {
            scale(&session, &args, condition, reference).await?;
        }
        if let (Some(seconds), DryRun::None) = (args.timeout, args.write.dry_run) {
            let limit = Duration::from_secs(seconds);
            let waiting = wait_for(&session, reference, limit, |object| {
                Ok(reached(object, args.replicas).then_some(()))
            });
            waiting.await?;
        }
        let mut object = object.clone();
        object.set(["spec", "replicas"], json!(args.replicas));
        printer.print(&reference.resource, &object, "scaled")
    });
    Ok(scaling.await)
}

/// Whether the controller has observed the new number and the replicas exist. Also true if the number was changed again
/// meanwhile.
fn reached(object: &Value, replicas: i32) -> bool {
    let generation = at(object, "/metadata/generation")
        .and_then(Value::as_i64)
        .unwrap_or(0);
    let observed = at(object, "/status/observedGeneration")
        .and_then(Value::as_i64)
        .unwrap_or(0);
    let desired = at(object, "/spec/replicas")
        .and_then(Value::as_i64)
        .unwrap_or(1);
    let now = at(object, "/status/replicas")
        .and_then(Value::as_i64)
        .unwrap_or(0);
    desired != i64::from(replicas) || (observed >= generation && now == desired)
}

/// Without preconditions, sends a patch. With them, checks the scale and updates it with its resource version.
async fn scale(
    session: &Session,
    args: &ScaleArgs,
    condition: Preconditions<'_>,
    reference: &ObjectRef,
) -> Result<(), anyhow::Error> {
    let part = Some("scale");
    let query = args.write.query();
    if condition.is_empty() {
        let patch = json!({"spec": {"replicas": args.replicas}});
        reference
            .patch(session, part, PatchType::Merge, &patch, &query)
            .await?;
        return Ok(());
    }
    for attempt in 1.. {
        let mut current = reference.fetch(session, part).await?;
        condition.check(&current)?;
        current.set(["spec", "replicas"], json!(args.replicas));
        match reference.put(session, part, &current, &query).await {
            Err(error)
                if error.is_conflict()
                    && attempt < ATTEMPTS_MAX
                    && condition.resource_version.is_none() =>
            {
                tokio::time::sleep(RETRY).await;
            }
            result => return result.map(drop).map_err(Into::into),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions() {
        let scale = json!({"metadata": {"resourceVersion": "7"}, "spec": {"replicas": 2}});
        for (replicas, resource_version, fits) in [
            (None, None, true),
            (Some(2), Some("7"), true),
            (Some(1), None, false),
            (None, Some("8"), false),
        ] {
            let condition = Preconditions {
                replicas,
                resource_version,
            };
            assert_eq!(condition.check(&scale).is_ok(), fits, "{condition:?}");
        }
    }

    #[test]
    fn waiting_ends_when_replicas_are_reached_or_changed() {
        for (object, expected) in [
            (
                json!({"metadata": {"generation": 2}, "spec": {"replicas": 3}, "status": {"observedGeneration": 2, "replicas": 3}}),
                true,
            ),
            (
                json!({"metadata": {"generation": 2}, "spec": {"replicas": 3}, "status": {"observedGeneration": 1, "replicas": 3}}),
                false,
            ),
            (
                json!({"metadata": {"generation": 2}, "spec": {"replicas": 3}, "status": {"observedGeneration": 2, "replicas": 1}}),
                false,
            ),
            (json!({"spec": {"replicas": 5}}), true),
        ] {
            assert_eq!(reached(&object, 3), expected, "{object}");
        }
    }
}
