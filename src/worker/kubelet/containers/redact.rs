//! Takes a pod's secrets out of what its programs print, before that goes into an Event, a status or the node's log.

use coracle_runtime::Runtime;
use serde::Deserialize;
use std::collections::HashSet;
use std::net::IpAddr;

const HIDDEN: &str = "[hidden]";
/// Shorter values occur in every text by chance.
const SECRET_BYTES_MIN: usize = 6;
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
    if text.len() < SECRET_BYTES_MIN {
        return text.to_owned();
    }
    let Ok(configurations) = runtime.configurations(pod_uid) else {
        return HIDDEN.to_owned();
    };

    let mut known = Process {
        args: command.to_vec(),
        env: Vec::new(),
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

/// A variable's value becomes `$(NAME)`, which still tells the owner what was there.
fn hide(text: &str, process: &Process) -> String {
    let mut secrets: Vec<(&str, Option<&str>)> = values(process)
        .map(|(name, value)| (value, Some(name)))
        .collect();
    let settings = process
        .env
        .iter()
        .filter_map(|entry| private_variable(entry))
        .map(|(_, value)| value);
    let passwords: HashSet<&str> = process
        .args
        .iter()
        .map(String::as_str)
        .chain(settings)
        .flat_map(passwords_in)
        .collect();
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

/// A command or URL mixes secrets with words that explain the failure. Those that no language has count as secrets.
fn passwords_in(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|character: char| {
        character.is_whitespace() || "\"'`=:;@/&?,()|<>".contains(character)
    });
    // The value of a short option, as in `-pPASSWORD`.
    let words = words.map(|word| {
        word.strip_prefix('-')
            .and_then(|rest| rest.get(1..))
            .unwrap_or(word)
    });
    words.filter(|word| {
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
            args: vec!["mysqladmin ping -pplum7tree || cat /tmp/health".to_owned()],
            env: [
                "PASSWORD=swordfish",
                "LONGER=swordfishing",
                "KEY=first line\nfishing rod\n",
                "URL=db://app:pearTree@db",
                "HOME=/tmp/health",
                "HOST=10.43.0.1",
                "N=on",
            ]
            .map(str::to_owned)
            .to_vec(),
        };
        for (text, expected) in [
            ("wrong: 'swordfish', ü", "wrong: '$(PASSWORD)', ü"),
            ("swordfishing rod!", "$(LONGER)!"),
            ("bad key first line", "bad key $(KEY)"),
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
