//! `coracle rollout`: status, history, undo, restart, pause and resume for Deployments, `DaemonSet`s and
//! `StatefulSet`s.
//!
//! `status` and `history` contain the pure logic; this file reads, patches and prints.

mod history;
mod status;

use super::write_args::WriteArgs;
use crate::Outcome;
use crate::connect::{ClientArgs, Session};
use crate::discovery::Discovery;
use crate::manifest::FileArgs;
use crate::object_watch::wait_for;
use crate::print::object_format::ObjectFormat;
use crate::print::result::ResultPrinter;
use crate::select::{SelectArgs, SelectedObject, Selection, select};
use clap::Subcommand;
use coracle_client::PatchType;
use coracle_client::revisions;
use coracle_object::duration::parse_seconds;
use coracle_object::json_fields::{FieldsMut, at, boolean};
use serde_json::{Value, json};
use std::time::Duration;

#[derive(Debug, clap::Args)]
pub struct RolloutArgs {
    #[command(subcommand)]
    step: RolloutVerb,
}

#[derive(Debug, Subcommand)]
enum RolloutVerb {
    /// Show the progress of a rollout until it is complete.
    Status(StatusArgs),
    /// List the revisions.
    History(HistoryArgs),
    /// Roll back to an earlier revision.
    Undo(UndoArgs),
    /// Replace all pods by new ones with the same template.
    Restart(ChangeArgs),
    /// Pause rollouts of a deployment.
    Pause(ChangeArgs),
    /// Resume rollouts of a deployment.
    Resume(ChangeArgs),
}

#[derive(Debug, clap::Args)]
struct ObjectArgs {
    /// `deployment web`, `ds/agent sts/db`, or a resource type.
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Select objects by label.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
}

#[derive(Debug, clap::Args)]
struct StatusArgs {
    #[command(flatten)]
    which: ObjectArgs,
    /// Wait until the rollout is complete.
    #[arg(short, long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    watch: bool,
    /// Require this revision; fail if another one is current.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    revision: i64,
    /// How long to wait, such as 30s [default: until the rollout is complete].
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    timeout: Option<u64>,
}

#[derive(Debug, clap::Args)]
struct HistoryArgs {
    #[command(flatten)]
    which: ObjectArgs,
    /// Show the pod template of this revision.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    revision: i64,
    /// Print the revisions' objects in this format [possible values: yaml, json, name]
    #[arg(short, long, value_name = "FORMAT", value_parser = ObjectFormat::parse)]
    output: Option<ObjectFormat>,
}

#[derive(Debug, clap::Args)]
struct UndoArgs {
    #[command(flatten)]
    which: ObjectArgs,
    /// Revision to roll back to; 0 selects the previous one.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    to_revision: i64,
    #[command(flatten)]
    write: WriteArgs,
}

#[derive(Debug, clap::Args)]
struct ChangeArgs {
    #[command(flatten)]
    which: ObjectArgs,
    #[command(flatten)]
    write: WriteArgs,
}

impl ObjectArgs {
    async fn find(&self, session: &Session) -> Result<Selection<SelectedObject>, anyhow::Error> {
        anyhow::ensure!(
            !self.resources.is_empty() || !self.files.is_empty(),
            "required resource not specified"
        );
        let discovery = Discovery::load(&session.client).await?;
        let choose = SelectArgs {
            files: self.files.clone(),
            selector: self.selector.clone(),
            all: true,
            ..SelectArgs::default()
        };
        let selection = select(session, &discovery, &self.resources, &choose).await?;
        anyhow::ensure!(!selection.is_empty(), "no objects found");
        Ok(selection)
    }
}

pub async fn run(args: RolloutArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    match &args.step {
        RolloutVerb::Status(args) => {
            let selection = args.which.find(&session).await?;
            let printing =
                selection.for_each(async |workload| print_status(&session, args, workload).await);
            Ok(printing.await)
        }
        RolloutVerb::History(args) => {
            let selection = args.which.find(&session).await?;
            let printing =
                selection.for_each(async |workload| print_history(&session, args, workload).await);
            Ok(printing.await)
        }
        RolloutVerb::Undo(args) => {
            let selection = args.which.find(&session).await?;
            let printer = ResultPrinter::new(&args.write);
            let undoing =
                selection.for_each(async |workload| undo(&session, args, workload, &printer).await);
            Ok(undoing.await)
        }
        RolloutVerb::Restart(args) => {
            let now = jiff::Timestamp::now();
            change(&session, args, "restarted", |workload| {
                restart(workload, now)
            })
            .await
        }
        RolloutVerb::Pause(args) => {
            change(&session, args, "paused", |workload| pause(workload, true)).await
        }
        RolloutVerb::Resume(args) => {
            change(&session, args, "resumed", |workload| pause(workload, false)).await
        }
    }
}

/// Patches each object with what `patch` returns, and prints `done`.
async fn change(
    session: &Session,
    args: &ChangeArgs,
    done: &str,
    patch: impl Fn(&SelectedObject) -> Result<Value, anyhow::Error>,
) -> Outcome {
    let selection = args.which.find(session).await?;
    let write = &args.write;
    let printer = ResultPrinter::new(write);
    let changing = selection.for_each(async |chosen| {
        let SelectedObject { reference, object } = chosen;
        let patch = patch(chosen)?;
        let how = PatchType::StrategicMerge;
        let after = if write.is_client() {
            let mut after = object.clone();
            json_patch::merge(&mut after, &patch);
            after
        } else {
            reference
                .patch(session, None, how, &patch, &write.query())
                .await?
        };
        printer.print(&reference.resource, &after, done)
    });
    Ok(changing.await)
}

fn restart(chosen: &SelectedObject, now: jiff::Timestamp) -> Result<Value, anyhow::Error> {
    ensure_supported(chosen, "restarting is not supported")?;
    anyhow::ensure!(
        !boolean(&chosen.object, "/spec/paused"),
        "can't restart paused deployment (run rollout resume first)"
    );
    Ok(revisions::restart_patch(now))
}

async fn revisions_of(
    session: &Session,
    chosen: &SelectedObject,
) -> Result<Vec<revisions::Revision>, coracle_client::ClientError> {
    let kind = &chosen.reference.resource.kind;
    revisions::fetch(&session.client, kind, &chosen.object).await
}

fn pause(chosen: &SelectedObject, paused: bool) -> Result<Value, anyhow::Error> {
    let verb = if paused { "pausing" } else { "resuming" };
    anyhow::ensure!(
        chosen.reference.resource.group == "apps" && chosen.reference.resource.kind == "Deployment",
        "{} {verb} is not supported",
        chosen.reference.label()
    );
    anyhow::ensure!(
        boolean(&chosen.object, "/spec/paused") != paused,
        "{} {} is {} paused",
        chosen.reference.label(),
        chosen.reference.name,
        if paused { "already" } else { "not" }
    );
    let value = if paused { json!(true) } else { Value::Null };
    Ok(json!({"spec": {"paused": value}}))
}

fn ensure_supported(chosen: &SelectedObject, refusal: &str) -> Result<(), anyhow::Error> {
    let kind = chosen.reference.resource.kind.as_str();
    anyhow::ensure!(
        chosen.reference.resource.group == "apps"
            && matches!(kind, "Deployment" | "DaemonSet" | "StatefulSet"),
        "{} {refusal}",
        chosen.reference.label()
    );
    Ok(())
}

async fn print_status(
    session: &Session,
    args: &StatusArgs,
    chosen: &SelectedObject,
) -> Result<(), anyhow::Error> {
    anyhow::ensure!(
        args.revision >= 0,
        "revision must be a positive integer: {}",
        args.revision
    );
    ensure_supported(chosen, "has no rollout status")?;
    let kind = chosen.reference.resource.kind.as_str();
    let limit = args.timeout.map_or(Duration::ZERO, Duration::from_secs);
    let mut printed = String::new();
    wait_for(session, &chosen.reference, limit, |object| {
        let status = status::of(kind, object, args.revision)?;
        // Print only changes of the status.
        if status.text != printed {
            println!("{}", status.text);
            printed.clone_from(&status.text);
        }
        Ok((status.done || !args.watch).then_some(()))
    })
    .await
}

async fn print_history(
    session: &Session,
    args: &HistoryArgs,
    chosen: &SelectedObject,
) -> Result<(), anyhow::Error> {
    ensure_supported(chosen, "has no rollout history")?;
    anyhow::ensure!(
        args.revision >= 0,
        "revision must be a positive integer: {}",
        args.revision
    );
    let revisions = revisions_of(session, chosen).await?;
    if let Some(format) = &args.output {
        for revision in history::select(&revisions, args.revision)? {
            if *format == ObjectFormat::Yaml {
                println!("---");
            }
            format.print(&format.text(&chosen.reference.label(), &revision.object)?);
        }
        return Ok(());
    }
    if args.revision > 0 {
        let found = history::select(&revisions, args.revision)?;
        println!(
            "{} with revision #{}",
            chosen.reference.label(),
            args.revision
        );
        for revision in found {
            print!("{}", history::template_text(&revision.template)?);
        }
        return Ok(());
    }
    println!("{}", chosen.reference.label());
    println!("{}", history::table(&revisions));
    Ok(())
}

async fn undo(
    session: &Session,
    args: &UndoArgs,
    chosen: &SelectedObject,
    printer: &ResultPrinter<'_>,
) -> Result<(), anyhow::Error> {
    ensure_supported(chosen, "cannot be rolled back")?;
    let revisions = revisions_of(session, chosen).await?;
    let target = history::rollback_target(&revisions, args.to_revision)?;
    if args.write.is_client() && args.write.output.is_none() {
        print!(
            "{} will roll back to {}",
            chosen.reference.label(),
            history::template_text(&target.template)?
        );
        return Ok(());
    }
    anyhow::ensure!(
        !boolean(&chosen.object, "/spec/paused"),
        "you cannot rollback a paused deployment; resume it first with 'coracle rollout resume' and try again"
    );
    if revisions::same_template(
        &target.template,
        at(&chosen.object, "/spec/template").unwrap_or_default(),
    ) {
        println!(
            "{} skipped rollback (current template already matches revision {})",
            chosen.reference.label(),
            args.to_revision
        );
        return Ok(());
    }
    let (how, change) =
        revisions::rollback(&chosen.reference.resource.kind, &chosen.object, target);
    let mut object = chosen.object.clone();
    if args.write.is_client() {
        object.set(["spec", "template"], target.template.clone());
    } else {
        let query = args.write.query();
        object = chosen
            .reference
            .patch(session, None, how, &change, &query)
            .await
            .map_err(|cause| {
                anyhow::anyhow!("failed restoring revision {}: {cause}", args.to_revision)
            })?;
    }
    printer.print(&chosen.reference.resource, &object, "rolled back")
}
