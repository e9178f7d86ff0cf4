//! `coracle compose build` and `--build`. Update scripts use them also for projects that have nothing to build.

use super::context::{Context, names_in};
use super::deployed::is_selected;
use super::refused_flags::BUILD;
use anyhow::ensure;
use clap::{Arg, ArgAction};
use coracle_compose::Project;
use coracle_kubectl::Outcome;
use coracle_object::json_fields::Fields;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
#[command(args = builder_flags())]
pub struct BuildArgs {
    /// Default: all services of the enabled profiles.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Include their dependencies.
    #[arg(long)]
    with_dependencies: bool,
}

/// For `up`, `create` and `run`.
#[derive(Debug, Default, clap::Args)]
pub struct BuildFlags {
    /// Fail if a service has `build`.
    #[arg(long, hide = true)]
    build: bool,
    /// Always holds, because nothing is built.
    #[arg(long = "no-build", alias = "quiet-build", hide = true)]
    _no_build: bool,
}

impl BuildFlags {
    pub fn check(&self, project: &Project, services: &[String]) -> Result<(), anyhow::Error> {
        if self.build {
            ensure_nothing_to_build(project, services)?;
        }
        Ok(())
    }
}

/// They say how to build, so they have no effect if nothing is built.
fn builder_flags() -> Vec<Arg> {
    let flag = |name: &'static str| Arg::new(name).long(name).hide(true);
    let switch = |name| flag(name).action(ArgAction::SetTrue);
    let option = |name| flag(name).action(ArgAction::Append);

    let mut flags = vec![switch("quiet").short('q'), option("memory").short('m')];
    flags.extend(
        [
            "check", "compress", "force-rm", "no-cache", "no-rm", "parallel", "print", "pull",
            "push",
        ]
        .map(switch),
    );
    flags.extend(
        [
            "build-arg",
            "builder",
            "progress",
            "provenance",
            "sbom",
            "ssh",
        ]
        .map(option),
    );
    flags
}

pub fn run(args: &BuildArgs, context: &Context) -> Outcome {
    let project = context.load(&args.services)?;
    let mut services = names_in(&project, "services");
    services.retain(|service| args.with_dependencies || is_selected(&args.services, service));

    ensure_nothing_to_build(&project, &services)?;
    eprintln!("No services to build.");
    Ok(ExitCode::SUCCESS)
}

fn ensure_nothing_to_build(project: &Project, services: &[String]) -> Result<(), anyhow::Error> {
    for service in services {
        ensure!(
            project
                .model
                .field(["services", service, "build"])
                .is_null(),
            "service {service} has `build`, but Coracle builds nothing: {BUILD}, and run `coracle compose up -d --pull always`"
        );
    }
    Ok(())
}
