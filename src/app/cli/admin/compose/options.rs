//! The flags that change a translation, and those of them that a project remembers.

use super::deployed::{Deployed, annotation};
use anyhow::Context;
use coracle_compose::files::clean;
use coracle_compose::translate::TranslateOptions;
use coracle_records::compose::UP_OPTIONS;
use serde::{Deserialize, Serialize};
use std::path::Path;

#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub struct TranslateArgs {
    /// Keep the data in a replicated volume of this size, such as 2Gi. `up` converts an existing project.
    #[arg(long, value_name = "SIZE")]
    replicated: Option<String>,
    /// Run the project on this node. `up` remembers it until you give an empty name.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Keep the binds at or below this path in the project's claim. `up` remembers it.
    #[arg(long, value_name = "PATH")]
    claim_path: Vec<String>,
    /// Keep the binds at or below this path on the node, which pins the project. `up` remembers it.
    #[arg(long, value_name = "PATH")]
    host_path: Vec<String>,
    /// Leave out this service.
    #[arg(long, value_name = "SERVICE")]
    without: Vec<String>,
}

/// The value of [`UP_OPTIONS`]. The claim itself remembers its class and size.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Remembered {
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    claim_paths: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    host_paths: Vec<String>,
}

impl Remembered {
    pub fn read(deployed: &Deployed) -> Result<Remembered, anyhow::Error> {
        let text = deployed
            .namespace
            .as_ref()
            .and_then(|namespace| annotation(namespace, UP_OPTIONS));
        serde_json::from_str(text.unwrap_or("{}")).with_context(|| {
            format!(
                "cannot read {UP_OPTIONS} of namespace {}",
                deployed.session.namespace
            )
        })
    }

    pub async fn write(&self, deployed: &Deployed) -> Result<(), anyhow::Error> {
        let text = (*self != Remembered::default()).then_some(serde_json::to_string(self)?);
        Ok(deployed.annotate_namespace(UP_OPTIONS, text).await?)
    }

    /// Adds the flags of this command. A path moves only if a flag names it.
    pub fn with(mut self, args: &TranslateArgs, directory: &Path) -> Remembered {
        if let Some(node) = &args.node {
            self.node = Some(node.clone()).filter(|node| !node.is_empty());
        }

        for named in args.claim_path.iter().chain(&args.host_path) {
            let is_other =
                |path: &String| clean(&directory.join(path)) != clean(&directory.join(named));
            self.claim_paths.retain(is_other);
            self.host_paths.retain(is_other);
        }
        self.claim_paths.extend_from_slice(&args.claim_path);
        self.host_paths.extend_from_slice(&args.host_path);
        self
    }

    pub fn options(&self, args: &TranslateArgs) -> TranslateOptions {
        TranslateOptions {
            replicated: args.replicated.clone(),
            node: self.node.clone(),

            claim_paths: self.claim_paths.clone(),
            host_paths: self.host_paths.clone(),
            without: args.without.clone(),
            ..TranslateOptions::default()
        }
    }
}
