//! `configMapGenerator` and `secretGenerator`.

use crate::budget::Budget;
use crate::files::Directory;
use crate::kustomization::{GeneratorArgs, GeneratorOptions, Kustomization, StringMap};
use crate::resource::Resource;
use crate::resource_set::ResourceSet;
use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_object::json_fields::{FieldsMut, map, memory_bytes};
use coracle_object::text;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Kustomize breaks base64 text into lines of this length.
const BASE64_LINE: usize = 70;

type Entries = BTreeMap<String, Vec<u8>>;

pub fn run(
    kustomization: &Kustomization,
    directory: &Directory,
    set: &mut ResourceSet,
) -> Result<(), anyhow::Error> {
    let config_maps = kustomization
        .config_map_generator
        .iter()
        .map(|args| ("ConfigMap", args));
    let secrets = kustomization
        .secret_generator
        .iter()
        .map(|args| ("Secret", args));
    for (kind, args) in config_maps.chain(secrets) {
        let context = || format!("{kind} generator {:?}", args.name);
        let options = merged(&args.options, &kustomization.generator_options);
        let generated = generate(kind, args, &options, directory).with_context(context)?;
        directory
            .budget()
            .allocate(memory_bytes(&generated.object))?;
        absorb(generated, &args.behavior, set, directory.budget()).with_context(context)?;
    }
    Ok(())
}

/// The generator's own options, completed by those of the file.
fn merged(own: &GeneratorOptions, common: &GeneratorOptions) -> GeneratorOptions {
    let complete = |own: &StringMap, common: &StringMap| {
        let mut all = common.clone();
        all.extend(own.clone());
        all
    };
    GeneratorOptions {
        labels: complete(&own.labels, &common.labels),
        annotations: complete(&own.annotations, &common.annotations),
        disable_name_suffix_hash: own.disable_name_suffix_hash || common.disable_name_suffix_hash,
        immutable: own.immutable || common.immutable,
    }
}

fn generate(
    kind: &str,
    args: &GeneratorArgs,
    options: &GeneratorOptions,
    directory: &Directory,
) -> Result<Resource, anyhow::Error> {
    ensure!(!args.name.is_empty(), "a configmap must have a name");
    let mut object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": args.name}});
    if !args.namespace.is_empty() {
        object.set(["metadata", "namespace"], json!(args.namespace));
    }
    for (field, texts) in [
        ("labels", &options.labels),
        ("annotations", &options.annotations),
    ] {
        if !texts.is_empty() {
            object.set(["metadata", field], json!(texts));
        }
    }
    if options.immutable {
        object.set("immutable", json!(true));
    }
    let entries = read_entries(args, directory)?;
    if kind == "Secret" {
        object.set(
            "type",
            json!(if args.secret_type.is_empty() {
                "Opaque"
            } else {
                &args.secret_type
            }),
        );
        object.set("data", json!({}));
        for (key, content) in entries {
            object.set(["data", &key], json!(encode(&content)));
        }
    } else {
        ensure!(args.secret_type.is_empty(), "unknown field \"type\"");
        for (key, content) in entries {
            match String::from_utf8(content) {
                Ok(text) => object.set(["data", &key], json!(text)),
                Err(error) => object.set(["binaryData", &key], json!(encode(error.as_bytes()))),
            }
        }
    }
    let mut resource = Resource::new(object);
    resource.is_hashed = !options.disable_name_suffix_hash;
    Ok(resource)
}

/// Base64, in lines if it is long.
fn encode(content: &[u8]) -> String {
    let text = STANDARD.encode(content);
    if text.len() < BASE64_LINE {
        return text;
    }
    let (lines, rest) = text.as_bytes().as_chunks::<BASE64_LINE>();
    let mut broken = String::with_capacity(text.len() + lines.len() + 1);
    for line in lines
        .iter()
        .map(<[u8; BASE64_LINE]>::as_slice)
        .chain([rest])
    {
        if !line.is_empty() {
            broken.push_str(&String::from_utf8_lossy(line));
            broken.push('\n');
        }
    }
    broken
}

fn read_entries(args: &GeneratorArgs, directory: &Directory) -> Result<Entries, anyhow::Error> {
    let mut entries = Entries::new();
    let single = (!args.env.is_empty()).then_some(&args.env);
    for name in args.envs.iter().chain(single) {
        let text = text::decode(directory.read(name)?).with_context(|| name.clone())?;
        for line in text.lines().map(str::trim_start) {
            if !line.is_empty() && !line.starts_with('#') {
                let (key, value) = line.split_once('=').unwrap_or((line, ""));
                insert(&mut entries, key, value.into())?;
            }
        }
    }
    for literal in &args.literals {
        let (key, value) = literal
            .split_once('=')
            .filter(|(key, _)| !key.is_empty())
            .with_context(|| format!("invalid literal source {literal}, expected key=value"))?;
        insert(&mut entries, key, without_quotes(value).into())?;
    }
    for source in &args.files {
        let (key, name) = match source.split_once('=') {
            None => (source.rsplit('/').next().unwrap_or(source), source.as_str()),
            Some((key, name)) => (key, name),
        };
        ensure!(
            !key.is_empty() && !name.is_empty() && !name.contains('='),
            "invalid file source {source:?}, expected key=path or path"
        );
        insert(&mut entries, key, directory.read(name)?)?;
    }
    Ok(entries)
}

fn insert(entries: &mut Entries, key: &str, value: Vec<u8>) -> Result<(), anyhow::Error> {
    let fits = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    ensure!(
        !key.is_empty()
            && key.len() <= 253
            && key.chars().all(fits)
            && key != "."
            && !key.starts_with(".."),
        "{key:?} is not a valid key: it must consist of alphanumeric characters, '-', '_' or '.'"
    );
    ensure!(
        entries.insert(key.to_owned(), value).is_none(),
        "the key {key:?} is repeated"
    );
    Ok(())
}

fn without_quotes(text: &str) -> &str {
    let inner = |mark| {
        text.strip_prefix(mark)
            .and_then(|rest| rest.strip_suffix(mark))
    };
    inner('"').or_else(|| inner('\'')).unwrap_or(text)
}

/// Adds a generated object, or changes the one that it names.
fn absorb(
    generated: Resource,
    behavior: &str,
    set: &mut ResourceSet,
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    let id = generated.id();
    let changes = matches!(behavior, "merge" | "replace");
    ensure!(
        changes || matches!(behavior, "" | "create" | "unspecified"),
        "the behavior {behavior:?} is not one of create, merge and replace"
    );
    match set.known_as(&id, budget)?[..] {
        [] if changes => bail!("id {id} does not exist; cannot merge or replace"),
        [] => set.append(vec![generated]),
        [_] if !changes => bail!("id {id} exists; behavior must be merge or replace"),
        [position] => set.change(position, |old| {
            *old = successor(old, generated, behavior);
            Ok(())
        }),
        _ => bail!("found multiple objects that could accept merge of {id}"),
    }
}

/// The generated object that takes the place of `old`.
fn successor(old: &Resource, mut generated: Resource, behavior: &str) -> Resource {
    for pointer in ["/metadata/labels", "/metadata/annotations"] {
        add_missing(&mut generated.object, &old.object, pointer);
    }
    if behavior == "merge" {
        for pointer in ["/data", "/binaryData"] {
            add_missing(&mut generated.object, &old.object, pointer);
        }
    }
    generated.set_name(old.name());
    generated.set_namespace(old.namespace());
    generated.continue_history(old);
    generated
}

/// Completes the map at `pointer` with the entries of another object. An empty map is removed.
fn add_missing(object: &mut Value, other: &Value, pointer: &str) {
    let mut all: Map<String, Value> = map(other, pointer).clone();
    all.extend(map(object, pointer).clone());
    let (parent, field) = pointer.rsplit_once('/').unwrap_or_default();
    if let Some(Value::Object(fields)) = object.pointer_mut(parent) {
        if all.is_empty() {
            fields.shift_remove(field);
        } else {
            fields.insert(field.to_owned(), Value::Object(all));
        }
    }
}
