//! Keeps an upgrade of Coracle from restarting services, and from repeating one-shots.
//!
//! The folder translates its files again at each start, and 0.4.0 ignored some keys that now change a pod's template.
//! Such a service keeps its pods until its own settings change.

use crate::names::short_hash;
use crate::plan::checksums::CHECKSUM_PATH;
use crate::plan::{
    Survey, TEMPLATE, Wanted, is_deployment, is_planned, may_be_one_shot, template_options,
};
use crate::translate::commands::{SECRET_SUFFIX, Syntax};
use crate::translate::{ARCHITECTURE, CHECKSUM};
use base64::prelude::{BASE64_STANDARD, Engine};
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_records::compose::{OUTDATED, POD_OPTIONS};
use coracle_records::compose_runs::{INHERITED, RUN};
use serde_json::{Value, json};

/// A hash of the pod template that the files of a Compose service have last asked for.
/// - On: Deployment
/// - Set by: The manifests folder; editor
/// - Section: Names that Coracle sets
const WANTED_TEMPLATE: &str = "coracle.dev/compose-template";

const COMMANDS: [(&str, Syntax); 6] = [
    ("/command", Syntax::Expanded),
    ("/args", Syntax::Expanded),
    ("/readinessProbe/exec/command", Syntax::Expanded),
    ("/startupProbe/exec/command", Syntax::Expanded),
    ("/lifecycle/postStart/exec/command", Syntax::Verbatim),
    ("/lifecycle/preStop/exec/command", Syntax::Verbatim),
];

/// Returns a patch for a `live` Deployment of 0.4.0 whose project is refused, so that the next edit replaces its template.
/// `wanted` is null if the files cannot be translated.
pub fn record_refusal(live: &Value, wanted: &Value) -> Option<Value> {
    let recorded = live.field(["metadata", "annotations", WANTED_TEMPLATE]);
    (is_deployment(live) && is_planned(live) && recorded.is_null())
        .then(|| json!({"metadata": {"annotations": {WANTED_TEMPLATE: template_hash(wanted)}}}))
}

/// Prepares a live object for a rollback, which must not repeat a one-shot from 0.3.0.
pub fn name_inherited_run(live: &mut Value) {
    let path = ["metadata", "annotations", RUN];
    if may_be_one_shot(live) && live.field(path).is_null() {
        live.set(path, INHERITED);
    }
}

/// The role `view` reads it, so it leaves out the checksum of the Secrets. [`basic`] compares that.
fn template_hash(deployment: &Value) -> String {
    let mut deployment = deployment.clone();
    deployment.set(CHECKSUM_PATH, Value::Null);
    short_hash(&deployment.field(TEMPLATE).to_string())
}

impl Survey {
    /// Gives such Deployments their live templates, and marks them for `coracle status`.
    pub fn keep_pods_from_before_upgrade(&mut self) {
        let (deployments, others): (Vec<&mut Wanted>, Vec<&mut Wanted>) = self
            .wanted
            .iter_mut()
            .partition(|wanted| is_deployment(&wanted.object));
        let secrets: Vec<&Value> = others
            .iter()
            .map(|wanted| &wanted.object)
            .filter(|object| text(object, "/kind") == "Secret")
            .collect();

        for deployment in deployments {
            deployment.keep_template(&secrets);
        }
    }
}

impl Wanted {
    fn keep_template(&mut self, secrets: &[&Value]) {
        let path = ["metadata", "annotations", WANTED_TEMPLATE];
        let hash = template_hash(&self.object);
        self.object.set(path, hash.as_str());
        if !self.has_new_template() {
            return;
        }
        let (Some(live), Some(predicted)) = (&self.live, &mut self.predicted) else {
            return;
        };

        let is_edited = live.field(path).as_str().is_some_and(|last| last != hash);
        let template = live.field(TEMPLATE);
        if is_edited || basic(template, secrets) != basic(predicted.field(TEMPLATE), secrets) {
            return;
        }
        predicted.set(TEMPLATE, template.clone());
        self.object.set(TEMPLATE, template.clone());
        self.object
            .set(["metadata", "annotations", OUTDATED], "true");
    }
}

/// The part of a template that is the same in the translation of 0.4.0.
fn basic(template: &Value, secrets: &[&Value]) -> Value {
    let mut basic = template.clone();
    let checksum = template
        .field(["metadata", "annotations", CHECKSUM])
        .as_str();
    let options = template_options(template);
    let annotations = json!({
        POD_OPTIONS: options.basic(),
        CHECKSUM: checksum.and_then(|all| all.split('.').next()),
    });
    basic.set(["metadata", "annotations"], annotations);

    if options.containers.values().any(|own| own.has_init) {
        basic.set(["spec", "shareProcessNamespace"], true);
    }
    basic.set(["spec", "nodeSelector", ARCHITECTURE], Value::Null);
    if template.field(["spec", "hostNetwork"]) != true {
        basic.set(["spec", "dnsPolicy"], Value::Null);
        basic.set(["spec", "dnsConfig", "nameservers"], Value::Null);
    }
    for pointer in ["/spec/initContainers", "/spec/containers"] {
        let containers = basic.pointer_mut(pointer).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            insert_secret_words(container, secrets);
            remove_mount_options(container);
        }
    }
    if let Some(Value::Array(volumes)) = basic.pointer_mut("/spec/volumes") {
        volumes.retain(|volume| !is_tmpfs(volume));
    }
    basic
}

/// For a volume or its mount. The rest of the name is a hash of its options.
fn is_tmpfs(volume: &Value) -> bool {
    text(volume, "/name").starts_with("emptydir-")
}

fn remove_mount_options(container: &mut Value) {
    let mounts = container.pointer_mut("/volumeMounts");
    for mount in mounts.and_then(Value::as_array_mut).into_iter().flatten() {
        if is_tmpfs(mount) {
            *mount = mount.field("mountPath").clone();
        } else {
            mount.set("bindMountOptions", Value::Null);
        }
    }
}

fn insert_secret_words(container: &mut Value, secrets: &[&Value]) {
    let name = format!("{}{SECRET_SUFFIX}", text(container, "/name"));
    let mut sources = container
        .field("envFrom")
        .as_array()
        .cloned()
        .unwrap_or_default();
    sources.retain(|source| text(source, "/secretRef/name") != name);
    container.set("envFrom", sources);

    let Some(secret) = secrets
        .iter()
        .find(|secret| crate::plan::name(secret) == name)
    else {
        return;
    };
    let word_for = |reference: &Value| {
        let variable = reference.as_str()?.strip_prefix("$(")?.strip_suffix(')')?;
        let encoded = secret.field(["data", variable]).as_str()?;
        String::from_utf8(BASE64_STANDARD.decode(encoded).ok()?).ok()
    };
    for (pointer, syntax) in COMMANDS {
        let words = container.pointer_mut(pointer).and_then(Value::as_array_mut);
        for written in words.into_iter().flatten() {
            if let Some(word) = word_for(written) {
                *written = syntax.quote(&word).into();
            }
        }
    }
}
