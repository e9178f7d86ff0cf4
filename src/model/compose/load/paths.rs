//! Makes the paths in a file absolute.

use super::context::Scope;
use super::node::{Data, Node};
use crate::Error;
use crate::files::clean;
use std::path::Path;

pub fn resolve(node: &mut Node, scope: &Scope) -> Result<(), Error> {
    let Some(text) = node.text().filter(|text| !is_absolute(text)) else {
        return Ok(());
    };

    let was_relative = !text.starts_with('~');
    let path = if let Some(rest) = text.strip_prefix('~') {
        let home = scope.variables.get("HOME");
        let home = home.ok_or_else(|| {
            Error::new("`~` needs the variable HOME; set it, or write the full path")
        })?;
        Path::new(home).join(rest.trim_start_matches('/'))
    } else {
        scope.directory.join(text)
    };
    node.data = Data::Text(clean(&path).to_string_lossy().into_owned());
    node.was_relative = was_relative;
    scope.context.charge(path.as_os_str().len())
}

pub fn resolve_unless_remote(node: &mut Node, scope: &Scope) -> Result<(), Error> {
    match node.text() {
        Some(text) if is_remote(text) || text.starts_with("service:") => Ok(()),
        _ => resolve(node, scope),
    }
}

pub fn refuse_remote(node: &mut Node, _: &Scope) -> Result<(), Error> {
    node.text().map_or(Ok(()), check_local)
}

pub fn check_local(path: &str) -> Result<(), Error> {
    if is_remote(path) {
        return Err(Error::invalid(
            path,
            "a local file; download it and name the copy",
        ));
    }
    Ok(())
}

fn is_remote(path: &str) -> bool {
    path.contains("://") || path.starts_with("git@") || path.starts_with("github.com/")
}

/// Whether a path is absolute on Unix or on Windows.
pub fn is_absolute(path: &str) -> bool {
    matches!(path.as_bytes(), [b'/', ..] | [b'\\', b'\\', ..] | [b'a'..=b'z' | b'A'..=b'Z', b':', b'/' | b'\\', ..])
}
