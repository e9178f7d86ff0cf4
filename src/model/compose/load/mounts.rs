//! The short syntaxes of a service's volumes, devices and secrets.

use super::context::Scope;
use super::node::{Data, Node};
use super::{paths, short};
use crate::Error;
use coracle_paths::posix;
use std::collections::BTreeMap;

pub fn volume(node: &mut Node, scope: &Scope) -> Result<(), Error> {
    if let Some(text) = node.text().map(str::to_owned) {
        parse_volume(&text, node, scope)?;
    }

    if let Some(target) = node.text_of("target") {
        let target = posix::clean(target);
        node.set(&["target"], if target.is_empty() { "." } else { &target });
    }
    if node.text_of("type") == Some("bind") {
        let source = node.get_mut("source");
        paths::resolve(
            source.ok_or_else(|| Error::new("a bind needs a `source`"))?,
            scope,
        )?;
    }
    Ok(())
}

/// Splits at colons, but not after a Windows drive. So, as in Compose, no volume's name can be a single letter.
fn split(text: &str) -> Vec<&str> {
    let mut length = 0;
    let mut previous = ':';
    let is_separator = |character| {
        let splits = character == ':' && !(length == 1 && previous.is_alphabetic());
        length = if splits { 0 } else { length + 1 };
        previous = character;
        splits
    };
    text.splitn(4, is_separator).collect()
}

fn parse_volume(text: &str, node: &mut Node, scope: &Scope) -> Result<(), Error> {
    let parts = split(text);
    let (source, target, options) = match *parts.as_slice() {
        _ if parts.contains(&"") => {
            return Err(Error::invalid(text, "complete; is a variable unset?"));
        }
        [target] => ("", target, ""),
        [source, target] => (source, target, ""),
        [source, target, options] => (source, target, options),
        _ => return Err(Error::invalid(text, "[SOURCE:]TARGET[:OPTIONS]")),
    };

    let is_path = source.starts_with(['.', '~']) || paths::is_absolute(source);
    let kind = if is_path { "bind" } else { "volume" };
    node.set(&["type"], kind);
    node.set(&["source"], source);
    node.set(&["target"], target);
    // Compose leaves the options out for the shortest paths.
    if text.len() > 2 {
        node.set(&[kind], Data::Map(BTreeMap::new()));
    }

    for option in options.split(',') {
        match option {
            "ro" | "rw" => node.set(&["read_only"], Data::Bool(option == "ro")),
            "nocopy" => node.set(&["volume", "nocopy"], Data::Bool(true)),
            "z" | "Z" => node.set(&["bind", "selinux"], option),
            "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => {
                node.set(&["bind", "propagation"], option);
            }
            // These only tune Docker Desktop's file sharing.
            "" | "cached" | "consistent" | "delegated" => {}
            _ => {
                let warning = Error::invalid(option, "an option of volumes, and is ignored");
                scope.context.warn(&node.location, warning.message)?;
            }
        }
    }
    Ok(())
}

pub fn device(node: &mut Node, _: &Scope) -> Result<(), Error> {
    let Some(text) = node.text().map(str::to_owned) else {
        return Ok(());
    };

    let parts: Vec<&str> = text.splitn(4, ':').collect();
    let (source, target, permissions) = match *parts.as_slice() {
        [source] => (source, "", "rwm"),
        [source, target] => (source, target, "rwm"),
        [source, target, permissions] => (source, target, permissions),
        _ => {
            return Err(Error::invalid(
                &text,
                "SOURCE[:TARGET[:PERMISSIONS]]; use the keys `source` and `target` for a path with colons",
            ));
        }
    };
    node.set(&["source"], source);
    node.set(&["target"], if target.is_empty() { source } else { target });
    node.set(&["permissions"], permissions);
    Ok(())
}

pub fn secret(node: &mut Node, scope: &Scope) -> Result<(), Error> {
    short::source(node, scope)?;
    if let (Some(source), None) = (node.text_of("source"), node.get("target")) {
        let target = format!("/run/secrets/{source}");
        node.set(&["target"], target.as_str());
    }
    Ok(())
}
