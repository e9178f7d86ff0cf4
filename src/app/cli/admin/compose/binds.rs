//! Plans what becomes of a project's relative binds in one command.

use super::backups::{self, outside_claim};
use super::bind_mode::{self, Situation};
use super::bind_moves::{self, is_data, outermost};
use super::context::{Context, names_in};
use super::deployed::Deployed;
use super::lifecycle;
use super::options::{Remembered, TranslateArgs};
use super::plan::Purpose;
use crate::admin::volume::job;
use anyhow::ensure;
use coracle_compose::Project;
use coracle_compose::translate::{
    BindMode, RelativeBind, TranslateOptions, claim_binds, relative_binds, relative_to,
};
use coracle_object::json_fields::{present, text};
use coracle_records::compose::CLAIM;
use std::collections::BTreeSet;
use std::path::PathBuf;

pub struct Binds {
    /// What the project remembers after the command.
    pub flags: Remembered,
    /// Those of the enabled services, after the command.
    pub direct: Vec<RelativeBind>,
    /// Nobody has chosen, so they are copied.
    pub is_default: bool,
    pub pending: Option<Move>,
}

/// Data that must change its place before the services start.
pub struct Move {
    pub flags_before: Remembered,
    pub to: BindMode,
    /// None lies inside another.
    pub binds: Vec<RelativeBind>,
}

impl Binds {
    /// `here` is the node of this board, and `home` the one that has the project.
    pub async fn plan(
        context: &Context,
        deployed: &Deployed,
        project: &Project,
        args: &TranslateArgs,
        purpose: Purpose,
        (here, home): (Option<&str>, Option<&str>),
    ) -> Result<Binds, anyhow::Error> {
        let recorded = Remembered::read(deployed)?;
        let mut flags = recorded.clone().with(args, project);
        let options = flags.options(args);
        let claim = deployed.objects().find(job::CLAIM, CLAIM).await?;

        let is_replicated = claim.as_ref().is_some_and(|claim| {
            text(claim, "/spec/storageClassName") == coracle_replication::CLASS
        });
        let is_open = recorded.may_choose_binds || claim.is_none();
        let in_file = Some(text(&project.model, "/x-coracle/node")).filter(|node| !node.is_empty());
        // A replicated claim follows the project to this board, unless its directories are on another one.
        let home = home.filter(|_| !is_replicated || recorded.binds == Some(BindMode::Direct));
        let situation = Situation {
            recorded: recorded.binds.or((!is_open).then_some(BindMode::Copied)),
            flag: args.binds,
            answer: match purpose {
                Purpose::Import { is_bind: true } => Some(BindMode::Copied),
                _ => bind_mode::answer(project)?,
            },
            has_binds: !relative_binds(project, &options).is_empty(),
            is_on_board: here.is_some()
                && [options.node.as_deref().or(in_file), home]
                    .iter()
                    .flatten()
                    .all(|node| Some(*node) == here),
            replicates: purpose == Purpose::Up
                && (args.replicated.is_some()
                    || !is_replicated && present(&project.model, "/x-coracle/replicated")),
        };
        let decision = bind_mode::decide(situation, bind_mode::ask()).await?;

        // Only a difference is recorded, so that the `admin` of a namespace need not write to it.
        flags.binds = decision
            .wanted
            .filter(|mode| *mode == BindMode::Direct || recorded.binds.is_some());
        flags.may_choose_binds = decision.wanted.is_none()
            && (recorded.may_choose_binds || deployed.namespace.is_none());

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
            let all = TranslateArgs::default();
            let before = flags_before.options(&all);
            let binds = plan_move(&whole, &before, &mut flags, &all, to);

            let staying = match to {
                BindMode::Copied => claim_binds(&whole, &before),
                BindMode::Direct => {
                    let on_host = outside_claim(&deployed.workloads().await?);
                    let on_host = on_host.into_iter().map(PathBuf::from);
                    on_host
                        .chain(claim_binds(&whole, &flags.options(&all)))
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
            is_default: decision.is_default,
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
            lifecycle::remove_one_offs(deployed, None).await?;
            lifecycle::scale_down(deployed, &running, None).await?;
        }

        let moved = match to {
            BindMode::Copied => bind_moves::into_claim(deployed, node, binds).await,
            BindMode::Direct => bind_moves::out_of_claim(deployed, binds).await,
        };
        if let Err(error) = moved {
            let names: Vec<&str> = running.iter().map(|workload| workload.name()).collect();
            if let Err(error) = lifecycle::resume(deployed, &names).await {
                eprintln!("Warning: the project has not started again: {error:#}");
            }
            return Err(error.context("the binds stay where they were"));
        }

        // From now on, `start` must not bring back the services with their old mounts.
        if !binds.is_empty() {
            lifecycle::remove(
                deployed,
                &Vec::from_iter(&deployed.workloads().await?),
                None,
            )
            .await?;
        }
        // No backup may take the outdated directories for the data.
        backups::record(deployed, node.unwrap_or_default(), Vec::new()).await?;
        self.flags.write(deployed).await?;
        match to {
            BindMode::Direct => bind_moves::release(deployed, binds).await?,
            BindMode::Copied if binds.is_empty() => {}
            BindMode::Copied => println!(
                "The binds now live in the claim, and the project's directory gets none of the services' data. `up --binds direct` moves it back."
            ),
        }
        Ok(())
    }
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
    args: &TranslateArgs,
    to: BindMode,
) -> Vec<RelativeBind> {
    let old = relative_binds(project, before);
    if to == BindMode::Direct {
        flags.forget_claim_paths_of(&claim_binds(project, before), project);
        let new = relative_binds(project, &flags.options(args));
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
    let unnamed = relative_binds(project, &flags.options(args));
    flags.add_claim_paths(
        outermost(unnamed.into_iter().filter(is_data))
            .into_iter()
            .map(written),
    );

    let in_claim = claim_binds(project, &flags.options(args));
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
        let moved = plan_move(&project, &before, &mut flags, &args, BindMode::Copied);
        assert_eq!(paths(&moved), ["project/app.conf", "project/db"]);
        assert_eq!(flags.options(&args).claim_paths, ["./db"]);

        flags.add_claim_paths(["./of-another-file".to_owned()]);
        let before = flags.options(&args);
        let moved = plan_move(&project, &before, &mut flags, &args, BindMode::Direct);
        assert_eq!(paths(&moved), ["project/app.conf", "project/db"]);
        assert_eq!(flags.options(&args).claim_paths, ["./of-another-file"]);

        let check =
            |path| ensure_nothing_stays_inside(&moved, &[project.directory.join(path)].into());
        assert!(check("db2").is_ok());
        assert!(check("db/wal").is_err());
    }
}
