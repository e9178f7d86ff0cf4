//! Rewrites short syntaxes as long ones. Values of a wrong type are left for `decode` to report.
#![expect(clippy::unnecessary_wraps, reason = "the schema needs one signature")]

use super::context::Scope;
use super::node::{Data, Node, Tag};
use super::types::Type;
use super::{merge, paths};
use crate::Error;
use std::collections::BTreeMap;

/// Applies the schema's short syntaxes to a node and all below it.
pub fn expand(node: &mut Node, schema: Type, scope: &Scope) -> Result<(), Error> {
    if node.tag == Some(Tag::Reset) {
        return Ok(());
    }
    for layer in schema.layers() {
        if let Type::Short(rewrite, _) = layer {
            let before = node.bytes();
            rewrite(node, scope)?;
            scope.context.charge(node.bytes().saturating_sub(before))?;
        }
    }

    node.each_child(&mut |key, child| {
        schema
            .child(key)
            .map_or(Ok(()), |schema| expand(child, schema, scope))
    })?;
    merge::deduplicate(node, schema);
    Ok(())
}

/// Turns a string into a mapping with one key.
fn wrap(node: &mut Node, key: &str) -> Result<(), Error> {
    if let Some(text) = node.text().map(Data::from) {
        node.set(&[key], text);
    }
    Ok(())
}

pub fn build(node: &mut Node, _: &Scope) -> Result<(), Error> {
    wrap(node, "context")
}

pub fn extends(node: &mut Node, _: &Scope) -> Result<(), Error> {
    wrap(node, "service")
}

pub fn path(node: &mut Node, _: &Scope) -> Result<(), Error> {
    wrap(node, "path")
}

pub fn source(node: &mut Node, _: &Scope) -> Result<(), Error> {
    wrap(node, "source")
}

/// One number is both the soft and the hard limit.
pub fn ulimit(node: &mut Node, _: &Scope) -> Result<(), Error> {
    if let Ok(limit) = node.scalar() {
        node.set(&["single"], limit.as_str());
    }
    Ok(())
}

/// A single value is a list of one.
pub fn list(node: &mut Node, _: &Scope) -> Result<(), Error> {
    if node.scalar().is_ok() {
        node.data = Data::List(vec![node.sibling(node.data.clone())]);
    }
    Ok(())
}

/// Text would leave open whether a mode is octal.
pub fn unquoted(node: &mut Node, _: &Scope) -> Result<(), Error> {
    match node.data {
        Data::Text(_) => Err(node.wrong_type("an unquoted number such as 01777")),
        _ => Ok(()),
    }
}

pub fn empty_if_null(node: &mut Node, _: &Scope) -> Result<(), Error> {
    if node.is_null() {
        node.data = "".into();
    }
    Ok(())
}

/// Turns a list of strings into a mapping. `entry` returns an item's key and fills in its value.
fn list_to_map(
    node: &mut Node,
    entry: for<'a> fn(&'a str, &mut Node) -> &'a str,
) -> Result<(), Error> {
    if let Data::List(items) = &node.data {
        let mut map = BTreeMap::new();
        for item in items {
            let mut value = item.sibling(Data::Null);
            let key = entry(item.expect_text()?, &mut value);
            map.insert(key.to_owned(), value);
        }
        node.data = Data::Map(map);
    }
    Ok(())
}

pub fn names(node: &mut Node, _: &Scope) -> Result<(), Error> {
    list_to_map(node, |name, _| name)
}

pub fn dependencies(node: &mut Node, _: &Scope) -> Result<(), Error> {
    list_to_map(node, |name, value| {
        value.set(&["condition"], "service_started");
        value.set(&["required"], Data::Bool(true));
        name
    })
}

/// A list of `NAME=VALUE` or `NAME`.
pub fn pairs(node: &mut Node, _: &Scope) -> Result<(), Error> {
    if let Some(item) = node.items().iter().find(|item| item.text().is_none()) {
        return Err(item.wrong_type("NAME=VALUE (in quotes if it contains `: `)"));
    }
    list_to_map(node, |pair, value| {
        let Some((name, text)) = pair.split_once('=') else {
            return pair;
        };
        value.data = text.into();
        name
    })
}

/// Pairs in which a name without a value takes that of the project's variable.
pub fn inherited(node: &mut Node, scope: &Scope) -> Result<(), Error> {
    pairs(node, scope)?;
    node.each_child(&mut |name, value| {
        if name.ends_with(char::is_whitespace) {
            return Err(Error::new("remove the space after the variable's name"));
        }
        if value.is_null() {
            let text = scope.variables.get(name).map(String::as_str);
            scope.context.usage.borrow_mut().record(name, text);
            if let Some(text) = text {
                value.data = text.into();
            }
        }
        Ok(())
    })
}

/// Every spelling of `extra_hosts` becomes a list of `HOST=ADDRESS`.
pub fn hosts(node: &mut Node, scope: &Scope) -> Result<(), Error> {
    let mut hosts = Vec::new();
    let mut add = |host: &str, addresses: &str, origin: &Node| {
        if host.is_empty() || host.contains([':', '=']) {
            return Err(Error::invalid(host, "a host name"));
        }
        for address in addresses.split(',') {
            let entry = origin.sibling(Data::Text(format!(
                "{host}={}",
                address.trim_matches(['[', ']'])
            )));
            scope.context.charge(entry.bytes())?;
            hosts.push(entry);
        }
        Ok(())
    };

    match node.data {
        Data::List(_) => node.each_child(&mut |_, item| {
            let text = item.expect_text()?;
            let pair = text.split_once('=').or_else(|| text.split_once(':'));
            let (host, addresses) = pair.ok_or_else(|| Error::invalid(text, "HOST=ADDRESS"))?;
            add(host, addresses, item)
        })?,
        Data::Map(_) => node.each_child(&mut |host, value| match &value.data {
            Data::List(items) => items
                .iter()
                .try_for_each(|item| add(host, item.expect_text()?, item)),
            _ if value.tag == Some(Tag::Reset) => Err(Error::new(
                "cannot be reset alone; use !override on `extra_hosts`",
            )),
            _ => add(host, value.expect_text()?, value),
        })?,
        _ => return Ok(()),
    }
    node.data = Data::List(hosts);
    Ok(())
}

pub fn health_test(node: &mut Node, _: &Scope) -> Result<(), Error> {
    if let Some(script) = node.text() {
        node.data = Data::List(vec![node.sibling("CMD-SHELL"), node.sibling(script)]);
    }
    Ok(())
}

pub fn gpus(node: &mut Node, _: &Scope) -> Result<(), Error> {
    if node.text() == Some("all") {
        node.data = Data::List(vec![node.sibling(Data::Map(BTreeMap::new()))]);
    }
    Ok(())
}

/// A count of -1 requests all devices, which is the default.
pub fn device_request(node: &mut Node, _: &Scope) -> Result<(), Error> {
    let wants_all = match (node.get("count"), node.get("device_ids")) {
        (Some(_), Some(_)) => return Err(Error::new("set either `count` or `device_ids`")),
        (Some(count), None) => count
            .text()
            .is_some_and(|count| count.eq_ignore_ascii_case("all")),
        (None, ids) => ids.is_none() && matches!(node.data, Data::Map(_)),
    };
    if wants_all {
        node.set(&["count"], Data::Integer(-1));
    }
    Ok(())
}

/// The definition of a network, volume, secret or config.
pub fn resource(node: &mut Node, scope: &Scope) -> Result<(), Error> {
    if node.is_null() {
        node.data = Data::Map(BTreeMap::new());
    }

    // `external: {name: NAME}` is the old spelling of `name` with `external: true`.
    if let Some(Node {
        data: Data::Map(external),
        ..
    }) = node.get("external").cloned()
    {
        if let Some(name) = external.get("name") {
            if node
                .get("name")
                .is_some_and(|own| own.text() != name.text())
            {
                return Err(name.error("`name` and `external.name` differ; keep only `name`"));
            }
            node.set(&["name"], name.data.clone());
        }
        node.set(&["external"], Data::Bool(true));
    }

    if node.text_of("driver") == Some("local")
        && let Some(options) = node.get_mut("driver_opts")
        && options.text_of("o") == Some("bind")
        && let Some(device) = options.get_mut("device")
    {
        paths::resolve(device, scope)?;
    }
    Ok(())
}
