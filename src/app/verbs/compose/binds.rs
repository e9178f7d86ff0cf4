//! Plans what becomes of a project's relative binds in one command.

use super::backups::{self, outside_claim};
use super::bind_mode::{self, Access, Decision, Recorded, Situation};
use super::bind_moves::{self, is_data, outermost};
use super::context::{Context, names_in};
use super::deployed::Deployed;
use super::options::{Remembered, TranslateArgs};
use super::orders;
use super::plan::Purpose;
use crate::operation;
use anyhow::{Context as _, ensure};
use coracle_compose::Project;
use coracle_compose::translate::{
    BindMode, RelativeBind, TranslateOptions, claim_binds, relative_binds, relative_to,
};
use coracle_object::json_fields::{present, text};
use coracle_orders::application::{Compose, Order, Verb};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::PathBuf;

pub struct Binds {
    /// What the project remembers after the command.
    pub flags: Remembered,
    /// Those of the enabled services, after the command.
    pub direct: Vec<RelativeBind>,
    /// The mode before and after the command.
    pub modes: (Option<BindMode>, Option<BindMode>),
    pub is_on_board: bool,
    pub pending: Option<Move>,
}

/// What the cluster has of the project, and where the command runs.
#[derive(Clone, Copy)]
pub struct Whereabouts<'a> {
    pub claim: Option<&'a Value>,
    /// The node of this board.
    pub here: Option<&'a str>,
    /// The node that has the project.
    pub home: Option<&'a str>,
    /// The `admin` of a namespace may not.
    pub may_change_namespace: bool,
}

/// Data that must change its place before the services start.
pub struct Move {
    pub flags_before: Remembered,
    pub to: BindMode,
    /// None lies inside another.
    pub binds: Vec<RelativeBind>,
}

impl Binds {
    pub async fn plan(
        context: &Context,
        deployed: &Deployed,
        project: &Project,
        args: &TranslateArgs,
        purpose: Purpose,
        whereabouts: Whereabouts<'_>,
    ) -> Result<Binds, anyhow::Error> {
        let recorded = Remembered::read(deployed)?;
        let mut flags = recorded.clone().with(args, project);
        let situation = situation(project, &flags, args, purpose, whereabouts);
        let decision = situation.decide()?;
        record(&mut flags, situation, decision, bind_mode::in_file(project));
        flags.may_choose_binds &= recorded.may_choose_binds || whereabouts.may_change_namespace;
        flags.sends_files &= flags.may_choose_binds;

        let mut pending = None;
        if let Some(to) = decision
            .wanted
            .filter(|_| decision.wanted != decision.present)
        {
            ensure!(
                purpose == Purpose::Up,
                "only `coracle compose up` changes --binds of an existing project"
            );
            // Services of other profiles have data too.
            let services = [
                names_in(project, "services"),
                project.disabled_services.keys().cloned().collect(),
            ]
            .concat();
            let whole = context.load_quietly(&services)?;
            let mut flags_before = recorded;
            flags_before.binds = decision.present;
            flags_before.may_choose_binds = false;
            // So do those of `--without`.
            let before = flags_before.options_for_all();
            let binds = plan_move(&whole, &before, &mut flags, to);

            let staying = match to {
                BindMode::Copied => claim_binds(&whole, &before),
                BindMode::Direct => {
                    let on_host = outside_claim(&deployed.workloads().await?);
                    let on_host = on_host.into_iter().map(PathBuf::from);
                    on_host
                        .chain(claim_binds(&whole, &flags.options_for_all()))
                        .collect()
                }
            };
            ensure_nothing_stays_inside(&binds, &staying)?;
            pending = Some(Move {
                flags_before,
                to,
                binds,
            });
        }

        let is_direct = flags.binds == Some(BindMode::Direct);
        Ok(Binds {
            direct: if is_direct {
                relative_binds(project, &flags.options(args))
            } else {
                Vec::new()
            },
            flags,
            modes: (situation.recorded.mode(), decision.wanted),
            is_on_board: situation.is_on_board,
            pending,
        })
    }

    /// Stops the project and moves the data. If that fails, the project starts again as it was.
    pub async fn move_data(
        &self,
        deployed: &Deployed,
        node: Option<&str>,
    ) -> Result<(), anyhow::Error> {
        let Some(Move { to, binds, .. }) = &self.pending else {
            return Ok(());
        };
        let mut running = deployed.workloads().await?;
        running.retain(|workload| workload.replicas() > 0);
        if !binds.is_empty() {
            let stop = Order {
                removes_one_offs: true,
                ..orders::for_all(deployed, Verb::Stop, Compose::default())
            };
            orders::carry_out(deployed, stop).await?;
        }

        let moved = match to {
            BindMode::Copied => bind_moves::into_claim(deployed, node, binds).await,
            BindMode::Direct => bind_moves::out_of_claim(deployed, binds).await,
        };
        if let Err(error) = moved {
            // Without Docker's rules, no one-shot runs again.
            let start = orders::for_workloads(deployed, Verb::Start, &running);
            if let Some(start) = start.map(|order| Order {
                compose: None,
                ..order
            }) && let Err(error) = orders::carry_out(deployed, start).await
            {
                eprintln!("Warning: the project has not started again: {error:#}");
            }
            return Err(error.context("the binds stay where they were"));
        }

        // From now on, `start` must not bring back the services with their old mounts.
        if !binds.is_empty() {
            let options = Compose {
                prunes_running: true,
                ..Compose::default()
            };
            let removal = orders::for_all(deployed, Verb::Prune, options);
            (operation::preview(&deployed.session, removal.into()).await?)
                .submit()
                .await?;
        }
        // No backup may take the outdated directories for the data.
        backups::record(deployed, node.unwrap_or_default(), Vec::new()).await?;
        self.flags.write(deployed).await?;
        match to {
            BindMode::Direct => bind_moves::release(deployed, binds).await.context(
                "the binds have moved to the project's directory, but the claim keeps their outdated copies; `up` starts the services",
            )?,
            BindMode::Copied if binds.is_empty() => {}
            BindMode::Copied => println!(
                "The binds now live in the claim, and the project's directory gets none of the services' data. `up --binds direct` moves it back."
            ),
        }
        Ok(())
    }
}

/// `flags` still have the recorded mode.
fn situation(
    project: &Project,
    flags: &Remembered,
    args: &TranslateArgs,
    purpose: Purpose,
    Whereabouts {
        claim, here, home, ..
    }: Whereabouts,
) -> Situation {
    let options = flags.options(args);
    let recorded = match flags.binds {
        Some(mode) => Recorded::Mode(mode),
        None if claim.is_some() && !flags.may_choose_binds => Recorded::Mode(BindMode::Copied),
        None if claim.is_some() && flags.sends_files => Recorded::SentFiles,
        None => Recorded::Nothing,
    };

    let is_replicated = claim
        .is_some_and(|claim| text(claim, "/spec/storageClassName") == coracle_replication::CLASS);
    let asks_for_replication = args.replicated.is_some()
        || !is_replicated && present(&project.model, "/x-coracle/replicated");
    let as_direct = TranslateOptions {
        binds: Some(BindMode::Direct),
        ..options.clone()
    };
    // Without a claim path, only a copied bind can take an import.
    let imports_copy =
        purpose == Purpose::Import { is_bind: true } && claim_binds(project, &as_direct).is_empty();

    // A replicated claim follows the project to this board, unless its directories are on another one.
    let home = home.filter(|_| !is_replicated || flags.binds == Some(BindMode::Direct));
    let node_in_file =
        Some(text(&project.model, "/x-coracle/node")).filter(|node| !node.is_empty());
    let mut nodes = [options.node.as_deref().or(node_in_file), home]
        .into_iter()
        .flatten();

    Situation {
        purpose,
        recorded,
        flag: args.binds,
        in_file: bind_mode::in_file(project).filter(|_| !flags.overrides_file_binds),
        access: Access::of(&relative_binds(project, &options)),
        is_on_board: here.is_some() && nodes.all(|node| Some(node) == here),
        replicates: purpose == Purpose::Up && asks_for_replication,
        needs_copies: is_replicated || asks_for_replication || imports_copy,
    }
}

fn record(
    flags: &mut Remembered,
    situation: Situation,
    decision: Decision,
    in_file: Option<BindMode>,
) {
    let Decision { wanted, .. } = decision;
    // Only a difference is recorded, so that the `admin` of a namespace need not write to it.
    flags.binds = wanted.filter(|mode| *mode == BindMode::Direct || flags.binds.is_some());
    flags.may_choose_binds = wanted.is_none();
    flags.sends_files |= situation.access == Access::Read;

    let is_ordered = flags.overrides_file_binds || situation.flag.is_some() || situation.replicates;
    flags.overrides_file_binds = is_ordered && in_file.is_some() && in_file != wanted;
}

/// A bind replaces everything at its new place, and would take the data of such a mount away.
fn ensure_nothing_stays_inside(
    moved: &[RelativeBind],
    staying: &BTreeSet<PathBuf>,
) -> Result<(), anyhow::Error> {
    for bind in moved {
        if let Some(inner) = staying.iter().find(|path| path.starts_with(&bind.source)) {
            anyhow::bail!(
                "{} cannot move, because {} in it stays where it is: give that bind a source outside it",
                bind.source.display(),
                inner.display()
            );
        }
    }
    Ok(())
}

/// Returns the binds whose data moves, and changes the claim paths to match.
fn plan_move(
    project: &Project,
    before: &TranslateOptions,
    flags: &mut Remembered,
    to: BindMode,
) -> Vec<RelativeBind> {
    let old = relative_binds(project, before);
    if to == BindMode::Direct {
        flags.forget_claim_paths_of(&claim_binds(project, before), project);
        let new = relative_binds(project, &flags.options_for_all());
        // A copy that no service could change is not newer than its source.
        let has_data = |bind: &RelativeBind| {
            bind.is_writable || old.iter().all(|other| other.source != bind.source)
        };
        return outermost(new.into_iter().filter(has_data));
    }

    let written = |bind: RelativeBind| {
        relative_to(&project.directory, &bind.source)
            .to_string_lossy()
            .into_owned()
    };
    let unnamed = relative_binds(project, &flags.options_for_all());
    flags.add_claim_paths(
        outermost(unnamed.into_iter().filter(is_data))
            .into_iter()
            .map(written),
    );

    let in_claim = claim_binds(project, &flags.options_for_all());
    outermost(
        old.into_iter()
            .filter(|bind| in_claim.contains(&bind.source)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_compose::{Disk, LoadOptions, load};

    fn paths(binds: &[RelativeBind]) -> Vec<&str> {
        binds.iter().map(|bind| bind.claim_path.as_str()).collect()
    }

    #[test]
    fn data_moves_in_and_out_and_settings_stay_copies() {
        let directory = tempfile::tempdir().unwrap();
        let volumes = "['./db:/db', './db/wal:/wal', './app.conf:/c', './site:/site:ro', './media:/media', '/srv:/srv']";
        let file = format!(
            "name: a\nservices: {{a: {{image: x, volumes: {volumes}}}}}\nx-coracle: {{host_paths: [./media]}}"
        );
        std::fs::write(directory.path().join("compose.yaml"), file).unwrap();
        std::fs::write(directory.path().join("app.conf"), "").unwrap();
        let project = load(
            &LoadOptions {
                working_directory: directory.path().into(),
                ..LoadOptions::default()
            },
            &Disk,
        )
        .unwrap();

        let args = TranslateArgs::default();
        let mut flags = Remembered::default();
        let before = flags.options(&args);
        let moved = plan_move(&project, &before, &mut flags, BindMode::Copied);
        assert_eq!(paths(&moved), ["project/app.conf", "project/db"]);
        assert_eq!(flags.options(&args).claim_paths, ["./db"]);

        flags.add_claim_paths(["./of-another-file".to_owned()]);
        let before = flags.options(&args);
        let moved = plan_move(&project, &before, &mut flags, BindMode::Direct);
        assert_eq!(paths(&moved), ["project/app.conf", "project/db"]);
        assert_eq!(flags.options(&args).claim_paths, ["./of-another-file"]);

        let check =
            |path| ensure_nothing_stays_inside(&moved, &[project.directory.join(path)].into());
        assert!(check("db2").is_ok());
        assert!(check("db/wal").is_err());
    }
}
