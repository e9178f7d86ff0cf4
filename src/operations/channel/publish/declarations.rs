//! Decides which values a release declares, and checks its objects with samples of them.

use super::PublishError;
use super::checks::{Findings, check_schema};
use super::objects::ObjectKey;
use super::sites::{check_value, missing};
use crate::values::{Declaration, Replacement, SiteTable, substitute};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A name that the objects use stays declared, so that a forgotten flag does not send placeholders to the sites.
pub fn declare(
    objects: &mut [Value],
    given: &[Declaration],
    earlier: &[Declaration],
    resolved: &BTreeSet<String>,
    sites: &SiteTable,
    findings: &mut Findings,
) -> Result<Vec<Declaration>, PublishError> {
    let mentioned = substitute(objects, &BTreeMap::new())?;
    let mut by_name = BTreeMap::new();
    for declaration in given {
        let name = &declaration.name;
        check_value(
            name,
            declaration
                .default
                .as_deref()
                .unwrap_or_default()
                .as_bytes(),
        )?;
        if by_name.insert(name, declaration).is_some() {
            return Err(PublishError::DeclaredTwice(name.clone()));
        }
        if !declaration.is_secret && earlier.iter().any(|old| old.is_secret && old.name == *name) {
            return Err(PublishError::SecretAsValue(name.clone()));
        }
        if resolved.contains(name) {
            findings.warn(format!(
                "{name} is used outside the environment and commands, so all sites get the same value"
            ));
        } else if !mentioned.contains(name) {
            findings.warn(format!("no object uses ${{{name}}}"));
        }
    }
    for declaration in earlier {
        by_name.entry(&declaration.name).or_insert(declaration);
    }

    let mut declarations = Vec::new();
    for name in &mentioned {
        if let Some(declaration) = by_name.remove(name) {
            declarations.push(declaration.clone());
        } else if sites
            .values()
            .any(|site| site.values.contains_key(name) || site.secrets.contains_key(name))
        {
            findings.object(undeclared(name));
        }
    }

    for site in sites.values() {
        let names = missing(site, &declarations);
        if !names.is_empty() {
            findings.warn(format!(
                "the site {} will wait until it has {}",
                site.name,
                names.join(", ")
            ));
        }
    }
    Ok(declarations)
}

pub(super) fn undeclared(name: &str) -> String {
    format!(
        "${{{name}}} would not be replaced, although a site has it; add --value {name} or --secret {name}"
    )
}

pub(super) fn check_with_samples(
    objects: &[Value],
    declarations: &[Declaration],
    findings: &mut Findings,
) -> Result<(), PublishError> {
    // A digit is valid in names and in quantities.
    let sample = |declaration: &Declaration| {
        let replacement = if declaration.is_secret {
            Replacement::Secret(Vec::new())
        } else {
            Replacement::Text("1".to_owned())
        };
        (declaration.name.clone(), replacement)
    };
    let samples: BTreeMap<_, _> = declarations.iter().map(sample).collect();

    for object in objects {
        let key = ObjectKey::of(object);
        let mut rendered = object.clone();
        substitute(std::slice::from_mut(&mut rendered), &samples)?;
        check_schema(&key, rendered, findings);
    }
    Ok(())
}
