//! The options of a translation, from flags and from the file's `x-coracle`.

use super::setting::Setting;
use crate::Project;
use coracle_object::names::check_subdomain;
use coracle_object::quantity::Quantity;
use std::path::Path;

pub const EXTENSION: &str = "x-coracle";
/// Catches a forgotten unit, and Docker's `512m`, which Kubernetes reads as half a byte.
const REPLICATED_BYTES_MIN: i64 = 1 << 20;

/// A single value overrides the one in `x-coracle`, and a list adds to the one there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TranslateOptions {
    /// The size of a replicated claim. Without it, the claim is local.
    pub replicated: Option<String>,
    /// The only node that may run the project.
    pub node: Option<String>,
    /// The node of a pinned project that names none.
    pub default_node: Option<String>,
    /// Binds at or below these paths live in the claim, and send no files.
    pub claim_paths: Vec<String>,
    /// Binds at or below these paths stay on the board.
    pub host_paths: Vec<String>,
    /// `None`: the caller cannot mount the project's directory, so relative binds are copied.
    pub binds: Option<BindMode>,
    /// Services to leave out.
    pub without: Vec<String>,
    /// The project's directory must not be mounted from the board, as in a release.
    pub forbids_host_paths: bool,
}

/// What becomes of a relative bind that no path option names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BindMode {
    /// It is mounted from the board, as under Docker.
    Direct,
    /// Its files go to the claim, so that they can move.
    Copied,
}

impl std::str::FromStr for BindMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<BindMode, &'static str> {
        match text {
            "direct" => Ok(BindMode::Direct),
            "copied" => Ok(BindMode::Copied),
            _ => Err("must be direct or copied"),
        }
    }
}

impl std::fmt::Display for BindMode {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            BindMode::Direct => "direct",
            BindMode::Copied => "copied",
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    Claim,
    Host,
}

impl TranslateOptions {
    pub(super) fn merged_with(&self, extension: &Setting) -> TranslateOptions {
        if extension.is_set() && !extension.value.is_object() {
            extension.refuse("must be a mapping");
        }
        let single = |flag: &Option<String>, key| {
            let setting = extension.get(key);
            if setting.is_set() && !setting.value.is_string() {
                setting.refuse("must be text, as in `replicated: 2Gi` or `node: pi-1`");
            }
            let text = flag.as_deref().unwrap_or(setting.text());
            (!text.is_empty()).then(|| text.to_owned())
        };
        let absolute = |path: &str| extension.project().resolve(path);
        let list = |flags: &[String], opposite_flags: &[String], key| {
            let setting = extension.get(key);
            let texts = setting.texts();
            if setting.is_set() && setting.value.as_array().map(Vec::len) != Some(texts.len()) {
                setting.refuse("must be a list of strings");
            }
            texts
                .into_iter()
                .filter(|text| {
                    !opposite_flags
                        .iter()
                        .any(|flag| absolute(flag) == absolute(text))
                })
                .map(str::to_owned)
                .chain(flags.iter().cloned())
                .collect()
        };

        let merged = TranslateOptions {
            replicated: single(&self.replicated, "replicated"),
            node: single(&self.node, "node"),
            claim_paths: list(&self.claim_paths, &self.host_paths, "claim_paths"),
            host_paths: list(&self.host_paths, &self.claim_paths, "host_paths"),
            without: list(&self.without, &[], "without"),
            ..self.clone()
        };
        merged.check(extension);
        merged
    }

    fn check(&self, extension: &Setting) {
        if let Some(size) = &self.replicated
            && !Quantity::parse(size).is_ok_and(|bytes| bytes.value() >= REPLICATED_BYTES_MIN)
        {
            extension
                .get("replicated")
                .refuse(format!("{size:?} is not a size such as 512Mi or 2Gi"));
        }
        if let Some(node) = &self.node
            && check_subdomain(node).is_err()
        {
            extension
                .get("node")
                .refuse(format!("{node:?} is not the name of a node"));
        }

        let binds = extension.get("binds");
        if let Err(rule) = binds.text().parse::<BindMode>()
            && binds.is_set()
        {
            binds.refuse(rule);
        }

        let project = extension.project();
        for name in &self.without {
            if !extension.definition("services", name).is_set()
                && !project.disabled_services.contains_key(name)
            {
                extension
                    .get("without")
                    .refuse(format!("there is no service {name:?}"));
            }
        }

        let absolute = |path: &String| project.resolve(path);
        for path in self.claim_paths.iter().chain(&self.host_paths) {
            let is_in =
                |paths: &[String]| paths.iter().any(|other| absolute(other) == absolute(path));
            if path.is_empty() || path.starts_with('~') {
                extension.refuse(format!(
                    "write the path {path:?} in full, so that every user finds the same data"
                ));
            } else if is_in(&self.claim_paths) && is_in(&self.host_paths) {
                extension.refuse(format!(
                    "{path} is both a claim path and a host path; choose one"
                ));
            }
        }
    }

    /// Where the user has put a bind's source. The longest matching path decides.
    pub(super) fn placement(&self, project: &Project, source: &Path) -> Option<Placement> {
        let in_claim = self.claim_paths.iter().map(|path| (path, Placement::Claim));
        let on_host = self.host_paths.iter().map(|path| (path, Placement::Host));
        in_claim
            .chain(on_host)
            .map(|(path, placement)| (project.resolve(path), placement))
            .filter(|(prefix, _)| source.starts_with(prefix))
            .max_by_key(|(prefix, _)| prefix.as_os_str().len())
            .map(|(_, placement)| placement)
    }
}
