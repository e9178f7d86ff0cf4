//! Recognises files that users mistake for manifests, so that the error can name the format.

use coracle_object::documents::{describe_odd_space, is_odd_space};
use coracle_object::json_fields::{Fields, text};
use serde_json::Value;

const QUOTED_CHARS_MAX: usize = 40;

/// What a document without `apiVersion` or `kind` seems to be, and what to do with it.
pub fn guess(document: &Value) -> Option<&'static str> {
    let services = document.field("services").as_object();
    let is_compose = services.is_some_and(|services| {
        let is_container = |service: &Value| {
            ["image", "build", "extends"]
                .iter()
                .any(|key| service.get(key).is_some())
        };
        services.values().any(is_container)
    });

    if is_compose {
        Some(
            "this is a Docker Compose file; run it with `coracle compose up`, or name it compose.yaml in a manifests folder",
        )
    } else if document.field("creation_rules").is_array() {
        Some("this is the configuration of SOPS; keep it apart from the manifests")
    } else if ["apiVersion", "name", "version"]
        .iter()
        .all(|key| document.get(key).is_some())
    {
        Some(
            "this is the Chart.yaml of a Helm chart; install the chart with Helm or a HelmChart object",
        )
    } else if document.field("resources").is_array() {
        Some("this is a kustomization; name it kustomization.yaml, and apply its directory with -k")
    } else {
        None
    }
}

/// Why a document that is valid YAML cannot mean what its author sees.
pub fn defect(document: &Value) -> Option<String> {
    // Operators that decrypt in the cluster have kinds such as SopsSecret.
    let is_encrypted =
        document.field(["sops", "mac"]).is_string() && !text(document, "/kind").starts_with("Sops");
    // A generator has read an encrypted env file.
    if is_encrypted || document.field(["data", "sops_mac"]).is_string() {
        return Some("it is encrypted with SOPS, which Coracle does not decrypt; apply the output of `sops --decrypt` instead".to_owned());
    }

    // A line that is indented with such spaces becomes a key at the top. After a colon, they turn a map into a text.
    let keys = document.as_object()?.keys().map(String::as_str);
    let maps = ["metadata", "spec"]
        .into_iter()
        .filter_map(|key| document.get(key)?.as_str());
    keys.chain(maps).find_map(|text| {
        let space = text.chars().find(|letter| is_odd_space(*letter))?;
        let start: String = text.trim().chars().take(QUOTED_CHARS_MAX).collect();
        Some(format!(
            "the line with {start:?} has {}",
            describe_odd_space(space)
        ))
    })
}
