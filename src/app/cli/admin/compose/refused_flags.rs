//! The flags of `docker compose up` that Coracle lacks, and what to do instead.

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Args, Command, Error, FromArgMatches};

pub const BUILD: &str =
    "build images with Docker, then push them to a registry or use `coracle image import`";
const EXIT: &str = "use `coracle compose run --rm SERVICE`, which exits with the service's code";
const ATTACH: &str = "run `coracle compose up -d`, then `logs -f SERVICE...`";

/// The long name, the short name and the advice.
#[rustfmt::skip]
const FLAGS: &[(&str, Option<char>, &str)] = &[
    ("abort-on-container-exit", None, EXIT),
    ("abort-on-container-failure", None, EXIT),
    ("always-recreate-deps", None, "name the dependencies too, and add --force-recreate"),
    ("attach", None, ATTACH),
    ("attach-dependencies", None, ATTACH),
    ("build", None, BUILD),
    ("exit-code-from", None, EXIT),
    ("menu", None, "leave it out, because there is no menu"),
    ("no-attach", None, ATTACH),
    ("no-recreate", None, "use `coracle compose start`, or name only the new services and add --no-deps"),
    ("quiet-build", None, BUILD),
    ("quiet-pull", None, "leave it out, or redirect the output"),
    ("renew-anon-volumes", Some('V'), "run `coracle compose rm -sv SERVICE` first, which deletes that service's volumes without a name"),
    ("timeout", Some('t'), "set `stop_grace_period` in the file"),
    ("watch", Some('w'), "run `coracle compose up -d` after each edit"),
];

/// Parsing fails if one of the flags is given.
#[derive(Debug, Default)]
pub struct RefusedFlags;

impl Args for RefusedFlags {
    fn augment_args(command: Command) -> Command {
        command.args(FLAGS.iter().map(|&(long, short, _)| {
            let flag = Arg::new(long).long(long).short(short);
            flag.num_args(0..=1).overrides_with(long).hide(true)
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for RefusedFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        match FLAGS.iter().find(|(long, ..)| matches.contains_id(long)) {
            Some((long, _, advice)) => Err(Error::raw(
                ErrorKind::UnknownArgument,
                format!("--{long} is not supported: {advice}"),
            )),
            None => Ok(RefusedFlags),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        Self::from_arg_matches(matches).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::super::up::UpArgs;
    use super::*;

    #[test]
    fn a_missing_flag_of_docker_gets_advice() {
        let parse = |line: &str| {
            let command = UpArgs::augment_args(Command::new("up"));
            UpArgs::from_arg_matches(&command.try_get_matches_from(line.split(' ')).unwrap())
        };

        parse("up -d --no-build web").unwrap();
        for line in [
            "up -dV",
            "up --build web",
            "up -t 0",
            "up --attach a --attach=b",
        ] {
            let error = parse(line).unwrap_err().to_string();
            assert!(error.contains("is not supported: "), "{error}");
        }
    }
}
