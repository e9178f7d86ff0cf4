//! Keeps secrets out of a channel, which is signed but not encrypted.

use super::checks::Findings;
use super::credentials::{self, Credential};
use super::error::{PublishError, at};
use super::objects::ObjectKey;
use super::passwords::Passwords;
use crate::PublicKey;
use crate::values::{Declaration, Replacement, is_name, substitute};
use coracle_compose::existing::project_of;
use coracle_manifests::compose::release::ProjectInputs;
use coracle_object::json_fields::{Fields, list, map, text};
use data_encoding::BASE64;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

const CHUNK_BYTES: u64 = 1 << 20;
/// Files such as `.env.example` only show the form.
const EXAMPLE_WORDS: [&str; 4] = ["dist", "example", "sample", "template"];

/// What no option lets a release publish.
#[derive(Debug, thiserror::Error)]
pub enum Leak {
    #[error(
        "{0} has a signing key, with which any reader of the channel could sign releases; move the key elsewhere"
    )]
    SigningKey(String),
    #[error("{0} is a kubeconfig with credentials; move it out of the mounted directory")]
    Kubeconfig(String),
    #[error("{0} is a file of variables; move it out of the mount, and pass them in `environment`")]
    VariableFile(String),
    #[error(
        "{secret} would contain the text ${{{name}}}; add --secret {name}, or --value '{name}=${{{name}}}' to keep that text"
    )]
    Placeholder { secret: String, name: String },
    #[error(
        "the variable {0} is not declared; add --secret {0}, or --value {0}=DEFAULT if it may be public, or write its value into the Compose file"
    )]
    Variable(String),
}

fn is_secret(object: &Value) -> bool {
    text(object, "/kind") == "Secret" && text(object, "/apiVersion") == "v1"
}

fn decode(entry: &Value) -> Vec<u8> {
    let encoded = entry.as_str().unwrap_or_default().replace('\n', "");
    let decoded = BASE64.decode(encoded.as_bytes());
    decoded.unwrap_or_else(|_| encoded.into_bytes())
}

/// Checks the projects' variables and `secrets`.
pub(super) fn check_inputs(inputs: &ProjectInputs, findings: &mut Findings) {
    let undeclared = inputs.undeclared.iter().cloned();
    findings.leaks.extend(undeclared.map(Leak::Variable));

    for key in &inputs.literal_secrets {
        findings.object(format!(
            "anybody who can read the channel could read the Compose secret {key}; give it `environment: NAME`, and add --secret NAME"
        ));
    }
}

/// Checks each entry of the Secrets among the manifests.
pub(super) fn check_sealed(
    objects: &[Value],
    declarations: &[Declaration],
    findings: &mut Findings,
) -> Result<(), PublishError> {
    let blanks: BTreeMap<_, _> = declarations
        .iter()
        .map(|declared| (declared.name.clone(), Replacement::Text(String::new())))
        .collect();

    let secrets = objects.iter().filter(|object| is_secret(object));
    for secret in secrets.filter(|secret| project_of(secret).is_none()) {
        let title = ObjectKey::of(secret).to_string();
        let mut literal = Vec::new();
        for (field, key, entry) in entries(secret) {
            let mut alone = json!({"apiVersion": "v1", "kind": "Secret", field: {key: entry}});
            let mentioned = substitute(std::slice::from_mut(&mut alone), &blanks)?;

            let is_sealed = declarations
                .iter()
                .any(|declared| declared.is_secret && mentioned.contains(&declared.name));
            let has_text = entries(&alone).any(|(_, _, rest)| !rest.is_null() && rest != "");
            let undeclared = mentioned
                .into_iter()
                .find(|name| is_name(name) && !blanks.contains_key(name));
            match undeclared {
                Some(name) => findings.leaks.push(Leak::Placeholder {
                    secret: title.clone(),
                    name,
                }),
                None if has_text && !is_sealed => literal.push(key),
                None => {}
            }
        }

        if !literal.is_empty() {
            findings.object(format!(
                "anybody who can read the channel could read {} in {title}; write ${{NAME}} there, and add --secret NAME, or --value NAME=TEXT if it may be public",
                literal.join(", ")
            ));
        }
    }
    Ok(())
}

/// A Secret's entries, as field, key and content.
fn entries(secret: &Value) -> impl Iterator<Item = (&'static str, &str, &Value)> {
    ["data", "stringData"].into_iter().flat_map(|field| {
        let entries = secret.field(field).as_object().into_iter().flatten();
        entries.map(move |(key, entry)| (field, key.as_str(), entry))
    })
}

/// Searches all objects, and the files that projects mount, for credentials.
pub(super) fn check_contents(
    objects: &[Value],
    inputs: &ProjectInputs,
    channel_keys: &[PublicKey],
    findings: &mut Findings,
) -> Result<(), PublishError> {
    let mut variable_files = BTreeSet::new();
    for path in &inputs.variable_files {
        variable_files.insert(fs::read(path).map_err(at(path))?);
    }
    let mounted = mounted_files(objects);

    for object in objects {
        let key = ObjectKey::of(object);
        let files = mounted
            .get(&(key.namespace.as_str(), key.name.as_str()))
            .filter(|_| is_secret(object));
        let Some(files) = files else {
            match worst_credential(object, channel_keys) {
                Some(Credential::SigningKey) => {
                    findings.leaks.push(Leak::SigningKey(key.to_string()));
                }
                Some(_) => findings.object(readable(&key.to_string())),
                None => {}
            }
            continue;
        };

        let mut has_repository = false;
        for (entry, path) in files {
            let content = decode(object.field(["data", *entry]));
            let place = format!("the file {path} of the project {}", key.namespace);
            let may_have_variables = !content.is_empty() && !is_example(path);
            let is_variable_file = path.ends_with("/.env") || variable_files.contains(&content);

            match credentials::find(&content, channel_keys) {
                Some(Credential::SigningKey) => findings.leaks.push(Leak::SigningKey(place)),
                Some(Credential::Kubeconfig) => findings.leaks.push(Leak::Kubeconfig(place)),
                _ if may_have_variables && is_variable_file => {
                    findings.leaks.push(Leak::VariableFile(place));
                }
                Some(Credential::PrivateKey) => findings.object(readable(&place)),
                None if may_have_variables && is_named_like_variables(path) => {
                    findings.object(format!(
                        "anybody who can read the channel could read the variables in {place}"
                    ));
                }
                None => has_repository |= path.contains("/.git/"),
            }
        }
        if has_repository {
            findings.object(format!(
                "the project {} mounts a Git repository, whose whole history would be published; mount a directory without .git",
                key.namespace
            ));
        }
    }
    Ok(())
}

/// Searches variables, commands, ConfigMaps and mounted files. [`check_sealed`] covers the Secrets among the manifests.
pub(super) fn check_passwords(objects: &[Value], findings: &mut Findings) {
    let mounted = mounted_files(objects);
    let mut report = |place: String, Passwords(names): Passwords| {
        if !names.is_empty() {
            findings.object(format!(
                "anybody who can read the channel could read the password of {} in {place}; take it from a Secret or a Compose variable that has ${{NAME}}, and add --secret NAME",
                Vec::from_iter(names).join(", ")
            ));
        }
    };

    for object in objects {
        let key = ObjectKey::of(object);
        let mut passwords = Passwords::default();
        let files = mounted.get(&(key.namespace.as_str(), key.name.as_str()));
        match (key.kind.as_str(), files) {
            ("Secret", Some(files)) => {
                for (entry, path) in files.iter().filter(|(_, path)| !is_example(path)) {
                    let mut of_file = Passwords::default();
                    of_file.search_file(path, &decode_text(object.field(["data", *entry])));
                    report(
                        format!("the file {path} of the project {}", key.namespace),
                        of_file,
                    );
                }
            }
            ("Secret", None) if project_of(object).is_some() => {
                for (entry, value) in map(object, "/data") {
                    passwords.search_setting(variable_name(objects, entry), &decode_text(value));
                }
            }
            ("ConfigMap", _) => {
                for (entry, value) in map(object, "/data") {
                    passwords.search_setting(entry, text(value, ""));
                }
                for (entry, value) in map(object, "/binaryData") {
                    passwords.search_setting(entry, &decode_text(value));
                }
            }
            _ => passwords.search_containers(object),
        }
        report(key.to_string(), passwords);
    }
}

/// Empty for a binary file.
fn decode_text(entry: &Value) -> String {
    let mut bytes = decode(entry);
    // Zero bytes, as in UTF-16 without a mark, must not hide a password.
    if !coracle_object::text::has_byte_order_mark(&bytes) {
        bytes.retain(|byte| *byte != 0);
    }
    coracle_object::text::decode(bytes).unwrap_or_default()
}

/// A Compose variable such as `Db:Password` has another key in its Secret.
fn variable_name<'a>(objects: &'a [Value], key: &'a str) -> &'a str {
    let workloads = objects.iter().filter(|object| project_of(object).is_some());
    let containers =
        workloads.flat_map(|workload| list(workload, "/spec/template/spec/containers"));
    let mut variables = containers.flat_map(|container| list(container, "/env"));
    let renamed = variables.find(|variable| text(variable, "/valueFrom/secretKeyRef/key") == key);
    renamed.map_or(key, |variable| text(variable, "/name"))
}

fn readable(place: &str) -> String {
    format!(
        "anybody who can read the channel could read the private key or token in {place}; seal it with --secret"
    )
}

fn name_parts(path: &str) -> impl Iterator<Item = &str> {
    path.rsplit('/').next().unwrap_or_default().split('.')
}

/// Such as `.env.local` and `db.env`, also with the marks of editors' and people's copies: `.env~`, `.env-old`.
fn is_named_like_variables(path: &str) -> bool {
    let mut extensions = name_parts(path).skip(1);
    extensions.any(|extension| {
        let mut words = extension.split(|letter: char| !letter.is_ascii_alphabetic());
        matches!(words.next(), Some("env" | "envrc"))
    })
}

fn is_example(path: &str) -> bool {
    name_parts(path).any(|part| EXAMPLE_WORDS.contains(&part))
}

/// For each Secret with a project's files, by namespace and name: the key and the path of each file.
fn mounted_files(objects: &[Value]) -> BTreeMap<(&str, &str), BTreeMap<&str, String>> {
    let mut mounted = BTreeMap::new();
    for workload in objects.iter().filter(|object| project_of(object).is_some()) {
        let namespace = text(workload, "/metadata/namespace");
        for volume in list(workload, "/spec/template/spec/volumes") {
            let files = list(volume, "/secret/items")
                .iter()
                .map(|item| (text(item, "/key"), shown_path(workload, volume, item)));
            let name = text(volume, "/secret/secretName");
            mounted.insert((namespace, name), files.collect::<BTreeMap<_, _>>());
        }
    }
    mounted.retain(|_, files| !files.is_empty());
    mounted
}

/// The path in the container. A file that is first copied into the claim has only its path below the bind.
fn shown_path(workload: &Value, volume: &Value, item: &Value) -> String {
    let path = text(item, "/path");
    let containers = map(workload, "/spec/template/spec").values();
    let containers = containers.filter_map(Value::as_array).flatten();
    let mount = containers
        .flat_map(|container| list(container, "/volumeMounts"))
        .find(|mount| mount.field("name") == volume.field("name"));

    let inside = mount.and_then(|mount| {
        let rest = path.strip_prefix(text(mount, "/subPath"))?;
        Some(format!("{}{rest}", text(mount, "/mountPath")))
    });
    inside.unwrap_or_else(|| format!("./{path}"))
}

/// The parsers of manifests bound the depth.
fn worst_credential(value: &Value, channel_keys: &[PublicKey]) -> Option<Credential> {
    let search = |child| worst_credential(child, channel_keys);
    match value {
        Value::String(text) => credentials::find(text.as_bytes(), channel_keys),
        Value::Array(items) => items.iter().filter_map(search).max(),
        Value::Object(fields) => fields.values().filter_map(search).max(),
        _ => None,
    }
}

/// Searches an image's layer or configuration. Other keys do not count, because many packages have some for their tests.
pub(super) fn has_channel_key(path: &Path, channel_keys: &[PublicKey]) -> io::Result<bool> {
    let mut file = File::open(path)?;
    let mut window = Vec::new();
    while file.by_ref().take(CHUNK_BYTES).read_to_end(&mut window)? > 0 {
        if credentials::has_key_of(&window, channel_keys) {
            return Ok(true);
        }
        window.drain(..window.len().saturating_sub(credentials::KEY_CHARS));
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_with_zero_bytes_is_searched() {
        for bytes in [&b"a=b\0"[..], b"a\0=\0b\0", b"\xff\xfea\0=\0b\0"] {
            assert_eq!(decode_text(&json!(BASE64.encode(bytes))), "a=b");
        }
    }
}
