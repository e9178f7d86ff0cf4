//! Refuses a global flag that the verb would ignore. kubectl's verbs accept all of them, as kubectl does.

use anyhow::ensure;
use clap::ArgMatches;
use clap::parser::ValueSource;

/// The IDs and names of the flags that select a server or a user.
const SERVER_FLAGS: [(&str, &str); 4] = [
    ("kubeconfig", "--kubeconfig"),
    ("context", "--context"),
    ("as", "--as"),
    ("groups", "--as-group"),
];

/// What a verb acts on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Host,
    Cluster,
    Namespace,
}

/// The first arm that matches counts.
fn scope(verb: &[&str]) -> Scope {
    match verb {
        ["net", "ping" | "trace"]
        | ["alerts", "silence" | "unsilence"]
        | ["site", "kubeconfig"]
        | ["tls", "adopt" | "renew"]
        | ["console"] => Scope::Namespace,
        ["snapshot", "list" | "restore"]
        | ["release", "keygen" | "public-key"]
        | [
            "up" | "join" | "witness" | "configure" | "demo" | "ps" | "kubeconfig" | "recover"
            | "restore" | "upgrade" | "move-data" | "reset" | "doctor" | "profile" | "net",
            ..,
        ] => Scope::Host,
        [
            "status" | "backup" | "image" | "node" | "token" | "alerts" | "snapshot" | "certs"
            | "tls" | "audit" | "encryption" | "report" | "release" | "site" | "console",
            ..,
        ] => Scope::Cluster,
        _ => Scope::Namespace,
    }
}

pub fn check(matches: &ArgMatches) -> Result<(), anyhow::Error> {
    let subcommands = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    let words: Vec<&str> = subcommands.map(|(name, _)| name).collect();
    let (scope, verb) = (scope(&words), words.join(" "));
    let is_given = |id| matches.value_source(id) == Some(ValueSource::CommandLine);

    ensure!(
        scope == Scope::Namespace || !is_given("namespace"),
        "`coracle {verb}` cannot be limited to a namespace: leave out --namespace (-n)"
    );
    for (id, flag) in SERVER_FLAGS {
        ensure!(
            scope != Scope::Host || !is_given(id),
            "`coracle {verb}` acts on this host, so {flag} does not apply: run it on the node that you mean"
        );
    }
    Ok(())
}
