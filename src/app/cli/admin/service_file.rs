//! `/etc/coracle/options`, the service's environment. A shell reads it under OpenRC, and systemd itself, which takes a
//! comment at the end of a line for a part of the value.

use super::up::config_file;
use crate::Cli;
use clap::{CommandFactory, Parser};
use coracle_verbs::switches;
use std::ffi::OsString;

/// Below the root directory.
pub const FILE: &str = "etc/coracle/options";
pub const OPTIONS: &str = "CORACLE_OPTIONS";

/// The value of `NAME="value"`; the last one counts.
pub fn variable<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut values = text
        .lines()
        .filter_map(|line| line.trim().strip_prefix(name)?.strip_prefix('='));
    let value = values.next_back()?;
    let quoted = |quote: char| Some(value.strip_prefix(quote)?.split_once(quote)?.0);
    quoted('"')
        .or_else(|| quoted('\''))
        .or_else(|| value.split(" #").next())
}

/// Parses the command that the service would run, with the config file that it may name.
pub(crate) fn parse(text: &str) -> Result<Cli, anyhow::Error> {
    let command = variable(text, "CORACLE_COMMAND").unwrap_or("up");
    // The service manager splits the options at spaces.
    let options = variable(text, OPTIONS)
        .unwrap_or_default()
        .split_whitespace();
    let words = ["coracle", command].into_iter().chain(options);
    let line = switches::expand(words.map(OsString::from).collect(), Cli::command);

    Cli::try_parse_from(config_file::expand(line, Cli::command)?).map_err(|error| {
        let text = error.to_string();
        let lines = text.trim_start_matches("error: ").lines().map(str::trim);
        let paragraph: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        anyhow::Error::msg(paragraph.join(" "))
    })
}

/// The command line without the comment that systemd has made of the options' last words.
pub fn without_comment(line: Vec<OsString>) -> Vec<OsString> {
    match std::env::var(OPTIONS) {
        Ok(passed) if passed.contains('#') => {
            let text = std::fs::read_to_string(format!("/{FILE}")).unwrap_or_default();
            replace_options(line, &passed, variable(&text, OPTIONS))
        }
        _ => line,
    }
}

fn replace_options(mut line: Vec<OsString>, passed: &str, written: Option<&str>) -> Vec<OsString> {
    let words = |text: &str| {
        text.split_whitespace()
            .map(OsString::from)
            .collect::<Vec<_>>()
    };
    let is_commented = |written: &&str| {
        passed
            .strip_prefix(*written)
            .is_some_and(|rest| rest.trim_start().starts_with('#'))
    };
    if let Some(written) = written.filter(is_commented)
        && line.ends_with(&words(passed))
    {
        line.truncate(line.len() - words(passed).len());
        line.extend(words(written));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_at_the_end_of_a_line_is_no_option() {
        for (written, passed, expected) in [
            (
                r#""--role agent" # the barn"#,
                "--role agent# the barn",
                "up --role agent",
            ),
            ("--ingress # for now", "--ingress # for now", "up --ingress"),
            ("'' # none", "# none", "up"),
            (r#""--config /a#b""#, "--config /a#b", "up --config /a#b"),
        ] {
            let line = format!("up {passed}")
                .split(' ')
                .map(OsString::from)
                .collect();
            let text = format!("{OPTIONS}={written}\n");
            let found = replace_options(line, passed, variable(&text, OPTIONS));
            assert_eq!(found.join(" ".as_ref()), expected);
        }
    }
}
