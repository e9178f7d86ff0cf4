//! The flags that change a translation, and those of them that a project remembers.

use super::context::is_declared;
use super::deployed::{Deployed, annotation};
use crate::setting_changes::SettingChanges;
use anyhow::{Context, ensure};
use coracle_compose::Project;
use coracle_compose::files::clean;
use coracle_compose::translate::{BindMode, TranslateOptions, claim_binds, has_bind_near};
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_records::compose::UP_OPTIONS;
use coracle_records::compose_binds::FILE_PATHS;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;

#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub struct TranslateArgs {
    /// Keep the data in a replicated volume of this size, such as 2Gi. `up` converts an existing project.
    #[arg(long, value_name = "SIZE")]
    pub replicated: Option<String>,
    /// Run the project on this node. `up` remembers it until you give an empty name.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Keep the binds at or below this path in the project's claim. `up` remembers it.
    #[arg(long, value_name = "PATH")]
    claim_path: Vec<String>,
    /// Keep the binds at or below this path on the node, which pins the project. `up` remembers it.
    #[arg(long, value_name = "PATH")]
    host_path: Vec<String>,
    /// With `direct`, relative binds are mounted from this board, as under Docker. With `copied`, they live in the claim.
    /// Default: `direct` for a new project on its board. `up` remembers it, and moves the data of an existing project.
    #[arg(long, value_name = "MODE")]
    pub binds: Option<BindMode>,
    /// Leave out this service. `up` remembers it until you give an empty name.
    #[arg(long, value_name = "SERVICE")]
    without: Vec<String>,
}

impl TranslateArgs {
    pub fn with_binds(binds: Option<BindMode>) -> TranslateArgs {
        TranslateArgs {
            binds,
            ..TranslateArgs::default()
        }
    }

    /// A mistyped path would leave the data in the wrong place.
    pub fn check_paths(&self, project: &Project) -> Result<(), anyhow::Error> {
        for path in self.claim_path.iter().chain(&self.host_path) {
            ensure!(
                path.is_empty() || has_bind_near(project, path),
                "no service mounts {path}: correct --claim-path or --host-path"
            );
        }
        Ok(())
    }
}

/// The value of [`UP_OPTIONS`]. The claim itself remembers its class and size.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Remembered {
    /// `None`: copied, unless the choice is still open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binds: Option<BindMode>,
    /// The project has no mode for its binds yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_choose_binds: bool,
    /// It has had read-only binds meanwhile, which stay copies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sends_files: bool,
    /// A flag has chosen another mode than `x-coracle.binds`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub overrides_file_binds: bool,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    without: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(flatten)]
    paths: Paths,
    /// The value of [`FILE_PATHS`].
    #[serde(skip)]
    in_file: Paths,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Paths {
    #[serde(
        rename = "claimPaths",
        alias = "claim_paths",
        skip_serializing_if = "Vec::is_empty"
    )]
    claim: Vec<String>,
    #[serde(
        rename = "hostPaths",
        alias = "host_paths",
        skip_serializing_if = "Vec::is_empty"
    )]
    host: Vec<String>,
}

impl Paths {
    /// Removes the paths that `other` has in either list, however they are spelled.
    fn remove(&mut self, other: &Paths, project: &Project) {
        let absolute = |path: &String| clean(&project.directory.join(path));
        for named in other.claim.iter().chain(&other.host) {
            self.claim.retain(|path| absolute(path) != absolute(named));
            self.host.retain(|path| absolute(path) != absolute(named));
        }
    }

    fn extend(&mut self, other: Paths) {
        self.claim.extend(other.claim);
        self.host.extend(other.host);
    }
}

impl Remembered {
    pub fn read(deployed: &Deployed) -> Result<Remembered, anyhow::Error> {
        Ok(Remembered {
            in_file: read(deployed, FILE_PATHS)?,
            ..read(deployed, UP_OPTIONS)?
        })
    }

    pub async fn write(&self, deployed: &Deployed) -> Result<(), anyhow::Error> {
        for (key, text) in [
            (UP_OPTIONS, serde_json::to_string(self)?),
            (FILE_PATHS, serde_json::to_string(&self.in_file)?),
        ] {
            deployed
                .annotate_namespace(key, (text != "{}").then_some(text))
                .await?;
        }
        Ok(())
    }

    /// Adds the file's changes and this command's flags. A path moves only if one of them names it.
    pub fn with(mut self, args: &TranslateArgs, project: &Project) -> Remembered {
        self.follow_file(project);
        if let Some(node) = &args.node {
            self.node = Some(node.clone()).filter(|node| !node.is_empty());
        }

        let clears = args.without.iter().any(String::is_empty);
        self.without
            .retain(|service| !clears && is_declared(project, service));
        let named = args.without.iter().filter(|service| !service.is_empty());
        self.without.extend(named.cloned());

        let mut flags = Paths {
            claim: args.claim_path.clone(),
            host: args.host_path.clone(),
        };
        for (named, remembered) in [
            (&mut flags.claim, &mut self.paths.claim),
            (&mut flags.host, &mut self.paths.host),
        ] {
            if named.iter().any(String::is_empty) {
                named.retain(|path| !path.is_empty());
                remembered.clear();
            }
        }
        self.paths.remove(&flags, project);
        self.paths.extend(flags);
        self
    }

    /// A new entry of the file overrides older flags. One that has vanished, as with a forgotten `-f`, becomes a flag.
    fn follow_file(&mut self, project: &Project) {
        // The translation refuses a malformed extension, and names its line.
        let current = Paths::deserialize(project.model.field("x-coracle")).unwrap_or_default();
        let mut previous = std::mem::replace(&mut self.in_file, current);

        let added = |new: &[String], old: &[String]| {
            new.iter()
                .filter(|path| !old.contains(path))
                .cloned()
                .collect()
        };
        let added = Paths {
            claim: added(&self.in_file.claim, &previous.claim),
            host: added(&self.in_file.host, &previous.host),
        };
        self.paths.remove(&added, project);

        previous.remove(&self.in_file, project);
        previous.remove(&self.paths, project);
        self.paths.extend(previous);
    }

    pub fn add_claim_paths(&mut self, paths: impl IntoIterator<Item = String>) {
        self.paths.claim.extend(paths);
    }

    /// Those of the file stay, and so do absolute ones, and those of a service that the file lacks.
    pub fn forget_claim_paths_of(&mut self, sources: &BTreeSet<PathBuf>, project: &Project) {
        self.paths.claim.retain(|path| {
            let absolute = clean(&project.directory.join(path));
            path.starts_with('/') || !sources.iter().any(|source| source.starts_with(&absolute))
        });
    }

    /// The sources of the binds that have changed between the board and the claim since `old`, each with whether it is in the claim now.
    pub fn moved_since(&self, old: &Remembered, project: &Project) -> Vec<(PathBuf, bool)> {
        let mut old_project = project.clone();
        for (key, paths) in [
            ("claim_paths", &old.in_file.claim),
            ("host_paths", &old.in_file.host),
        ] {
            old_project.model.set(["x-coracle", key], paths.clone());
        }
        let old_options = TranslateOptions {
            binds: self.options_for_all().binds,
            ..old.options_for_all()
        };

        let before = claim_binds(&old_project, &old_options);
        let after = claim_binds(project, &self.options_for_all());
        let moved = before.symmetric_difference(&after);
        moved
            .map(|source| (source.clone(), after.contains(source)))
            .collect()
    }

    pub fn compare(&self, old: &Remembered, changes: &mut SettingChanges) {
        let [old_without, without] = [old, self].map(|flags| Vec::from_iter(&flags.without));
        changes.value("node", old.node.as_ref(), self.node.as_ref());
        changes.list("claim-path", &old.paths.claim, &self.paths.claim);
        changes.list("host-path", &old.paths.host, &self.paths.host);
        changes.list("without", &old_without, &without);
    }

    pub fn print(&self) {
        let without: Vec<String> = self.without.iter().cloned().collect();
        for (flag, values) in [
            ("--claim-path", &self.paths.claim),
            ("--host-path", &self.paths.host),
            ("--without", &without),
        ] {
            if !values.is_empty() {
                println!("The project remembers {flag} for {}.", values.join(", "));
            }
        }
    }

    /// Also for the services of `--without`.
    pub fn options_for_all(&self) -> TranslateOptions {
        TranslateOptions {
            without: Vec::new(),
            ..self.options(&TranslateArgs::default())
        }
    }

    pub fn options(&self, args: &TranslateArgs) -> TranslateOptions {
        TranslateOptions {
            replicated: args.replicated.clone(),
            node: self.node.clone(),
            claim_paths: self.paths.claim.clone(),
            host_paths: self.paths.host.clone(),
            binds: Some(self.binds.unwrap_or(BindMode::Copied)),
            without: self.without.iter().cloned().collect(),
            ..TranslateOptions::default()
        }
    }
}

fn read<T: DeserializeOwned>(deployed: &Deployed, key: &str) -> Result<T, anyhow::Error> {
    let text = deployed
        .namespace
        .as_ref()
        .and_then(|namespace| annotation(namespace, key));
    serde_json::from_str(text.unwrap_or("{}")).with_context(|| {
        format!(
            "cannot read {key} of namespace {}",
            deployed.session.namespace
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_compose::{LoadOptions, Memory, load};

    fn project(text: &str) -> Project {
        let options = LoadOptions {
            working_directory: "/shop".into(),
            ..LoadOptions::default()
        };
        load(
            &options,
            &Memory::default().with("/shop/compose.yaml", text),
        )
        .unwrap()
    }

    #[test]
    fn a_service_stays_left_out_until_the_list_is_cleared() {
        let project = project("services: {a: {image: a}, b: {image: b}}");
        let mut remembered = Remembered::default();
        for (flag, expected) in [
            (Some("a"), "a"),
            (None, "a"),
            (Some("b"), "a b"),
            (Some(""), ""),
        ] {
            let args = TranslateArgs {
                without: Vec::from_iter(flag.map(str::to_owned)),
                ..TranslateArgs::default()
            };
            remembered = remembered.with(&args, &project);
            assert_eq!(remembered.options(&args).without.join(" "), expected);
        }
    }

    #[test]
    fn only_a_bind_that_changes_sides_has_moved() {
        let project = project(
            "services: {a: {image: a, volumes: ['./db:/a', './media:/b', '/srv:/c']}}\n\
             x-coracle: {claim_paths: [./db, /srv], host_paths: [./media]}",
        );
        let old = Remembered::default();
        let new = old.clone().with(&TranslateArgs::default(), &project);
        assert_eq!(
            new.moved_since(&old, &project),
            [("/shop/media".into(), false), ("/srv".into(), true)]
        );
        assert_eq!(new.moved_since(&new, &project), []);
    }

    #[test]
    fn a_path_moves_only_when_it_is_named() {
        let mut remembered = Remembered::default();

        for (extension, host_flag, expected) in [
            ("claim_paths: [./a]", None, "{}"),
            ("", None, r#"{"claimPaths":["./a"]}"#),
            ("", Some("/shop/a"), r#"{"hostPaths":["/shop/a"]}"#),
            ("claim_paths: [./a]", None, "{}"),
            ("claim_paths: [./a]", Some("a"), r#"{"hostPaths":["a"]}"#),
            ("claim_paths: [./a]", None, r#"{"hostPaths":["a"]}"#),
            ("", Some("b"), r#"{"hostPaths":["a","b"]}"#),
            ("", Some(""), "{}"),
        ] {
            let file = format!("services: {{a: {{image: a}}}}\nx-coracle: {{{extension}}}");
            let project = project(&file);
            let args = TranslateArgs {
                host_path: Vec::from_iter(host_flag.map(str::to_owned)),
                ..TranslateArgs::default()
            };
            remembered = remembered.with(&args, &project);
            assert_eq!(serde_json::to_string(&remembered).unwrap(), expected);
        }
    }
}
