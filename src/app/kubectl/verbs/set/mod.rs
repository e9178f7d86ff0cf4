//! `coracle set`: changes one aspect of a pod template, a Service or a role binding.
//!
//! `change` computes the new object; this file selects objects and sends patches, or prints the result with --local.

mod change;

use super::create::SubjectArgs;
use super::write_args::{DryRun, WriteArgs};
use crate::Outcome;
use crate::connect::{ClientArgs, Session};
use crate::discovery::{Discovery, Resource};
use crate::manifest::FileArgs;
use crate::object_ref::ObjectRef;
use crate::print::result::ResultPrinter;
use crate::select::{SelectArgs, SelectedObject, Selection, select};
use change::Change;
use clap::Subcommand;
use coracle_client::PatchType;
use coracle_object::json_fields::{self, FieldsMut};
use serde_json::{Value, json};

#[derive(Debug, clap::Args)]
pub struct SetArgs {
    #[command(subcommand)]
    what: SetVerb,
}

#[derive(Debug, Subcommand)]
enum SetVerb {
    /// Set the images of containers: `deploy/web main=nginx:2`; `*=IMAGE` sets all.
    Image {
        #[command(flatten)]
        common: Common,
    },
    /// Set environment variables of containers: `deploy/web KEY=value OTHER-`.
    Env {
        #[command(flatten)]
        common: Common,
        /// Containers to change; `*` matches any characters.
        #[arg(short, long, value_name = "NAME", default_value = "*")]
        containers: String,
        /// Environment variable, KEY=value; may be repeated.
        #[arg(short, long, value_name = "KEY=VALUE")]
        env: Vec<String>,
        /// Whether existing variables may be changed.
        #[arg(long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
        overwrite: bool,
        /// Print the variables and change nothing.
        #[arg(long, conflicts_with = "output")]
        list: bool,
    },
    /// Set resource requests and limits of containers.
    Resources {
        #[command(flatten)]
        common: Common,
        /// Containers to change; `*` matches any characters.
        #[arg(short, long, value_name = "NAME", default_value = "*")]
        containers: String,
        /// Limits, such as cpu=1,memory=1Gi.
        #[arg(long, value_name = "NAME=QUANTITY", default_value = "")]
        limits: String,
        /// Requests, such as cpu=100m,memory=64Mi.
        #[arg(long, value_name = "NAME=QUANTITY", default_value = "")]
        requests: String,
    },
    /// Set the service account: `deploy/web NAME`.
    #[command(alias = "sa")]
    Serviceaccount {
        #[command(flatten)]
        common: Common,
    },
    /// Set the selector of a service: `svc/web app=web`.
    Selector {
        #[command(flatten)]
        common: Common,
        /// Change the object only if it has this resource version.
        #[arg(long, value_name = "VERSION")]
        resource_version: Option<String>,
    },
    /// Add users, groups or service accounts to a role binding.
    Subject {
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        subjects: SubjectArgs,
    },
}

#[derive(Debug, clap::Args)]
struct Common {
    /// Objects (`deployment web` or `deploy/web`), then the values to set.
    #[arg(value_name = "WORD")]
    words: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Change all objects of the type in the namespace.
    #[arg(long, conflicts_with = "selector")]
    all: bool,
    /// Select objects by label.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Change the objects in the files and print them, without contacting a server.
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    write: WriteArgs,
}

impl SetVerb {
    fn common(&self) -> &Common {
        match self {
            SetVerb::Image { common }
            | SetVerb::Env { common, .. }
            | SetVerb::Resources { common, .. }
            | SetVerb::Serviceaccount { common }
            | SetVerb::Selector { common, .. }
            | SetVerb::Subject { common, .. } => common,
        }
    }

    /// Splits the arguments into object names and the change.
    fn read(&self) -> Result<(Vec<String>, Change), anyhow::Error> {
        let arguments = &self.common().words;
        let split = |is_change: &dyn Fn(&str) -> bool| {
            let at = arguments
                .iter()
                .position(|argument| is_change(argument))
                .unwrap_or(arguments.len());
            let (resources, rest) = arguments.split_at(at);
            (resources.to_vec(), rest.to_vec())
        };
        let pair = |word: &str| word.contains('=');
        Ok(match self {
            SetVerb::Image { .. } => {
                let (resources, pairs) = split(&pair);
                (resources, change::images(&pairs)?)
            }
            SetVerb::Env {
                containers,
                env,
                overwrite,
                ..
            } => {
                let (resources, mut pairs) = split(&|word| {
                    word.contains('=') || (word.ends_with('-') && !word.contains('/'))
                });
                pairs.extend(env.iter().cloned());
                (
                    resources,
                    change::environment(containers, &pairs, *overwrite)?,
                )
            }
            SetVerb::Resources {
                containers,
                limits,
                requests,
                ..
            } => (
                arguments.clone(),
                change::resources(containers, limits, requests)?,
            ),
            SetVerb::Serviceaccount { .. } => {
                let (last, resources) = arguments
                    .split_last()
                    .ok_or_else(|| anyhow::anyhow!("serviceaccount is required"))?;
                (resources.to_vec(), Change::ServiceAccount(last.clone()))
            }
            SetVerb::Selector { .. } => {
                let (resources, pairs) = split(&pair);
                (resources, change::selector(&pairs)?)
            }
            SetVerb::Subject { subjects, .. } => {
                let subjects = subjects.subjects()?;
                anyhow::ensure!(
                    !subjects.is_empty(),
                    "you must specify at least one value of user, group or serviceaccount"
                );
                (arguments.clone(), Change::Subjects(subjects))
            }
        })
    }

    fn done(&self) -> &'static str {
        match self {
            SetVerb::Image { .. } => "image updated",
            SetVerb::Env { .. } => "env updated",
            SetVerb::Resources { .. } => "resource requirements updated",
            SetVerb::Serviceaccount { .. } => "serviceaccount updated",
            SetVerb::Selector { .. } => "selector updated",
            SetVerb::Subject { .. } => "subjects updated",
        }
    }
}

/// Reads the files for --local.
fn local_objects(
    common: &Common,
    resources: &[String],
) -> Result<Selection<SelectedObject>, anyhow::Error> {
    anyhow::ensure!(
        resources.is_empty() && !common.files.is_empty(),
        "--local requires files (-f)"
    );
    anyhow::ensure!(
        common.write.dry_run != DryRun::Server,
        "cannot specify --local and --dry-run=server - did you mean --dry-run=client?"
    );
    let objects = common.files.read()?.into_iter().map(|document| {
        let (group, version) = document
            .api_version()
            .split_once('/')
            .unwrap_or(("", document.api_version()));
        let resource = Resource {
            group: group.to_owned(),
            version: version.to_owned(),
            kind: document.kind().to_owned(),
            ..Resource::default()
        };
        SelectedObject {
            reference: ObjectRef::of(&resource, &document.object),
            object: document.object,
        }
    });
    Ok(Selection {
        objects: objects.collect(),
        failed: false,
    })
}

pub async fn run(args: SetArgs, client: ClientArgs) -> Outcome {
    let verb = &args.what;
    let common = verb.common();
    let (resources, change) = verb.read()?;
    if common.local {
        let selection = local_objects(common, &resources)?;
        return set(verb, &change, None, selection).await;
    }
    anyhow::ensure!(
        !resources.is_empty() || !common.files.is_empty(),
        "one or more resources must be specified as <resource> <name> or <resource>/<name>"
    );
    let session = client.connect()?;
    let discovery = Discovery::load(&session.client).await?;
    let choose = SelectArgs {
        files: common.files.clone(),
        selector: common.selector.clone(),
        all: common.all,
        ..SelectArgs::default()
    };
    let selection = select(&session, &discovery, &resources, &choose).await?;
    set(verb, &change, Some(&session), selection).await
}

/// Changes the objects; without a session only prints them.
async fn set(
    verb: &SetVerb,
    change: &Change,
    session: Option<&Session>,
    selection: Selection<SelectedObject>,
) -> Outcome {
    let write = &verb.common().write;
    let printer = ResultPrinter::new(write);
    let expected = match verb {
        SetVerb::Selector {
            resource_version, ..
        } => resource_version.as_deref(),
        _ => None,
    };
    let setting = selection.for_each(async |SelectedObject { reference, object }| {
        if let SetVerb::Env { list: true, .. } = verb {
            print!("{}", change::variables_text(object));
            return Ok(());
        }
        if let Some(expected) = expected {
            let now = json_fields::at(object, "/metadata/resourceVersion").and_then(Value::as_str);
            anyhow::ensure!(
                now == Some(expected),
                "the object has resource version {}, not {expected}",
                now.unwrap_or_default()
            );
        }
        let mut after = object.clone();
        change.apply(&mut after)?;
        if let Some(session) = session {
            if after == *object {
                return Ok(());
            }
            if !write.is_client() {
                let mut patch = change::patch(object, &after);
                if let Some(expected) = expected {
                    patch.set(["metadata", "resourceVersion"], json!(expected));
                }
                let how = PatchType::StrategicMerge;
                after = reference
                    .patch(session, None, how, &patch, &write.query())
                    .await?;
            }
        }
        printer.print(&reference.resource, &after, verb.done())
    });
    Ok(setting.await)
}
