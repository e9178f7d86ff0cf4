//! Changes the flags in the text of `/etc/coracle/options`. No I/O.

use crate::admin::report::is_public_option;
use crate::admin::service_file::{FILE, OPTIONS, variable};
use coracle_verbs::setting_changes::SettingChanges;
use std::collections::{BTreeMap, BTreeSet};

/// systemd and a shell would each read these in their own way.
const SPECIAL: [char; 5] = ['"', '\'', '\\', '$', '`'];
/// A node that exists would ignore these.
const FIRST_START_ONLY: [&str; 6] = [
    "cluster-cidr",
    "overlay",
    "role",
    "seed",
    "service-cidr",
    "token",
];

/// Flags that say how a site serves, and name nothing of one board. One that ends in `-` stands for all that begin so.
const PORTABLE: [&str; 22] = [
    "allowed-unsafe-sysctls",
    "api-address",
    "default-",
    "fast-failover",
    "hub",
    "hub-access",
    "hub-address",
    "hub-channel",
    "ingress",
    "ingress-",
    "load-balancer-addresses",
    "metered",
    "node-label",
    "release-channel",
    "release-interval",
    "release-key",
    "release-rate",
    "release-wave",
    "release-window",
    "seccomp-default",
    "site-name",
    "tls-san",
];
const JOINING: [&str; 3] = ["join", "role", "token"];

#[derive(Debug, thiserror::Error)]
pub enum FlagError {
    #[error("{0:?} is no flag; `coracle up --help` lists them")]
    NoFlag(String),
    #[error("the service cannot pass on {0:?}; put that option into a file for --config")]
    Special(String),
    #[error(
        "--{0} is for a node's first start; to create or join another cluster, stop the service and run `coracle reset`"
    )]
    FirstStartOnly(String),
    #[error("--unset needs a flag's name without its dashes, as in `--unset ingress`")]
    NoName,
    #[error("/{FILE} does not set --{0}")]
    NotSet(String),
    #[error("{OPTIONS} in /{FILE} is more than one line of plain words, so edit it yourself")]
    NotPlain,
}

/// A flag and its values, as they were written.
struct Flag<'a> {
    name: &'a str,
    words: Vec<&'a str>,
}

fn group<'a>(words: impl Iterator<Item = &'a str>) -> Result<Vec<Flag<'a>>, FlagError> {
    let mut flags: Vec<Flag<'a>> = Vec::new();
    for word in words {
        if word.is_empty() || word.contains(SPECIAL) || word.contains(char::is_whitespace) {
            return Err(FlagError::Special(word.to_owned()));
        }

        match (word.strip_prefix("--"), flags.last_mut()) {
            (Some(""), _) | (None, None) => return Err(FlagError::NoFlag(word.to_owned())),
            (Some(rest), _) => flags.push(Flag {
                name: rest.split_once('=').map_or(rest, |(name, _)| name),
                words: vec![word],
            }),
            (None, Some(flag)) => flag.words.push(word),
        }
    }
    Ok(flags)
}

/// Each given flag replaces all of that name.
fn merge(options: &str, arguments: &[String]) -> Result<String, FlagError> {
    let mut kept = group(options.split_whitespace()).map_err(|_| FlagError::NotPlain)?;
    let mut added = Vec::new();
    for flag in group(arguments.iter().map(String::as_str))? {
        if FIRST_START_ONLY.contains(&flag.name) {
            return Err(FlagError::FirstStartOnly(flag.name.to_owned()));
        }
        if flag.name != "unset" {
            kept.retain(|old| old.name != flag.name);
            added.push(flag);
            continue;
        }

        let parts = flag.words.iter().flat_map(|word| word.split(['=', ',']));
        let names: Vec<_> = parts.skip(1).collect();
        if names.is_empty() {
            return Err(FlagError::NoName);
        }
        for name in names {
            if kept.extract_if(.., |old| old.name == name).count() == 0 {
                return Err(FlagError::NotSet(name.to_owned()));
            }
        }
    }

    let words: Vec<_> = kept
        .into_iter()
        .chain(added)
        .flat_map(|flag| flag.words)
        .collect();
    Ok(words.join(" "))
}

/// Returns the file with the arguments of `coracle configure` applied. Other variables and comments stay.
pub fn edit(text: &str, arguments: &[String]) -> Result<String, FlagError> {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let is_assignment =
        |line: &String| line.contains(OPTIONS) && !line.trim_start().starts_with(['#', ';']);

    if let Some(line) = lines.iter_mut().rfind(|line| is_assignment(line)) {
        let options = variable(line, OPTIONS).ok_or(FlagError::NotPlain)?;
        let comment = ["\"", "'", ""]
            .iter()
            .find_map(|quote| {
                line.trim()
                    .strip_prefix(&format!("{OPTIONS}={quote}{options}{quote}"))
            })
            .filter(|rest| rest.is_empty() || rest.trim_start().starts_with('#'))
            .ok_or(FlagError::NotPlain)?;
        *line = format!("{OPTIONS}=\"{}\"{comment}", merge(options, arguments)?);
    } else {
        lines.push(format!("{OPTIONS}=\"{}\"", merge("", arguments)?));
    }
    Ok(lines.join("\n") + "\n")
}

/// The values of each flag in the file. A switch has the value `true`.
fn values_by_name(text: &str) -> BTreeMap<&str, Vec<&str>> {
    let words = variable(text, OPTIONS)
        .unwrap_or_default()
        .split_whitespace();
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for flag in group(words).unwrap_or_default() {
        let mut words = flag.words.into_iter();
        let attached = words.next().and_then(|word| Some(word.split_once('=')?.1));
        let mut values: Vec<&str> = attached.into_iter().chain(words).collect();
        if values.is_empty() {
            values.push("true");
        }
        all.entry(flag.name).or_default().extend(values);
    }
    all
}

/// What a board that replaces a server takes from that server's file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Inheritance {
    /// Arguments for [`edit`].
    pub words: Vec<String>,
    /// The names of the flags that a person must judge.
    pub left_out: Vec<String>,
}

/// A flag that the `own` file has stays as it is.
pub fn inherit(previous: &str, own: &str) -> Inheritance {
    let own = values_by_name(own);
    let words = variable(previous, OPTIONS).unwrap_or_default();
    let mut inheritance = Inheritance::default();
    for flag in group(words.split_whitespace()).unwrap_or_default() {
        let name = flag.name;
        if own.contains_key(name) || JOINING.contains(&name) || FIRST_START_ONLY.contains(&name) {
            continue;
        }

        let matches = |rule: &&str| name == *rule || rule.ends_with('-') && name.starts_with(rule);
        if PORTABLE.iter().any(matches) {
            let words = flag.words.into_iter().map(str::to_owned);
            inheritance.words.extend(words);
        } else {
            inheritance.left_out.push(name.to_owned());
        }
    }
    inheritance
}

/// Whether the service would join a cluster, and not begin or continue its own.
pub fn joins(text: &str) -> bool {
    let flags = values_by_name(text);
    variable(text, "CORACLE_COMMAND").is_some_and(|command| command != "up")
        || ["join", "token"]
            .iter()
            .any(|name| flags.contains_key(name))
}

/// Compares the texts before and after [`edit`]. It shows the values that a bug report shows.
pub fn changes(before: &str, after: &str) -> SettingChanges {
    let [before, after] = [before, after].map(values_by_name);
    let mut changes = SettingChanges::default();
    for name in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
        let [old, new] =
            [&before, &after].map(|flags| flags.get(name).map(|values| values.join(",")));
        let is_switch = old
            .iter()
            .chain(&new)
            .all(|value| value == "true" || value == "false");
        if is_switch || is_public_option(name) {
            changes.value(name, old, new);
        } else {
            changes.secret(name, old, new);
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `@` stands for the variable's name.
    fn edited(text: &str, arguments: &str) -> Result<String, FlagError> {
        let arguments: Vec<_> = arguments.split(' ').map(str::to_owned).collect();
        edit(&text.replace('@', OPTIONS), &arguments).map(|text| text.replace(OPTIONS, "@"))
    }

    #[test]
    fn a_new_board_inherits_only_what_holds_on_any_board() {
        let file = |flags: &str| format!("{OPTIONS}=\"{flags}\"");
        let previous = file(
            "--join pi-1 --token t --advertise 10.0.0.2 --ingress --ingress-http=81 --hub-token h --node-label a=1 --node-label b=2 --metered=5",
        );
        let own = file("--metered=9");

        let inherited = inherit(&previous, &own);
        assert_eq!(
            inherited.words.join(" "),
            "--ingress --ingress-http=81 --node-label a=1 --node-label b=2"
        );
        assert_eq!(inherited.left_out, ["advertise", "hub-token"]);
        assert!(joins(&previous) && !joins(&own));
    }

    #[test]
    fn only_the_named_flags_change() {
        for (text, arguments, expected) in [
            ("", "--hub", "@=\"--hub\"\n"),
            ("@=\"\"\r\n# @=x\nA=b", "--hub", "@=\"--hub\"\n# @=x\nA=b\n"),
            ("@=--a\n@=--b # why", "--c", "@=--a\n@=\"--b --c\" # why\n"),
            (
                "@='--a 1 --ab --a=2'",
                "--a 3 --a 4",
                "@=\"--ab --a 3 --a 4\"\n",
            ),
            ("@='--a 1 --b --c'", "--d --unset a,c", "@=\"--b --d\"\n"),
            ("@='--role agent'", "--unset=role", "@=\"\"\n"),
        ] {
            assert_eq!(edited(text, arguments).unwrap(), expected);
        }
    }

    #[test]
    fn changes_are_listed_without_secrets() {
        let file = |options: &str| format!("{OPTIONS}=\"{options}\"\n");
        let changes = changes(
            &file("--hub --profile=a --bridge b"),
            &file("--bridge=b --profile c --hub-token sesame"),
        );
        assert_eq!(
            changes.to_string(),
            "hub: true -> (none)\nhub-token: (none) -> (hidden)\nprofile: a -> c\n"
        );
    }

    #[test]
    fn a_change_that_could_be_misread_is_refused() {
        for (text, arguments, why) in [
            ("", "hub", "is no flag"),
            ("", "--a $HOME", "cannot pass on"),
            ("", "--a b\nC=d", "cannot pass on"),
            ("", "--join a --token b", "first start"),
            ("@=--a", "--unset b", "does not set --b"),
            ("@=--a", "--b --unset --a", "without its dashes"),
            ("@=\"--a\n--b\"", "--c", "edit it yourself"),
            ("@=--a \\\n--b", "--c", "edit it yourself"),
            ("@=\"--a \"b", "--c", "edit it yourself"),
            ("export @=--a", "--c", "edit it yourself"),
        ] {
            let error = edited(text, arguments).unwrap_err().to_string();
            assert!(error.contains(why), "{text} {arguments}: {error}");
        }
    }
}
