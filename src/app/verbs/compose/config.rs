//! `coracle compose config`: prints the merged file, or the objects that it becomes.

use super::context::{Context, names_in, warn};
use super::options::{Remembered, TranslateArgs};
use super::refused_flags::RefusedFlags;
use anyhow::Context as _;
use coracle_compose::plan::{Survey, Wanted};
use coracle_compose::translate::translate;
use coracle_compose::{Disk, Project};
use coracle_kubectl::Outcome;
use coracle_kubectl::print::{document, output};
use coracle_manifests::compose::change::new_seed;
use coracle_object::json_fields::Fields;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ConfigArgs {
    /// Only these services and their dependencies.
    #[arg(value_name = "SERVICE")]
    selected: Vec<String>,
    /// Format of the file or the objects.
    #[arg(long, default_value = "yaml")]
    format: Format,
    /// Only check the file. With --objects, also check that Coracle can run it.
    #[arg(short, long)]
    quiet: bool,
    /// List the services.
    #[arg(long, group = "names")]
    services: bool,
    /// List the volumes.
    #[arg(long, group = "names")]
    volumes: bool,
    /// List the networks.
    #[arg(long, group = "names")]
    networks: bool,
    /// List the images.
    #[arg(long, group = "names")]
    images: bool,
    /// List the profiles.
    #[arg(long, group = "names")]
    profiles: bool,
    /// List the variables that the file can use, with their values.
    #[arg(long, group = "names")]
    environment: bool,
    /// Write to this file instead of standard output.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Print the Kubernetes objects, Secrets included. The flags of an earlier `up` do not apply, and binds are copied by default.
    #[arg(long, conflicts_with = "names")]
    objects: bool,
    #[command(flatten)]
    translate: TranslateArgs,
    #[command(flatten)]
    _refused: RefusedFlags,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Format {
    Yaml,
    Json,
}

pub fn run(args: &ConfigArgs, context: &Context) -> Outcome {
    anyhow::ensure!(
        args.objects || args.translate == TranslateArgs::default(),
        "--replicated, --node, --claim-path, --host-path, --binds and --without need --objects"
    );

    let project = context.load(&args.selected)?;
    let text = match (names(args, &project), args.format) {
        _ if args.objects => objects(args, &project)?,
        (Some(names), _) => names.into_iter().map(|name| name + "\n").collect(),
        (None, Format::Yaml) => project.to_yaml(),
        (None, Format::Json) => project.to_json(),
    };

    match &args.output {
        _ if args.quiet => {}
        Some(file) => std::fs::write(file, text)
            .with_context(|| format!("cannot write {}", file.display()))?,
        None => output::write_bytes(text.as_bytes()),
    }
    Ok(ExitCode::SUCCESS)
}

fn names(args: &ConfigArgs, project: &Project) -> Option<Vec<String>> {
    let image = |service: String| match project
        .model
        .field(["services", &service, "image"])
        .as_str()
    {
        Some(image) => image.to_owned(),
        None => format!("{}-{service}", project.name),
    };
    match args {
        ConfigArgs { services: true, .. } => Some(names_in(project, "services")),
        ConfigArgs { volumes: true, .. } => Some(names_in(project, "volumes")),
        ConfigArgs { networks: true, .. } => Some(names_in(project, "networks")),
        ConfigArgs { images: true, .. } => Some(
            names_in(project, "services")
                .into_iter()
                .map(image)
                .collect(),
        ),
        ConfigArgs { profiles: true, .. } => Some(project.profiles()),
        ConfigArgs {
            environment: true, ..
        } => {
            let variables = project.environment.iter();
            Some(
                variables
                    .map(|(name, value)| format!("{name}={value}"))
                    .collect(),
            )
        }
        _ => None,
    }
}

fn objects(args: &ConfigArgs, project: &Project) -> Result<String, anyhow::Error> {
    args.translate.check_paths(project)?;
    let mut flags = Remembered::default().with(&args.translate, project);
    flags.binds = args.translate.binds.or(super::bind_mode::in_file(project));
    let translation = translate(project, &flags.options(&args.translate), &Disk)?;
    warn(&translation.warnings);
    let objects = with_keyed_checksums(translation.objects);

    match args.format {
        Format::Json => {
            document::json(&json!({"apiVersion": "v1", "kind": "List", "items": objects}))
        }
        Format::Yaml => {
            let documents = objects.iter().map(document::yaml);
            Ok(documents.collect::<Result<Vec<_>, _>>()?.join("---\n"))
        }
    }
}

/// Whoever reads the Deployments without the Secrets must not be able to test guesses of a password.
fn with_keyed_checksums(objects: Vec<Value>) -> Vec<Value> {
    let new = |object| Wanted {
        object,
        live: None,
        predicted: None,
    };
    let mut survey = Survey {
        wanted: objects.into_iter().map(new).collect(),
        ..Survey::default()
    };

    survey.key_checksums(&new_seed());
    survey
        .wanted
        .into_iter()
        .map(|wanted| wanted.object)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_compose::translate::CHECKSUM;
    use coracle_records::compose::SERVICE;

    #[test]
    fn a_printed_checksum_does_not_follow_from_the_secrets_values() {
        let template = json!({"metadata": {"annotations": {CHECKSUM: "unkeyed"}}});
        let objects = vec![
            json!({"kind": "Secret", "metadata": {"name": "db-env", "labels": {SERVICE: "db"}}}),
            json!({"kind": "Deployment", "metadata": {"name": "db"}, "spec": {"template": template}}),
        ];
        let printed = || with_keyed_checksums(objects.clone())[1].to_string();

        assert!(!printed().contains("unkeyed"));
        assert_ne!(printed(), printed());
    }
}
