//! Lets switches have a value, as kubectl's do: `--force=true` is `--force`, and `--force=false` is nothing.

use clap::{Arg, ArgAction, Command};
use std::ffi::{OsStr, OsString};

/// Replaces the values of switches; returns the command line unchanged if no argument ends with `=true` or `=false`.
pub fn expand(line: Vec<OsString>, cli: impl FnOnce() -> Command) -> Vec<OsString> {
    if !line.iter().any(|argument| switch_value(argument).is_some()) {
        return line;
    }
    let mut cli = cli();
    // Adds the global options to each verb.
    cli.build();
    let mut verb = &cli;
    let mut expanded = Vec::new();
    let mut line = line.into_iter();
    expanded.extend(line.next());
    while let Some(argument) = line.next() {
        if argument == "--" {
            expanded.push(argument);
            break;
        }
        if let Some((name, value)) = switch_value(&argument)
            && find(verb, name).is_some_and(|arg| matches!(arg.get_action(), ArgAction::SetTrue))
        {
            if value {
                expanded.push(format!("--{name}").into());
            }
            continue;
        }
        if let Some(next) = verb.find_subcommand(&argument) {
            verb = next;
        }
        let has_value = takes_next(verb, &argument);
        expanded.push(argument);
        if has_value {
            expanded.extend(line.next());
        }
    }
    expanded.extend(line);
    expanded
}

/// `--force=true`
fn switch_value(argument: &OsStr) -> Option<(&str, bool)> {
    let (name, value) = argument.to_str()?.strip_prefix("--")?.split_once('=')?;
    let value = value.to_lowercase().parse().ok()?;
    Some((name, value))
}

fn find<'a>(verb: &'a Command, long: &str) -> Option<&'a Arg> {
    verb.get_arguments()
        .find(|arg| arg.get_long() == Some(long))
}

/// Whether the argument is an option whose value is the next argument.
fn takes_next(verb: &Command, argument: &OsStr) -> bool {
    let Some(text) = argument.to_str() else {
        return false;
    };
    let option = if let Some(long) = text.strip_prefix("--") {
        find(verb, long)
    } else if let Some(letters) = text.strip_prefix('-') {
        // `-itn shop`: only the last letter can be followed by a value.
        let mut found = letters.char_indices().filter_map(|(at, letter)| {
            let mut all = verb.get_arguments();
            let option = all.find(|arg| arg.get_short() == Some(letter))?;
            Some((at + letter.len_utf8(), option))
        });
        let first = found.find(|(_, option)| option.get_action().takes_values());
        first
            .filter(|(end, _)| *end == letters.len())
            .map(|(_, option)| option)
    } else {
        None
    };
    option
        .is_some_and(|option| option.get_action().takes_values() && !option.is_require_equals_set())
}
