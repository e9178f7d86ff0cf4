//! The groups of `coracle --help`, and the examples of Coracle's own verbs.

use clap::Command;
use std::fmt::Write;

/// Scripts find the verbs under the headings that end in `commands:`.
pub const GROUPS: [(&str, &str); 9] = [
    ("First", "up compose apply status why"),
    (
        "Object",
        "get describe create delete edit patch replace label annotate diff kustomize wait",
    ),
    (
        "Workload",
        "app operation run expose scale rollout autoscale set image",
    ),
    (
        "Troubleshooting",
        "history console ui logs events top exec attach port-forward cp debug ps net doctor report",
    ),
    (
        "Node",
        "join witness token node configure upgrade cordon uncordon drain taint move-data reset profile",
    ),
    ("Data", "backup restore volume snapshot recover"),
    (
        "Access",
        "kubeconfig auth certificate certs tls encryption audit",
    ),
    ("Remote site", "alerts release site"),
    (
        "Other",
        "demo explain cluster-info api-resources api-versions completion version",
    ),
];

/// The verb is the word after `coracle`. The manual of kubectl has the examples of its verbs.
pub const EXAMPLES: [&str; 37] = [
    "coracle alerts set https://ntfy.example.com/shop",
    "coracle app update shop",
    "coracle audit -o json",
    "sudo coracle backup --repository /media/stick --password-file password.txt",
    "sudo coracle certs rotate-ca",
    "coracle compose up -d",
    "sudo coracle configure --node-label room=cellar",
    "coracle console --admin --device phone",
    "sudo coracle demo --once",
    "sudo coracle doctor --fix",
    "coracle encryption rotate",
    "coracle history shop --since friday",
    "coracle image import shop.tar",
    "sudo coracle join 192.168.1.10 --token TOKEN",
    "coracle kubeconfig --ssh pi@192.168.1.10 --save pi.yaml",
    "sudo coracle move-data /mnt/ssd/coracle --check",
    "coracle net ping web db",
    "coracle node add pi@raspberrypi.local --from dist",
    "coracle operation ls",
    "coracle profile detect",
    "sudo coracle ps --all",
    "sudo coracle recover",
    "coracle release push manifests --key shop.key --wait",
    "sudo coracle report",
    "sudo coracle reset",
    "sudo coracle restore --repository /media/stick --password-file password.txt --confirm",
    "coracle site rollout status",
    "sudo coracle snapshot save",
    "coracle status --watch",
    "coracle tls local --domain shop.internal",
    "coracle token create --ttl 1h",
    "coracle ui pods",
    "sudo coracle up --node-name pi1",
    "coracle upgrade --cluster --binary coracle-aarch64",
    "coracle volume replicate data --size 2Gi",
    "coracle why deployment/web",
    "sudo coracle witness --join 192.168.1.10:7443 --token TOKEN",
];

/// Replaces the list of verbs with the groups, and adds the examples.
pub fn arrange(command: Command) -> Command {
    let template = format!(
        "{{about}}\n\n{{usage-heading}} coracle [OPTIONS] <COMMAND>\n\n{}{{all-args}}{{after-help}}",
        groups(&command)
    );
    // Only hidden verbs stay out of clap's own list, so this command is for the help alone.
    command
        .help_template(template)
        .mut_subcommands(|verb| with_example(verb).hide(true))
}

fn groups(command: &Command) -> String {
    let width = command
        .get_subcommands()
        .map(|verb| verb.get_name().len())
        .max()
        .unwrap_or(0);
    let mut text = String::new();
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "{heading} commands:");
        for verb in names
            .split(' ')
            .filter_map(|name| command.find_subcommand(name))
            .filter(|verb| !verb.is_hide_set())
        {
            let about = verb.get_about().map_or_default(ToString::to_string);
            let _ = writeln!(text, "  {:width$}  {about}", verb.get_name());
        }
        text.push('\n');
    }
    text
}

/// The words of an example.
pub fn arguments(example: &str) -> impl Iterator<Item = &str> {
    example.trim_start_matches("sudo ").split(' ')
}

fn with_example(verb: Command) -> Command {
    let is_its = |example: &&str| arguments(example).nth(1) == Some(verb.get_name());
    let Some(example) = EXAMPLES.into_iter().find(is_its) else {
        return verb;
    };
    let notes = verb
        .get_after_help()
        .map_or_default(|notes| format!("\n\n{notes}"));
    verb.after_help(format!("Example:\n  {example}{notes}"))
}
