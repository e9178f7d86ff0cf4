//! Selects the objects that a verb works on: by name, by label or field, all of a type, or those in manifests.
//!
//! As with kubectl, an error about one object is printed, and the verb goes on with the others and exits with 1.

use super::connect::{Session, for_each_item};
use super::discovery::{Discovery, Resource};
use super::manifest::FileArgs;
use super::object_ref::ObjectRef;
use super::{error, manifest_objects, resource_args};
use coracle_client::ClientError;
use serde_json::Value;
use std::process::ExitCode;

/// Page size of lists; same as kubectl.
pub(crate) const PAGE_ITEMS: usize = 500;

/// Flags that select objects, in addition to names on the command line.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct SelectArgs {
    #[command(flatten)]
    pub files: FileArgs,
    /// Select all objects of the resource in the namespace.
    #[arg(long)]
    pub all: bool,
    /// Only objects with these labels, for example `app=web,tier!=db`.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// Only objects with these field values, for example `spec.nodeName=boat`.
    #[arg(long, value_name = "SELECTOR")]
    pub field_selector: Option<String>,
    /// With --all or a selector: in all namespaces.
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
}

impl SelectArgs {
    pub fn has_selector(&self) -> bool {
        self.selector.is_some() || self.field_selector.is_some()
    }

    fn query(&self) -> Vec<(&'static str, String)> {
        let mut query = vec![("limit", PAGE_ITEMS.to_string())];
        query.extend(self.selector.clone().map(|text| ("labelSelector", text)));
        query.extend(
            self.field_selector
                .clone()
                .map(|text| ("fieldSelector", text)),
        );
        query
    }
}

/// An object as it is on the server.
#[derive(Debug, Clone)]
pub struct SelectedObject {
    pub reference: ObjectRef,
    pub object: Value,
}

/// The selected objects, and whether an error about another one was printed.
#[derive(Debug)]
pub struct Selection<T> {
    pub objects: Vec<T>,
    pub failed: bool,
}

impl<T> Default for Selection<T> {
    fn default() -> Selection<T> {
        Selection {
            objects: Vec::new(),
            failed: false,
        }
    }
}

impl<T> Selection<T> {
    /// Adds an object, or prints the error about it.
    pub fn add(&mut self, found: Result<T, anyhow::Error>) {
        match found {
            Ok(object) => self.objects.push(object),
            Err(cause) => {
                error::print(&cause);
                self.failed = true;
            }
        }
    }

    /// Whether nothing matched, without an error that would explain it.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty() && !self.failed
    }

    pub fn map<U>(self, change: impl FnMut(T) -> U) -> Selection<U> {
        Selection {
            objects: self.objects.into_iter().map(change).collect(),
            failed: self.failed,
        }
    }

    /// Runs `work` for each object. Prints errors and goes on; returns the command's exit code.
    pub async fn for_each(
        self,
        mut work: impl AsyncFnMut(&T) -> Result<(), anyhow::Error>,
    ) -> ExitCode {
        let mut failed = self.failed;
        for object in &self.objects {
            if let Err(cause) = work(object).await {
                error::print(&cause);
                failed = true;
            }
        }
        error::exit_code(failed)
    }
}

/// An object that was named, or one that a list has returned.
struct Candidate {
    reference: ObjectRef,
    object: Option<Value>,
}

/// Fetches the objects that arguments and flags select.
///
/// # Errors
/// The arguments are invalid or select nothing that could be listed.
pub async fn select(
    session: &Session,
    discovery: &Discovery,
    arguments: &[String],
    args: &SelectArgs,
) -> Result<Selection<SelectedObject>, anyhow::Error> {
    let candidates = find(session, discovery, arguments, args).await?;
    let mut selection = Selection {
        failed: candidates.failed,
        ..Selection::default()
    };
    for Candidate { reference, object } in candidates.objects {
        let object = match object {
            Some(object) => Ok(object),
            None => reference.fetch(session, None).await,
        };
        let selected = object.map(|object| SelectedObject { reference, object });
        selection.add(selected.map_err(Into::into));
    }
    Ok(selection)
}

/// Like [`select`], but objects that are named are not fetched and may not exist.
///
/// # Errors
/// As [`select`].
pub async fn references(
    session: &Session,
    discovery: &Discovery,
    arguments: &[String],
    args: &SelectArgs,
) -> Result<Selection<ObjectRef>, anyhow::Error> {
    let candidates = find(session, discovery, arguments, args).await?;
    Ok(candidates.map(|candidate| candidate.reference))
}

async fn find(
    session: &Session,
    discovery: &Discovery,
    arguments: &[String],
    args: &SelectArgs,
) -> Result<Selection<Candidate>, anyhow::Error> {
    if !args.files.is_empty() {
        anyhow::ensure!(
            arguments.is_empty(),
            "when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well"
        );
        anyhow::ensure!(
            args.field_selector.is_none(),
            "-f cannot be combined with --field-selector"
        );
        let selector = args.selector.as_deref();
        let manifests = manifest_objects::read(session, discovery, &args.files, selector)?;
        return Ok(manifests.map(|manifest| Candidate {
            reference: manifest.reference,
            object: None,
        }));
    }
    let targets = resource_args::parse(arguments)?;
    let named = targets.iter().any(|target| target.name.is_some());
    anyhow::ensure!(
        !(named && args.has_selector()),
        "name cannot be provided when a selector is specified"
    );
    anyhow::ensure!(
        !(named && args.all_namespaces),
        "a resource cannot be retrieved by name across all namespaces"
    );
    anyhow::ensure!(
        named || args.all || args.has_selector(),
        "resource(s) were provided, but no name was specified"
    );
    let mut selection = Selection::default();
    for target in resource_args::resolve(discovery, &targets)? {
        let Some(name) = target.name else {
            match list(session, &target.resource, args).await {
                Ok(listed) => {
                    let listed = listed.into_iter().map(|listed| Candidate {
                        reference: listed.reference,
                        object: Some(listed.object),
                    });
                    selection.objects.extend(listed);
                }
                Err(cause) => selection.add(Err(cause.into())),
            }
            continue;
        };
        let reference = ObjectRef {
            resource: target.resource,
            namespace: session.namespace.clone(),
            name,
        };
        selection.objects.push(Candidate {
            reference,
            object: None,
        });
    }
    Ok(selection)
}

/// Lists the objects of a resource that match the flags.
pub async fn list(
    session: &Session,
    resource: &Resource,
    args: &SelectArgs,
) -> Result<Vec<SelectedObject>, ClientError> {
    let namespace = (!args.all_namespaces).then_some(session.namespace.as_str());
    let path = resource.path(namespace, None);
    let mut found = Vec::new();
    for_each_item(&session.client, &path, &args.query(), |item| {
        found.push(SelectedObject {
            reference: ObjectRef::of(resource, &item),
            object: resource.with_type(item),
        });
    })
    .await?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::FakeServer;
    use serde_json::json;

    #[tokio::test]
    async fn names_and_flags_select_objects() {
        let server = FakeServer::default();
        let session = server.session();
        for name in ["a", "b"] {
            let pod = json!({"metadata": {"name": name, "namespace": "default"}});
            let path = format!("/api/v1/namespaces/default/pods/{name}");
            server.objects.lock().insert(path, pod);
        }
        let discovery = Discovery::load(&session.client).await.unwrap();
        let none = SelectArgs::default();
        let all = SelectArgs {
            all: true,
            ..SelectArgs::default()
        };
        let labelled = SelectArgs {
            selector: Some("app=web".to_owned()),
            ..SelectArgs::default()
        };
        let everywhere = SelectArgs {
            all_namespaces: true,
            ..all.clone()
        };
        for (line, args, expected) in [
            ("pod a", &none, Some(("pod/a", false))),
            ("pod/a pod/b", &none, Some(("pod/a pod/b", false))),
            ("pod a missing b", &none, Some(("pod/a pod/b", true))),
            ("pods", &all, Some(("pod/a pod/b", false))),
            ("pod a", &all, Some(("pod/a", false))),
            ("pods", &none, None),
            ("pod a", &labelled, None),
            ("pod a", &everywhere, None),
            ("boats", &all, None),
        ] {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let found = select(&session, &discovery, &arguments, args).await.ok();
            let found = found.map(|found| {
                let labels = found.objects.iter().map(|object| object.reference.label());
                (labels.collect::<Vec<_>>().join(" "), found.failed)
            });
            let expected = expected.map(|(labels, failed)| (labels.to_owned(), failed));
            assert_eq!(found, expected, "{line}");
        }
    }

    #[tokio::test]
    async fn work_goes_on_after_an_error() {
        let selection = Selection {
            objects: vec![1, 2, 3],
            failed: false,
        };
        let mut done = Vec::new();
        let code = selection.for_each(async |number| {
            anyhow::ensure!(*number != 2, "no");
            done.push(*number);
            Ok(())
        });
        assert_eq!(code.await, ExitCode::FAILURE);
        assert_eq!(done, [1, 3]);
    }
}
