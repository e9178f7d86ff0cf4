//! `coracle apply`: client-side apply, as kubectl's default, or server-side apply.
//! <https://kubernetes.io/docs/tasks/manage-kubernetes-objects/declarative-config/#how-apply-calculates-differences-and-merges-changes>

mod last_applied;
mod server_side;
pub mod three_way;

pub use last_applied::{LAST_APPLIED, with_last_applied};

use super::write_args::{DryRun, Validate, WriteArgs};
use crate::Outcome;
use crate::connect::{ClientArgs, Session};
use crate::discovery::Discovery;
use crate::manifest::FileArgs;
use crate::manifest_objects::{self, ManifestObject};
use crate::object_ref::ObjectRef;
use crate::print::object_format::ObjectFormat;
use crate::print::result::ResultPrinter;
use anyhow::Context;
use coracle_client::{ClientError, optional};
use coracle_object::json_fields::at;
use last_applied::{fits_annotations, last_applied};
use serde_json::Value;
use std::process::ExitCode;

/// Attempts when the object changes between reading and patching; same as kubectl.
const ATTEMPTS_MAX: usize = 5;

#[derive(Debug, clap::Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    files: FileArgs,
    /// Only objects with these labels, for example `app=web,tier!=db`.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// How the server treats unknown fields: strict rejects them, warn accepts with a warning, ignore drops them.
    #[arg(long, value_name = "HOW", default_value = "strict", num_args = 0..=1, default_missing_value = "strict")]
    validate: Validate,
    #[command(flatten)]
    server_side: server_side::ServerSideArgs,
    #[command(flatten)]
    write: WriteArgs,
}

/// The result of `apply` for one object.
#[derive(Debug)]
pub struct ApplyResult {
    /// kubectl's word for it.
    pub done: &'static str,
    /// The object on the server before; null if it did not exist or the server merged it.
    pub before: Value,
    pub after: Value,
}

pub async fn run(args: ApplyArgs, client: ClientArgs) -> Outcome {
    anyhow::ensure!(
        !args.files.is_empty(),
        "must specify -f with a file, a directory or `-` for standard input, or -k with a directory"
    );
    anyhow::ensure!(
        !(args.server_side.server_side && args.write.is_client()),
        "--dry-run=client doesn't work with --server-side (did you mean --dry-run=server instead?)"
    );
    let session = client.connect()?;
    let discovery = Discovery::load(&session.client).await?;
    let selector = args.selector.as_deref();
    let manifests = manifest_objects::read(&session, &discovery, &args.files, selector)?;
    anyhow::ensure!(!manifests.is_empty(), "no objects passed to apply");
    let printer = ResultPrinter::new(&args.write);
    // Like kubectl, print whole objects together at the end, and only if there was no error.
    let prints_objects = !matches!(args.write.output, None | Some(ObjectFormat::Name));
    let mut objects = Vec::new();
    let applying = manifests.for_each(async |manifest| {
        let result = apply(&session, manifest, &args).await?;
        if prints_objects {
            objects.push(result.after);
            return Ok(());
        }
        printer.print(&manifest.reference.resource, &result.after, result.done)
    });
    let code = applying.await;
    if prints_objects && code == ExitCode::SUCCESS {
        printer.print_together(objects)?;
    }
    Ok(code)
}

async fn apply(
    session: &Session,
    manifest: &ManifestObject,
    args: &ApplyArgs,
) -> Result<ApplyResult, anyhow::Error> {
    let ManifestObject {
        reference,
        document,
    } = manifest;
    anyhow::ensure!(
        !reference.name.is_empty(),
        "error validating {}: metadata.name is needed to apply an object",
        document.location()
    );
    let target = Target {
        session,
        reference,
        write: &args.write,
        validate: args.validate,
    };
    let result = if args.server_side.server_side {
        server_side::apply(&target, &document.object, &args.server_side).await
    } else {
        target.apply(&document.object).await
    };
    let result = result.with_context(|| format!("{} from {}", reference.name, document.location()));
    result.inspect(|result| warn(reference, result))
}

/// kubectl's warnings about the object on the server.
fn warn(reference: &ObjectRef, result: &ApplyResult) {
    let name = format!("{}/{}", reference.resource.plural, reference.name);
    if !result.before.is_null()
        && at(&result.before, "/metadata/annotations").unwrap_or_default()[LAST_APPLIED].is_null()
    {
        eprintln!(
            "Warning: resource {name} is missing the {LAST_APPLIED} annotation which is required by coracle apply. coracle apply should only be used on resources created declaratively by either coracle create --save-config or coracle apply. The missing annotation will be patched automatically."
        );
    }
    if at(&result.after, "/metadata/deletionTimestamp")
        .unwrap_or_default()
        .is_string()
    {
        eprintln!("Warning: Detected changes to resource {name} which is currently being deleted.");
    }
}

/// An object on the server that is to be created or updated.
pub struct Target<'a> {
    pub session: &'a Session,
    pub reference: &'a ObjectRef,
    pub write: &'a WriteArgs,
    pub validate: Validate,
}

impl Target<'_> {
    /// Creates the object, or patches it to match `object`.
    pub async fn apply(&self, object: &Value) -> Result<ApplyResult, anyhow::Error> {
        let modified = with_last_applied(object)?;
        for _ in 1..ATTEMPTS_MAX {
            match self.attempt(&modified).await {
                Err(error) if error.is_conflict() => {}
                result => return Ok(result?),
            }
        }
        Ok(self.attempt(&modified).await?)
    }

    /// Like [`Target::apply`], but the server merges an object that is too large for the last-applied annotation.
    pub async fn apply_any_size(&self, object: &Value) -> Result<ApplyResult, anyhow::Error> {
        if fits_annotations(object)? {
            return self.apply(object).await;
        }

        let before = optional(self.reference.fetch(self.session, None).await)?;
        let result = server_side::apply(self, object, &server_side::FORCED).await?;
        Ok(ApplyResult {
            before: before.unwrap_or_default(),
            ..result
        })
    }

    async fn attempt(&self, modified: &Value) -> Result<ApplyResult, ClientError> {
        let before = match self.reference.fetch(self.session, None).await {
            Ok(before) => before,
            Err(error) if error.is_not_found() => {
                let after = if self.write.is_client() {
                    modified.clone()
                } else {
                    let resource = &self.reference.resource;
                    self.write
                        .create(self.session, resource, modified, self.validate)
                        .await?
                };
                return Ok(ApplyResult {
                    done: "created",
                    before: Value::Null,
                    after,
                });
            }
            Err(error) => return Err(error),
        };
        // Like kubectl, a client dry run does not compute the result.
        if self.write.is_client() {
            return Ok(ApplyResult {
                done: "configured",
                after: before.clone(),
                before,
            });
        }
        let last = last_applied(&before);
        let patch = three_way::patch(last.as_ref(), modified, &before);
        if three_way::is_empty(&patch) {
            return Ok(ApplyResult {
                done: "unchanged",
                after: before.clone(),
                before,
            });
        }
        let patch_type = three_way::patch_type(modified);
        let mut query = self.write.query();
        query.push(self.validate.query());
        let after = self
            .reference
            .patch(self.session, None, patch_type, &patch, &query)
            .await?;
        // A dry run does not change the version.
        let is_unchanged = self.write.dry_run == DryRun::None
            && at(&after, "/metadata/resourceVersion") == at(&before, "/metadata/resourceVersion");
        Ok(ApplyResult {
            done: if is_unchanged {
                "unchanged"
            } else {
                "configured"
            },
            before,
            after,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::FakeServer;
    use clap::{Args, FromArgMatches};
    use http::Method;
    use serde_json::json;

    fn arguments(line: &str) -> ApplyArgs {
        let command = ApplyArgs::augment_args(clap::Command::new("apply"));
        let matches = command.get_matches_from(line.split(' '));
        ApplyArgs::from_arg_matches(&matches).unwrap()
    }

    fn config_map(discovery: &Discovery, data: &str) -> ManifestObject {
        let text = format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: c, namespace: default}}\ndata: {data}"
        );
        let document = crate::manifest::parse("f", &text).unwrap().remove(0);
        let resource = discovery.find("configmap").unwrap();
        ManifestObject {
            reference: ObjectRef::of(resource, &document.object),
            document,
        }
    }

    #[tokio::test]
    async fn objects_are_created_then_left_alone_then_changed() {
        let server = FakeServer::default();
        let session = server.session();
        let discovery = Discovery::load(&session.client).await.unwrap();
        let args = arguments("apply -f f --field-manager=boat");
        for (data, expected) in [
            ("{a: '1', b: '2'}", "created"),
            ("{a: '1', b: '2'}", "unchanged"),
            ("{a: '1'}", "configured"),
        ] {
            let manifest = config_map(&discovery, data);
            let result = apply(&session, &manifest, &args).await.unwrap();
            assert_eq!(result.done, expected);
        }
        let changes = server.changes.lock();
        let (method, uri, patch) = &changes[1];
        assert_eq!((changes.len(), method), (2, &Method::PATCH));
        assert_eq!(
            uri,
            "/api/v1/namespaces/default/configmaps/c?fieldManager=boat&fieldValidation=Strict"
        );
        assert_eq!(patch["data"], json!({"b": null}));
    }

    #[tokio::test]
    async fn dry_runs_change_nothing() {
        let server = FakeServer::default();
        let session = server.session();
        let discovery = Discovery::load(&session.client).await.unwrap();
        let client = arguments("apply -f f --dry-run=client");
        let manifest = config_map(&discovery, "{a: '1'}");
        let result = apply(&session, &manifest, &client).await.unwrap();
        assert_eq!(result.done, "created");
        assert_eq!(result.after["data"], json!({"a": "1"}));
        assert_eq!(server.changes.lock().len(), 0);
        for line in [
            "apply -f f --dry-run=server",
            "apply -f f --dry-run=server --server-side",
        ] {
            apply(&session, &manifest, &arguments(line)).await.unwrap();
        }
        let changes = server.changes.lock();
        let uris: Vec<&str> = changes.iter().map(|(_, uri, _)| uri.as_str()).collect();
        assert_eq!(
            uris,
            [
                "/api/v1/namespaces/default/configmaps?fieldManager=coracle&dryRun=All&fieldValidation=Strict",
                "/api/v1/namespaces/default/configmaps/c?fieldManager=kubectl&dryRun=All&fieldValidation=Strict&force=false",
            ]
        );
    }

    #[tokio::test]
    async fn a_name_is_needed() {
        let session = FakeServer::default().session();
        let discovery = Discovery::load(&session.client).await.unwrap();
        let mut manifest = config_map(&discovery, "{}");
        manifest.reference.name.clear();
        let error = apply(&session, &manifest, &arguments("apply -f f")).await;
        let error = error.unwrap_err().to_string();
        assert_eq!(
            error,
            "error validating \"f\" (document 1, line 1): metadata.name is needed to apply an object"
        );
    }
}
