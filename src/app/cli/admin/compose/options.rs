//! The flags that change a translation, and those of them that a project remembers.

use super::deployed::{Deployed, annotation};
use anyhow::Context;
use coracle_compose::Project;
use coracle_compose::files::clean;
use coracle_compose::translate::{BindMode, TranslateOptions};
use coracle_object::json_fields::Fields;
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
    /// `up` remembers it, and moves the data of an existing project.
    #[arg(long, value_name = "MODE")]
    pub binds: Option<BindMode>,
    /// Leave out this service.
    #[arg(long, value_name = "SERVICE")]
    without: Vec<String>,
}

/// The value of [`UP_OPTIONS`]. The claim itself remembers its class and size.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Remembered {
    /// `None`: copied, as in all projects of 0.3.0, unless the choice is still open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binds: Option<BindMode>,
    /// The project has had no relative binds yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_choose_binds: bool,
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

    /// The paths that `old` did not have in the same list.
    pub fn added_since(&self, old: &Remembered) -> Vec<String> {
        let lists = |of: &Remembered| {
            [
                [of.paths.claim.as_slice(), &of.in_file.claim].concat(),
                [of.paths.host.as_slice(), &of.in_file.host].concat(),
            ]
        };
        std::iter::zip(lists(self), lists(old))
            .flat_map(|(new, old)| new.into_iter().filter(move |path| !old.contains(path)))
            .collect()
    }

    pub fn print(&self) {
        for (flag, paths) in [
            ("--claim-path", &self.paths.claim),
            ("--host-path", &self.paths.host),
        ] {
            if !paths.is_empty() {
                println!("The project remembers {flag} for {}.", paths.join(", "));
            }
        }
    }

    pub fn options(&self, args: &TranslateArgs) -> TranslateOptions {
        TranslateOptions {
            replicated: args.replicated.clone(),
            node: self.node.clone(),
            claim_paths: self.paths.claim.clone(),
            host_paths: self.paths.host.clone(),
            binds: Some(self.binds.unwrap_or(BindMode::Copied)),
            without: args.without.clone(),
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

    #[test]
    fn a_path_moves_only_when_it_is_named() {
        let options = LoadOptions {
            working_directory: "/shop".into(),
            ..LoadOptions::default()
        };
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
            let project = load(
                &options,
                &Memory::default().with("/shop/compose.yaml", file),
            )
            .unwrap();
            let args = TranslateArgs {
                host_path: Vec::from_iter(host_flag.map(str::to_owned)),
                ..TranslateArgs::default()
            };
            remembered = remembered.with(&args, &project);
            assert_eq!(serde_json::to_string(&remembered).unwrap(), expected);
        }
    }
}
