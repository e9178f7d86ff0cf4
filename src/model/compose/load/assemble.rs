//! Combines documents into one tree, following `include` and `extends`.

use super::context::{Scope, check_depth};
use super::decode::decode;
use super::fields::Fields;
use super::interpolate::interpolate;
use super::merge::{apply_tags, merge};
use super::node::{Data, Node};
use super::schema::{EXTENDS, INCLUDES, PROJECT, RESOURCES, SERVICE};
use super::{dotenv, short, yaml};
use crate::Error;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

/// Merges documents in order. `including` has the files whose `include` led here. Returns `None` without documents.
pub fn assemble(
    documents: Vec<Node>,
    scope: &Scope,
    including: &[&Path],
) -> Result<Option<Node>, Error> {
    let mut merged = None;
    for mut document in documents {
        prepare(&mut document, scope)?;
        apply_includes(&mut document, scope, including)?;
        apply_extends(&mut document, scope)?;

        let merged = merged.get_or_insert_with(|| document.sibling(Data::Null));
        merge(merged, document, PROJECT);
        apply_tags(merged);
    }

    // This default needs the directory, which differs for an included project.
    if let Some(services) = merged.as_mut().and_then(|root| root.get_mut("services")) {
        services.each_child(&mut |_, service| {
            if let Some(build) = service.get_mut("build")
                && matches!(&build.data, Data::Map(keys) if !keys.contains_key("context"))
            {
                scope.context.charge(scope.directory.as_os_str().len())?;
                build.set(&["context"], &*scope.directory.to_string_lossy());
            }
            Ok(())
        })?;
    }
    Ok(merged)
}

fn prepare(document: &mut Node, scope: &Scope) -> Result<(), Error> {
    interpolate(document, scope)?;
    short::expand(document, PROJECT, scope)
}

/// Blames the key that refers to another file, unless the error is about a line of that file.
fn blame(error: Error, reference: &Node, key: &str) -> Error {
    if error.location.is_some() {
        error
    } else {
        error.at(&reference.location).below(key)
    }
}

fn apply_includes(document: &mut Node, scope: &Scope, including: &[&Path]) -> Result<(), Error> {
    let Some(includes) = document.remove("include").filter(|node| !node.is_null()) else {
        return Ok(());
    };
    let entries = decode(&includes, INCLUDES).map_err(|error| error.below("include"))?;
    let including = [including, &[&*includes.location.file]].concat();

    for (entry, node) in entries.items().iter().zip(includes.items()) {
        let included =
            include(entry, scope, &including).map_err(|error| blame(error, node, "include"))?;
        if let Some(mut included) = included {
            // The including file overrides what it includes.
            included.location = document.location.clone();
            let own = std::mem::replace(document, included);
            merge(document, own, PROJECT);
        }
    }
    Ok(())
}

/// Loads an included project, with its own directory and `.env`.
fn include(entry: &Value, scope: &Scope, including: &[&Path]) -> Result<Option<Node>, Error> {
    check_depth(including.len())?;
    let context = scope.context;
    let mut directory = entry.field("project_directory").as_str().map(Path::new);
    let mut documents = Vec::new();
    for path in entry.field("path").texts().map(Path::new) {
        let file = context.first_line(path).file;
        if including.contains(&&*file) {
            let chain: String = including
                .iter()
                .map(|file| format!("{} -> ", file.display()))
                .collect();
            return Err(Error::new(format!("cycle: {chain}{}", file.display())));
        }
        directory = directory.or(path.parent());
        documents.extend(yaml::read(path, context)?);
    }
    let directory = directory.ok_or_else(|| Error::new("names no file"))?;

    let default_file = directory.join(".env");
    let mut env_files: Vec<&Path> = entry.field("env_file").texts().map(Path::new).collect();
    if env_files.is_empty() && context.has_file(&default_file)? {
        env_files.push(&default_file);
    }
    context.charge(
        scope
            .variables
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum(),
    )?;
    let mut variables = scope.variables.clone();
    dotenv::fill(&mut variables, &env_files, context)?;

    let scope = Scope {
        context,
        directory,
        variables: &variables,
    };
    let Some(mut project) = assemble(documents, &scope, including)? else {
        return Ok(None);
    };
    if let Some(keys) = project.map_mut() {
        keys.retain(|key, _| key != "name" && !key.starts_with("x-"));
    }
    keep_secret_variables(&project, &scope);
    Ok(Some(project))
}

fn keep_secret_variables(project: &Node, scope: &Scope) {
    let sections = RESOURCES.iter().filter_map(|section| project.get(section));
    let mut kept = scope.context.included_variables.borrow_mut();
    for (_, resource) in sections.flat_map(Node::entries) {
        if let Some(name) = resource.text_of("environment")
            && let Some(value) = scope.variables.get(name)
        {
            kept.entry(name.to_owned()).or_insert_with(|| value.clone());
        }
    }
}

/// The files that `extends` has read, by their paths. Many services often extend the same one.
type Bases = BTreeMap<String, Rc<Node>>;

fn apply_extends(document: &mut Node, scope: &Scope) -> Result<(), Error> {
    let mut extended = BTreeMap::new();
    let mut bases = Bases::new();
    for (name, service) in document.get("services").into_iter().flat_map(Node::entries) {
        if service.get("extends").is_some() {
            let result = extend(document, name, scope, &mut Vec::new(), &mut bases);
            extended.insert(
                name.clone(),
                result.map_err(|error| error.at(&service.location))?,
            );
        }
    }

    if let Some(services) = document.get_mut("services").and_then(Node::map_mut) {
        services.extend(extended);
    }
    Ok(())
}

/// Returns a service merged into its bases. `chain` has the services that extend it.
fn extend(
    document: &Node,
    name: &str,
    scope: &Scope,
    chain: &mut Vec<String>,
    bases: &mut Bases,
) -> Result<Node, Error> {
    let file = document.location.file.display();
    let link = format!("{name} in {file}");
    if chain.contains(&link) {
        return Err(Error::new(format!(
            "cycle: {} -> {link}",
            chain.join(" -> ")
        )));
    }
    check_depth(chain.len())?;
    chain.push(link);

    let service = document.find(&["services", name]);
    let service = service.ok_or_else(|| Error::invalid(name, &format!("a service of {file}")))?;
    let mut service = scope.context.copy(service)?;
    let Some(reference) = service.remove("extends") else {
        return Ok(service);
    };

    let key = format!("services.{name}.extends");
    let target = decode(&reference, EXTENDS).map_err(|error| error.below(&key))?;
    let base = match target.text("file") {
        "" => extend(document, target.text("service"), scope, chain, bases),
        file => read_base(file, scope, bases)
            .and_then(|other| extend(&other, target.text("service"), scope, chain, bases)),
    };
    let mut base = base.map_err(|error| blame(error, &reference, &key))?;

    apply_tags(&mut base);
    base.location = service.location.clone();
    base.tag = service.tag.take();
    merge(&mut base, service, SERVICE);
    Ok(base)
}

/// Reads the file of an `extends`. Its paths are relative to itself.
fn read_base(file: &str, scope: &Scope, bases: &mut Bases) -> Result<Rc<Node>, Error> {
    if let Some(known) = bases.get(file) {
        return Ok(known.clone());
    }

    let path = Path::new(file);
    let scope = Scope {
        directory: path.parent().unwrap_or(path),
        ..*scope
    };
    let mut merged = Node::new(Data::Null, scope.context.first_line(path));
    for mut document in yaml::read(path, scope.context)? {
        prepare(&mut document, &scope)?;
        apply_tags(&mut merged);
        merge(&mut merged, document, PROJECT);
    }
    let merged = Rc::new(merged);
    bases.insert(file.to_owned(), merged.clone());
    Ok(merged)
}
