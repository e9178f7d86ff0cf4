//! A container's command line, working directory and stop signal.
//! <https://kubernetes.io/docs/tasks/inject-data-application/define-command-argument-container/>

use super::ConfigError;
use super::budget::{Budget, ENTRY_BYTES};
use super::expansion::expand;
use coracle_oci::ImageConfig;
use k8s_openapi::api::core::v1::{Container, ExecAction};
use std::collections::BTreeMap;

/// The argument vector: `command` replaces ENTRYPOINT and CMD, `args` alone replaces CMD. `$(NAME)` is replaced by the
/// container's environment variable.
pub fn args(
    container: &Container,
    image: &ImageConfig,
    env: &BTreeMap<String, String>,
    budget: &Budget,
) -> Result<Vec<String>, ConfigError> {
    let command = container.command.as_deref().unwrap_or_default();
    let arguments = container.args.as_deref().unwrap_or_default();
    // `ENTRYPOINT [""]` clears the entrypoint of a base image.
    let entrypoint = match image.entrypoint.as_slice() {
        [only] if only.is_empty() => &[],
        entrypoint => entrypoint,
    };
    let of_image: [&[String]; 2] = match (command, arguments) {
        ([], []) => [entrypoint, &image.cmd],
        ([], _) => [entrypoint, &[]],
        _ => [&[], &[]],
    };
    let mut vector = Vec::new();
    for argument in of_image.into_iter().flatten() {
        budget.charge(argument.len() + ENTRY_BYTES)?;
        vector.push(argument.clone());
    }
    for (field, list) in [("command", command), ("args", arguments)] {
        for (at, argument) in list.iter().enumerate() {
            vector.push(expand(argument, env, budget, || format!("{field}[{at}]"))?);
        }
    }
    if vector.is_empty() {
        return Err(ConfigError(format!(
            "no command specified: neither container \"{}\" nor its image defines one; set command in the pod's spec",
            container.name
        )));
    }
    Ok(vector)
}

/// The command of a probe. Only variables with a literal value are replaced; those with `valueFrom` are empty.
pub fn probe_command(
    container: &Container,
    exec: &ExecAction,
    budget: &Budget,
) -> Result<Vec<String>, ConfigError> {
    let variables = container.env.iter().flatten();
    let variables = variables.map(|v| (v.name.clone(), v.value.clone().unwrap_or_default()));
    let variables = variables.collect();
    let arguments = exec.command.iter().flatten().enumerate();
    arguments
        .map(|(at, argument)| {
            expand(argument, &variables, budget, || {
                format!("command[{at}] of a probe")
            })
        })
        .collect()
}

/// `workingDir`, else the image's, else `/`.
pub fn working_dir(container: &Container, image: &ImageConfig) -> String {
    [
        container.working_dir.as_deref().unwrap_or_default(),
        &image.working_dir,
        "/",
    ]
    .into_iter()
    .find(|d| !d.is_empty())
    .unwrap_or("/")
    .to_string()
}

/// Parses a stop signal from an image (`SIGQUIT`, `QUIT`, `3`); SIGTERM if it is empty or unknown.
pub fn stop_signal(text: &str) -> i32 {
    use nix::sys::signal::Signal;
    if let Ok(number) = text.parse::<i32>() {
        // Linux has signals 1 to 64, including real-time ones.
        return if (1..=64).contains(&number) {
            number
        } else {
            Signal::SIGTERM as i32
        };
    }
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    if let Some(offset) = name
        .strip_prefix("RTMIN+")
        .and_then(|o| o.parse::<i32>().ok())
        && (0..=30).contains(&offset)
    {
        // SIGRTMIN is 34 in a container's C library, which reserves 32 and 33; systemd images stop on RTMIN+3.
        return 34 + offset;
    }
    match name {
        "RTMIN" => return 34,
        "RTMAX" => return 64,
        // Synonyms, signal(7).
        "CLD" => return Signal::SIGCHLD as i32,
        "POLL" => return Signal::SIGIO as i32,
        "IOT" => return Signal::SIGABRT as i32,
        _ => {}
    }
    if let Some(offset) = name
        .strip_prefix("RTMAX-")
        .and_then(|o| o.parse::<i32>().ok())
        && (0..=30).contains(&offset)
    {
        return 64 - offset;
    }
    format!("SIG{name}")
        .parse::<Signal>()
        .unwrap_or(Signal::SIGTERM) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(list: &[&str]) -> Vec<String> {
        list.iter().map(|s| (*s).to_string()).collect()
    }

    #[test]
    fn entrypoint_and_cmd_rules() {
        // The table in the documentation: image entrypoint, image cmd, command, args, result.
        let image = ImageConfig {
            entrypoint: strings(&["/ep-1"]),
            cmd: strings(&["foo", "bar"]),
            ..ImageConfig::default()
        };
        let table: [(&[&str], &[&str], &[&str]); 4] = [
            (&[], &[], &["/ep-1", "foo", "bar"]),
            (&["/ep-2"], &[], &["/ep-2"]),
            (&[], &["zoo", "boo"], &["/ep-1", "zoo", "boo"]),
            (&["/ep-2"], &["zoo", "$(V)"], &["/ep-2", "zoo", "v"]),
        ];
        let env = BTreeMap::from([("V".to_string(), "v".to_string())]);
        for (command, arguments, expected) in table {
            let container = Container {
                command: Some(strings(command)),
                args: Some(strings(arguments)),
                ..Container::default()
            };
            assert_eq!(
                args(&container, &image, &env, &Budget::default()).unwrap(),
                strings(expected)
            );
        }
        let nothing = args(
            &Container::default(),
            &ImageConfig::default(),
            &env,
            &Budget::default(),
        );
        assert!(nothing.unwrap_err().0.starts_with("no command specified"));
    }

    #[test]
    fn stop_signals() {
        for (text, expected) in [
            ("", 15),
            ("SIGTERM", 15),
            ("QUIT", 3),
            ("sigint", 2),
            ("9", 9),
            ("SIGRTMIN+3", 37),
            ("RTMIN", 34),
            ("SIGRTMAX-2", 62),
            ("37", 37),
            ("SIGRTMIN+31", 15),
            ("nonsense", 15),
            ("900", 15),
        ] {
            assert_eq!(stop_signal(text), expected, "{text}");
        }
    }

    #[test]
    fn an_empty_entrypoint_is_absent() {
        let image = ImageConfig {
            entrypoint: strings(&[""]),
            cmd: strings(&["cmd", ""]),
            ..ImageConfig::default()
        };
        for (arguments, expected) in [(&[][..], &["cmd", ""][..]), (&["own"], &["own"])] {
            let container = Container {
                args: Some(strings(arguments)),
                ..Container::default()
            };
            let found = args(&container, &image, &BTreeMap::new(), &Budget::default());
            assert_eq!(found.unwrap(), expected);
        }
    }
}
