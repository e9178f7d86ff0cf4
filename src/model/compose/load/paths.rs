//! Makes the paths in a file absolute.

use super::context::Scope;
use super::node::{Data, Node};
use crate::Error;
use coracle_paths::System;
use std::path::Path;

pub fn resolve(node: &mut Node, scope: &Scope) -> Result<(), Error> {
    let system = scope.context.options.system;
    // As in Compose, an absolute path stays as it is. Those of Windows get one spelling there.
    let stays = |text: &str| match system {
        System::Windows => text.starts_with('/'),
        System::Linux | System::MacOs => is_absolute(text),
    };
    let Some(text) = node.text().filter(|text| !stays(text)) else {
        return Ok(());
    };

    let was_relative =
        !text.starts_with(|first| first == '~' || system.is_separator(first)) && !is_absolute(text);
    let (directory, rest) = match text.strip_prefix('~') {
        Some(rest) => (
            home(scope)?,
            rest.trim_start_matches(|character| system.is_separator(character)),
        ),
        None => (scope.directory, text),
    };
    let length = directory.as_os_str().len() + rest.len();

    let path = system.resolve(directory, rest);
    node.data = Data::Text(path.to_string_lossy().into_owned());
    node.was_relative = was_relative;
    scope.context.charge(length)
}

fn home<'a>(scope: &Scope<'a>) -> Result<&'a Path, Error> {
    let name = scope.context.options.system.home_variable();
    scope.variables.get(name).map(Path::new).ok_or_else(|| {
        Error::new(format!(
            "`~` needs the variable {name}; set it, or write the full path"
        ))
    })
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
