//! Keeps `start` and `restart` from running a service with old copies of files that were edited. Only `up` sends files.

use super::context::{Context, is_declared, names_in};
use super::deployed::{Deployed, name_of};
use super::options::{Remembered, TranslateArgs};
use super::plan::translate_needed;
use crate::confirm;
use crate::volume::job::SECRET;
use coracle_applications::workload::Workload;
use coracle_compose::Project;
use coracle_object::json_fields::{Fields, list, text};
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Debug, clap::Args)]
pub struct EditedFilesArgs {
    /// Go on also if a copied bind, a secret or a config was edited. The services keep their old copies.
    #[arg(long)]
    keep_old_files: bool,
}

/// The content of the Secrets that the Deployment mounts or copies from, by their names.
fn files<'a>(deployment: &'a Value, secrets: &[&'a Value]) -> BTreeMap<&'a str, Option<&'a Value>> {
    let volumes = list(deployment, "/spec/template/spec/volumes").iter();
    let names = volumes.filter_map(|volume| volume.field(["secret", "secretName"]).as_str());
    let content = |name| secrets.iter().find(|secret| name_of(secret) == name);
    names
        .map(|name| (name, content(name).map(|secret| secret.field("data"))))
        .collect()
}

fn has_files(workload: &Workload) -> bool {
    !files(&workload.deployment, &[]).is_empty()
}

/// With `-p` alone, the working directory's file counts if it has these services.
fn load(
    context: &Context,
    deployed: &Deployed,
    workloads: &[&Workload],
) -> Option<(Project, Vec<String>)> {
    let enabled = context
        .load_quietly(&[])
        .ok()
        .filter(|file| file.name == deployed.name)?;
    let services = workloads.iter().flat_map(|workload| workload.services());
    let services: Vec<String> = services
        .filter(|service| is_declared(&enabled, service))
        .cloned()
        .collect();
    if services.is_empty() {
        return None;
    }

    let all = [names_in(&enabled, "services"), services.clone()].concat();
    Some((context.load_quietly(&all).ok()?, services))
}

impl EditedFilesArgs {
    /// `workloads` are those that will start.
    pub async fn confirm(
        &self,
        context: &Context,
        deployed: &Deployed,
        workloads: &[&Workload],
    ) -> Result<(), anyhow::Error> {
        if self.keep_old_files {
            return Ok(());
        }
        let has_copies = workloads.iter().any(|workload| has_files(workload));
        let Some((project, services)) = load(context, deployed, workloads) else {
            if has_copies {
                eprintln!(
                    "There is no Compose file with these services, so they keep their copies of files."
                );
            }
            return Ok(());
        };

        let args = TranslateArgs::default();
        let options = Remembered::read(deployed)?
            .with(&args, &project)
            .options(&args);
        let warning = match translate_needed(&project, &services, options) {
            Err(_) if !has_copies => return Ok(()),
            Err(refusals) => format!(
                "{refusals}\nSo the files cannot be compared, and the services would keep their present copies."
            ),
            Ok(translation) => {
                let edited = edited(
                    workloads,
                    &deployed.list(SECRET).await?,
                    &translation.objects,
                );
                if edited.is_empty() {
                    return Ok(());
                }
                format!(
                    "Files of {} have changed, and only `coracle compose up -d` sends them. This command would use the old copies.",
                    edited.join(", ")
                )
            }
        };
        confirm::ask(&warning, "--keep-old-files")
    }
}

/// The titles of the workloads whose files differ from those among the `wanted` objects.
fn edited(workloads: &[&Workload], live_secrets: &[Value], wanted: &[Value]) -> Vec<String> {
    let of_kind = |kind| {
        wanted
            .iter()
            .filter(move |object| text(object, "/kind") == kind)
    };
    let old_secrets: Vec<&Value> = live_secrets.iter().collect();
    let new_secrets: Vec<&Value> = of_kind("Secret").collect();

    let mut titles = Vec::new();
    for workload in workloads {
        let new = of_kind("Deployment").find(|new| name_of(new) == workload.name());
        if new.is_some_and(|new| {
            files(new, &new_secrets) != files(&workload.deployment, &old_secrets)
        }) {
            titles.push(workload.title());
        }
    }
    titles
}

#[cfg(test)]
mod tests {
    use super::super::changes::workloads;
    use super::*;
    use coracle_compose::translate::{TranslateOptions, translate};
    use coracle_compose::{LoadOptions, Memory};

    fn objects(variable: &str, files: &[(&str, &str)]) -> Vec<Value> {
        let yaml = format!(
            "services: {{web: {{image: x, environment: [A={variable}], volumes: ['./acl:/acl']}}, db: {{image: x}}}}"
        );
        let mut disk = Memory::default().with("/app/compose.yaml", yaml);
        for (name, content) in files {
            disk = disk.with(format!("/app/acl/{name}"), *content);
        }
        let options = LoadOptions {
            working_directory: "/app".into(),
            ..LoadOptions::default()
        };
        let project = coracle_compose::load(&options, &disk).unwrap();
        translate(&project, &TranslateOptions::default(), &disk)
            .unwrap()
            .objects
    }

    #[test]
    fn an_edited_new_or_deleted_file_counts_but_no_variable() {
        let mut live = objects("1", &[("a", "open")]);
        let deployed = workloads(&live).unwrap();
        live.retain(|object| object["kind"] == "Secret");

        for (wanted, expected) in [
            (objects("2", &[("a", "open")]), ""),
            (objects("1", &[("a", "closed")]), "web"),
            (objects("1", &[("a", "open"), ("b", "")]), "web"),
            (objects("1", &[]), "web"),
        ] {
            assert_eq!(
                edited(&Vec::from_iter(&deployed), &live, &wanted).concat(),
                expected
            );
        }
    }
}
