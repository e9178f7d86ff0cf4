//! `coracle edit`: opens objects in $KUBE_EDITOR, $EDITOR, or else vi or Notepad, and sends the changes to the server.
//!
//! The patch has only the changed fields, so it does not revert changes by others. If the server rejects it, the editor
//! opens again with the error. If the edit fails, a copy of the text is kept and its path is printed.

mod text;

use super::apply::three_way;
use super::write_args::{DryRun, Validate};
use crate::Outcome;
use crate::connect::{ClientArgs, Session};
use crate::discovery::Discovery;
use crate::error;
use crate::manifest::{FileArgs, read_file};
use crate::object_ref::ObjectRef;
use crate::print::document;
use crate::select::{SelectArgs, SelectedObject, select};
use crate::temp_dir::PrivateTempDir;
use crate::terminal;
use anyhow::Context;
use coracle_client::ClientError;
use serde_json::Value;
use std::path::Path;
use text::{EditFormat, Edited};

/// Largest edited text: Kubernetes accepts objects of up to 3 MiB, and YAML may need twice as much.
const TEXT_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, clap::Args)]
pub struct EditArgs {
    /// `pod web` or `pod/web svc/web`.
    #[arg(value_name = "RESOURCE")]
    words: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Format to edit: yaml or json.
    #[arg(short, long, value_name = "FORMAT", default_value = "yaml")]
    output: EditFormat,
    /// Edit this subresource, for example status.
    #[arg(long, value_name = "NAME")]
    subresource: Option<String>,
    /// Include metadata.managedFields.
    #[arg(long)]
    show_managed_fields: bool,
}

pub async fn run(args: EditArgs, client: ClientArgs) -> Outcome {
    anyhow::ensure!(
        args.output != EditFormat::Name,
        "an object cannot be edited as its name: use -o yaml or -o json"
    );
    let session = client.connect()?;
    let discovery = Discovery::load(&session.client).await?;
    let choose_args = SelectArgs {
        files: args.files.clone(),
        ..SelectArgs::default()
    };
    let selection = select(&session, &discovery, &args.words, &choose_args).await?;
    for object in selection.objects {
        edit(&args, &session, object).await?;
    }
    Ok(error::exit_code(selection.failed))
}

async fn edit(
    args: &EditArgs,
    session: &Session,
    chosen: SelectedObject,
) -> Result<(), anyhow::Error> {
    let SelectedObject {
        reference: target,
        object,
    } = chosen;
    let before = if args.show_managed_fields {
        object
    } else {
        document::without_managed_fields(object)
    };
    let scratch = PrivateTempDir::new("coracle-edit")?;
    let end = if args.output == EditFormat::Json {
        "json"
    } else {
        "yaml"
    };
    let name = format!("{}.{end}", target.name);
    let mut content = text::render(&before, args.output, None)?;
    let mut problem: Option<String> = None;
    loop {
        let path = scratch.write(&name, &content)?;
        open_editor(&path)?;
        let back = read_file(&path, TEXT_BYTES_MAX).context("the edited file")?;
        // Closed unchanged after an error: the user gave up.
        if let Some(problem) = &problem
            && text::without_comments(&back) == text::without_comments(&content)
        {
            return Err(cancelled(&back, end, problem));
        }
        let after = match text::read(&back) {
            Edited::Empty => {
                eprintln!("Edit cancelled, saved file was empty.");
                return Ok(());
            }
            Edited::Object(after) if after == before => {
                eprintln!("Edit cancelled, no changes made.");
                return Ok(());
            }
            Edited::Object(after) => after,
            Edited::Invalid(why) => {
                content = text::with_header(&text::without_comments(&back), Some(&why));
                problem = Some(why);
                continue;
            }
        };
        let refused = match text::identity_error(&before, &after) {
            Some(why) => why,
            None => match send(args, session, &target, &before, &after).await {
                Ok(()) => {
                    println!("{} edited", target.label());
                    return Ok(());
                }
                Err(cause) if matches!(cause.code(), Some(400 | 422)) => format!(
                    "{} {:?} was not valid:\n* {cause}",
                    target.resource.plural, target.name
                ),
                Err(cause) => {
                    let message = save_copy(&back, end)?;
                    return Err(anyhow::Error::from(cause).context(message));
                }
            },
        };
        content = text::with_header(&text::without_comments(&back), Some(&refused));
        problem = Some(refused);
    }
}

async fn send(
    args: &EditArgs,
    session: &Session,
    reference: &ObjectRef,
    before: &Value,
    after: &Value,
) -> Result<(), ClientError> {
    let patch = three_way::patch(Some(before), after, before);
    let patch_type = three_way::patch_type(after);
    let mut query = DryRun::None.query();
    query.push(Validate::Strict.query());
    let subresource = args.subresource.as_deref();
    reference
        .patch(session, subresource, patch_type, &patch, &query)
        .await
        .map(drop)
}

/// Opens the user's editor through a shell, like kubectl, because the variable may have arguments.
fn open_editor(path: &Path) -> Result<(), anyhow::Error> {
    let editor = ["KUBE_EDITOR", "EDITOR"]
        .iter()
        .find_map(|name| {
            std::env::var(name)
                .ok()
                .filter(|text| !text.trim().is_empty())
        })
        .unwrap_or_else(|| terminal::DEFAULT_EDITOR.to_owned());
    let status = terminal::shell_command(&editor, path)
        .status()
        .context("cannot run the shell for the editor")?;
    anyhow::ensure!(
        status.success(),
        "there was a problem with the editor {editor:?}: {status}; to use another one, set KUBE_EDITOR or EDITOR"
    );
    Ok(())
}

fn cancelled(back: &str, end: &str, problem: &str) -> anyhow::Error {
    let message = save_copy(back, end).unwrap_or_else(|cause| format!("{cause:#}"));
    anyhow::anyhow!("Edit cancelled, no valid changes were saved. {message}\n{problem}")
}

/// Saves a copy of the text; returns a message with its path.
fn save_copy(back: &str, end: &str) -> Result<String, anyhow::Error> {
    let copy = tempfile::Builder::new()
        .prefix("coracle-edit-")
        .suffix(&format!(".{end}"))
        .tempfile()?;
    std::fs::write(&copy, back).context("cannot save a copy of your changes")?;
    let (_, path) = copy.keep()?;

    Ok(format!(
        "A copy of your changes has been stored to {:?}",
        path.display().to_string()
    ))
}
