//! Takes a pod's secrets out of what its programs print, before that goes into an Event, a status or the node's log.

use coracle_runtime::Runtime;
use serde::Deserialize;
use std::collections::HashSet;
use std::net::IpAddr;

const HIDDEN: &str = "[hidden]";
/// Shorter values occur in every text by chance.
const SECRET_BYTES_MIN: usize = 6;
/// A variable or option with one of these in its name has a secret as its value.
const SECRET_NAMES: [&str; 6] = ["pass", "pwd", "secret", "token", "key", "auth"];
/// The short options for a password in the clients of MariaDB, Mosquitto, Redis and LDAP.
const PASSWORD_OPTIONS: [&str; 4] = ["-p", "-P", "-a", "-w"];
const PUBLIC_VARIABLES: [&str; 3] = ["HOME", "HOSTNAME", "PATH"];

#[derive(Deserialize)]
struct Configuration {
    process: Process,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Process {
    args: Vec<String>,
    env: Vec<String>,
}

/// `command` has printed the text, unless a container's own program has.
pub fn redact(runtime: &Runtime, pod_uid: &str, command: &[String], text: &str) -> String {
    redact_with_variables(runtime, pod_uid, command, Vec::new(), text)
}

/// For a command that has variables of its own, each as `NAME=value`.
pub fn redact_with_variables(
    runtime: &Runtime,
    pod_uid: &str,
    command: &[String],
    variables: Vec<String>,
    text: &str,
) -> String {
    if text.len() < SECRET_BYTES_MIN {
        return text.to_owned();
    }
    let Ok(configurations) = runtime.configurations(pod_uid) else {
        return HIDDEN.to_owned();
    };

    let mut known = Process {
        args: command.to_vec(),
        env: variables,
    };
    for json in configurations {
        // One that is half written belongs to a container that has printed nothing yet.
        if let Ok(Configuration { process }) = serde_json::from_slice(&json) {
            known.args.extend(process.args);
            known.env.extend(process.env);
        }
    }
    hide(text, &known)
}

/// A variable's value becomes `$(NAME)`, which still tells the owner what was there. A password's name is left out:
/// in the place of a user name, it would tell that both are equal.
fn hide(text: &str, process: &Process) -> String {
    let mut secrets: Vec<(&str, Option<&str>)> = values(process)
        .map(|(name, value)| (value, Some(name).filter(|name| !names_secret(name))))
        .collect();
    let settings = process
        .env
        .iter()
        .filter_map(|entry| private_variable(entry))
        .map(|(_, value)| value);
    let texts: Vec<&str> = process
        .args
        .iter()
        .map(String::as_str)
        .chain(settings)
        .collect();
    let mut passwords = passwords_by_position(&texts);
    passwords.extend(texts.iter().flat_map(|text| passwords_by_spelling(text)));
    secrets.extend(passwords.into_iter().map(|word| (word, None)));
    secrets.retain(|(secret, _)| secret.len() >= SECRET_BYTES_MIN && text.contains(secret));

    let mut shown = String::new();
    let mut hidden_until = 0;
    for (at, character) in text.char_indices() {
        let rest = text.get(at..).unwrap_or_default();
        let longest = secrets
            .iter()
            .filter(|(secret, _)| rest.starts_with(secret))
            .max_by_key(|(secret, name)| (secret.len(), name.is_some()));
        match longest {
            _ if at < hidden_until => {}
            Some((_, Some(name))) => shown.extend(["$(", name, ")"]),
            Some((_, None)) => shown.push_str(HIDDEN),
            None => shown.push(character),
        }
        hidden_until = hidden_until.max(at + longest.map_or(0, |(secret, _)| secret.len()));
    }
    shown
}

fn private_variable(entry: &str) -> Option<(&str, &str)> {
    let (name, value) = entry.split_once('=')?;
    (!PUBLIC_VARIABLES.contains(&name) && value.parse::<IpAddr>().is_err()).then_some((name, value))
}

/// Each line of each variable's value, with the variable's name.
fn values(process: &Process) -> impl Iterator<Item = (&str, &str)> {
    let variables = process
        .env
        .iter()
        .filter_map(|entry| private_variable(entry));
    variables.flat_map(|(name, value)| value.lines().map(move |line| (name, line.trim())))
}

fn names_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_NAMES.iter().any(|part| name.contains(part))
}

/// Finds `-pX`, `-p X`, `--password X`, `password=X`, `-u user:X` and `user:X@host`.
fn passwords_by_position<'a>(texts: &[&'a str]) -> HashSet<&'a str> {
    let is_separator = |character: char| character.is_whitespace() || "\"'`;&?".contains(character);
    let words = texts.iter().flat_map(|text| text.split(is_separator));

    let mut found = HashSet::new();
    let mut previous = "";
    for word in words.filter(|word| !word.is_empty()) {
        if takes_password(previous, word) {
            found.insert(word);
        }
        if matches!(previous, "-u" | "--user") {
            found.extend(word.split_once(':').map(|(_, password)| password));
        }
        found.extend(
            PASSWORD_OPTIONS
                .iter()
                .find_map(|option| word.strip_prefix(option)),
        );

        let assignment = word.split_once('=').filter(|(name, _)| names_secret(name));
        found.extend(assignment.map(|(_, value)| value));
        let login = word
            .rsplit_once('@')
            .and_then(|(login, _)| login.rsplit_once(':'));
        found.extend(login.map(|(_, password)| password));
        previous = word;
    }
    // An argument of its own may have spaces.
    let pairs = texts.iter().zip(texts.iter().skip(1));
    found.extend(
        pairs.filter_map(|(option, value)| takes_password(option, value).then_some(*value)),
    );
    found
}

fn takes_password(option: &str, value: &str) -> bool {
    match option.strip_prefix("--") {
        Some(name) => names_secret(name) && !name.contains('=') && !name.ends_with("file"),
        // `mkdir -p /data` has none.
        None => PASSWORD_OPTIONS.contains(&option) && !value.starts_with('/'),
    }
}

/// A command or URL mixes secrets with words that explain the failure. Those that no language has count as secrets.
fn passwords_by_spelling(text: &str) -> impl Iterator<Item = &str> {
    // A program such as `python3` is named for its version.
    let is_program = |word: &str| {
        ["python", "php", "sqlite", "ruby"].iter().any(|name| {
            let version = word.strip_prefix(name);
            version.is_some_and(|version| version.len() <= 4 && version.parse::<f32>().is_ok())
        })
    };
    let words = text.split(|character: char| {
        character.is_whitespace() || "\"'`=:;@/&?,()|<>".contains(character)
    });
    // The value of a short option, as in `-pPASSWORD`.
    let words = words.map(|word| {
        word.strip_prefix('-')
            .and_then(|rest| rest.get(1..))
            .unwrap_or(word)
    });
    words.filter(move |word| !is_program(word)).filter(|word| {
        let has_digit = word.contains(|character: char| character.is_ascii_digit());
        let has_mixed_case =
            word.contains(char::is_lowercase) && word.chars().skip(1).any(char::is_uppercase);
        has_mixed_case || has_digit && word.contains(char::is_alphabetic)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_go_and_the_explanation_stays() {
        let process = Process {
            args: [
                "mysqladmin ping -pplum7tree || cat /tmp/health",
                "python3 -pdamson --api-key greengage 'db://me:bullace@db?token=123456'",
                "-a",
                "mirabelle",
                "--password",
                "/a ripe sloe",
            ]
            .map(str::to_owned)
            .to_vec(),
            env: [
                "PASSWORD=swordfish",
                "LONGER=swordfishing",
                "TEXT=first line\nfishing rod\n",
                "URL=db://app:pearTree@db",
                "HOME=/tmp/health",
                "HOST=10.43.0.1",
                "N=on",
            ]
            .map(str::to_owned)
            .to_vec(),
        };
        for (text, expected) in [
            ("wrong: 'swordfish', ü", "wrong: '[hidden]', ü"),
            ("not /a ripe sloe", "not [hidden]"),
            ("damson greengage", "[hidden] [hidden]"),
            ("bullace 123456 mirabelle", "[hidden] [hidden] [hidden]"),
            ("python3: no mysqladmin", "python3: no mysqladmin"),
            ("swordfishing rod!", "$(LONGER)!"),
            ("bad key first line", "bad key $(TEXT)"),
            (
                "db://app:pearTree@db refuses pearTree",
                "$(URL) refuses [hidden]",
            ),
            ("mysqladmin: -pplum7tree", "mysqladmin: -p[hidden]"),
            ("no /tmp/health on 10.43.0.1", "no /tmp/health on 10.43.0.1"),
        ] {
            assert_eq!(hide(text, &process), expected);
        }
    }
}
