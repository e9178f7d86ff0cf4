//! The verbs and flags of `docker compose` that Coracle lacks, and what to do instead.

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Args, Command, Error, FromArgMatches};

pub const BUILD: &str =
    "build images with Docker, then push them to a registry or use `coracle image import`";
const RAW_FILE: &str = "read the file itself, or leave the flag out to get it as `up` uses it";
const DIGESTS: &str = "leave it out, because a project records its images' digests by itself; `coracle compose images` lists them";
const CAPABILITIES: &str = "set `cap_add` or `cap_drop` in a second file, and add that with -f";
pub const EXPORT: &str = "`coracle compose export VOLUME DIRECTORY` copies a volume, and `coracle compose exec -T SERVICE tar -cf - PATH` a container's files";

/// The verb with the long name, the short name, and the advice.
#[rustfmt::skip]
const FLAGS: &[(&str, Option<char>, &str)] = &[
    ("compose --all-resources", None, "leave it out; `--profile '*'` includes the volumes and networks of all profiles"),
    ("compose --compatibility", None, "leave it out: `deploy` applies anyway, and containers' names have `-` in place of `_`"),
    ("compose --verbose", None, "leave it out; `coracle why` and `coracle -n PROJECT events` have the details"),
    ("config --hash", None, "`coracle compose up --dry-run` names the services that have changed"),
    ("config --lock-image-digests", None, DIGESTS),
    ("config --models", None, "Coracle runs no models, so run the model's server as a service"),
    ("config --no-consistency", None, RAW_FILE),
    ("config --no-env-resolution", None, RAW_FILE),
    ("config --no-interpolate", None, RAW_FILE),
    ("config --no-normalize", None, RAW_FILE),
    ("config --no-path-resolution", None, RAW_FILE),
    ("config --resolve-image-digests", None, DIGESTS),
    ("config --variables", None, "--environment prints the values, and `config` warns of each variable without one"),
    ("cp --all", None, "copy to a container of `run` with `coracle -n PROJECT cp`"),
    ("cp --archive", Some('a'), "leave it out, because files keep their owners on the way in; `coracle compose exec -T SERVICE tar -cf - PATH` keeps them on the way out"),
    ("exec --privileged", None, "use `-u 0`, or set `privileged` in the file"),
    ("export --index", None, EXPORT),
    ("export --output", Some('o'), EXPORT),
    ("run --cap-add", None, CAPABILITIES),
    ("run --cap-drop", None, CAPABILITIES),
    ("run --env-from-file", None, "use -e, or set `env_file` in a second file, and add that with -f"),
    ("up --watch", Some('w'), "run `coracle compose up -d` after each edit"),
];

/// What to do instead of another verb.
pub fn alternative(verb: &str) -> Option<&'static str> {
    Some(match verb {
        "commit" | "publish" | "push" | "watch" => BUILD,
        "attach" => "use `coracle -n PROJECT attach deploy/SERVICE`",
        "events" => "use `coracle -n PROJECT events`",
        "stats" => "use `coracle -n PROJECT top pods`",
        "top" => {
            "use `coracle compose exec SERVICE ps`, or `coracle -n PROJECT top pods` for their load"
        }
        "volumes" => "use `coracle compose config --volumes`",
        "bridge" | "convert" => "use `coracle compose config --objects`",
        _ => return None,
    })
}

/// Parsing fails if one of the verb's flags is given.
#[derive(Debug, Default)]
pub struct RefusedFlags;

impl Args for RefusedFlags {
    fn augment_args(command: Command) -> Command {
        let verb = command.get_name().to_owned();
        command.args(FLAGS.iter().filter_map(|&(id, short, _)| {
            let long = id.strip_prefix(&verb)?.strip_prefix(" --")?;
            // It must not take the service's name for its value.
            let flag = Arg::new(id).long(long).short(short).require_equals(true);
            Some(flag.num_args(0..=1).overrides_with(id).hide(true))
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for RefusedFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let is_given = |id: &str| matches.ids().any(|given| given == id);
        match FLAGS.iter().find(|(id, ..)| is_given(id)) {
            Some((id, _, advice)) => Err(Error::raw(
                ErrorKind::UnknownArgument,
                format!("`{id}` is not supported: {advice}"),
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
    use super::super::{ComposeArgs, ComposeVerb};
    use super::*;

    /// The flags of Docker Compose 5.5.1. Each of the second column is tried in place of the `@`.
    #[rustfmt::skip]
    const DOCKER: &[(&str, &str)] = &[
        ("@ ps", "--all-resources --ansi=never --compatibility --dry-run --env-file=f -f=f --file=f --no-ansi --parallel=-1 --profile=p \
            --progress=quiet --project-directory=d -p=p --project-name=p --verbose --workdir=d"),
        ("@", "-v --version"),
        ("attach @ a", "--detach-keys=x --index=1 --no-stdin --sig-proxy"),
        ("bridge @", "convert"),
        ("build @", "--build-arg=A=b --builder=b --check --compress --force-rm -m=1g --memory=1g --no-cache --no-rm --parallel --print \
            --progress=plain --provenance=true --pull --push -q --quiet --sbom=true --ssh=default --with-dependencies"),
        ("commit @ a", "-a=x --author=x -c=x --change=x --index=1 -m=x --message=x -p --pause"),
        ("config @", "--environment --format=json --hash=* --images --lock-image-digests --models --networks --no-consistency \
            --no-env-resolution --no-interpolate --no-normalize --no-path-resolution -o=f --output=f --profiles -q --quiet \
            --resolve-image-digests --services --variables --volumes"),
        ("cp @ a:/x y", "--all -a --archive -L --follow-link --index=1"),
        ("create @", "--build --force-recreate --no-build --no-recreate --pull=always --pull=build --pull=policy --quiet-pull \
            --remove-orphans --scale=a=2 -y --yes"),
        ("down @ a", "--remove-orphans --rmi=all --rmi=local -t=1 --timeout=1 -v --volume --volumes"),
        ("events @", "--json --since=1h --until=1h"),
        ("exec @ a ls", "-d --detach -e=A --env=A -i --interactive --index=1 -T --no-tty --no-TTY --privileged -t --tty -u=0 --user=0 \
            -w=/ --workdir=/"),
        ("export @ a", "--index=1 -o=f --output=f"),
        ("images @", "--format=json -q --quiet"),
        ("kill @", "--remove-orphans -s=HUP --signal=SIGHUP"),
        ("logs @", "-f --follow --index=1 --no-color --no-log-prefix --since=1h --tail=all -t --timestamps --until=2026-01-01"),
        ("ls @", "-a --all --filter=name=a --format=json --format=table -q --quiet"),
        ("pause @", "a"),
        ("port @ a 80", "--index=1 --protocol=udp"),
        ("ps -q @", "-a --all --filter=status=running --format={{.Name}} --no-trunc --orphans --orphans=false -q --quiet --services \
            --status=paused --status=dead"),
        ("publish @ r", "--app --oci-version=1 --resolve-image-digests --with-env -y --yes"),
        ("pull @", "--ignore-buildable --ignore-pull-failures --include-deps --no-parallel --parallel --policy=missing -q --quiet"),
        ("push @", "--ignore-push-failures --include-deps -q --quiet"),
        ("restart @", "--no-deps -t=1 --timeout=1"),
        ("rm @", "-a --all -f --force -s --stop -v --volumes"),
        ("run @ a", "--build --cap-add=X --cap-drop=X -d --detach --entrypoint=sh -e=A --env=A --env-from-file=f -i --interactive -l=a=b \
            --label=a=b --name=n --no-deps -T --no-tty -p=1:1 --publish=1:1 --pull=never -q --quiet --quiet-build --quiet-pull \
            --remove-orphans --rm -P --service-ports -t --tty --use-aliases -u=0 --user=0 -v=a:/a --volume=a:/a -w=/ --workdir=/"),
        ("scale @ a=2", "--no-deps"),
        ("start @", "--wait --wait-timeout=1"),
        ("stats @", "-a --all --format=json --no-stream --no-trunc"),
        ("stop @", "-t=1 --timeout=1"),
        ("top @", "a"),
        ("unpause @", "a"),
        ("up @", "--abort-on-container-exit --abort-on-container-failure --always-recreate-deps --attach=a --attach-dependencies --build \
            -d --detach --exit-code-from=a --force-recreate --menu --menu=false --no-attach=a --no-build --no-color --no-deps \
            --no-log-prefix --no-recreate --no-start --pull=always --quiet-build --quiet-pull --remove-orphans -V --renew-anon-volumes \
            --scale=a=2 -t=1 --timeout=1 --timestamps --wait --wait-timeout=1 -w --watch -y --yes"),
        ("version @", "-f=json --format=pretty --short"),
        ("volumes @", "--format=json -q --quiet"),
        ("wait @ a", "--down-project"),
        ("watch @", "--no-up --prune --quiet"),
    ];

    fn parse(line: &str) -> Result<ComposeArgs, Error> {
        let command = ComposeArgs::augment_args(Command::new("compose"));
        let words = ["compose"].into_iter().chain(line.split(' '));
        ComposeArgs::from_arg_matches(&command.try_get_matches_from(words)?)
    }

    #[test]
    fn each_flag_of_docker_is_taken_or_refused_with_an_alternative() {
        for (pattern, flags) in DOCKER {
            for flag in flags.split_whitespace().chain(["--dry-run"]) {
                let line = pattern.replace('@', flag);
                match parse(&line).map(|args| args.verb) {
                    Ok(ComposeVerb::Other(words)) => {
                        assert!(alternative(&words[0]).is_some(), "{line}");
                    }
                    Ok(_) => {}
                    Err(_) if line == "--dry-run" => {}
                    Err(error) => {
                        let message = error.to_string();
                        assert!(message.contains("is not supported: "), "{line}: {message}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_refused_flag_fails_only_in_its_own_place() {
        for line in [
            "up -dw",
            "exec --privileged a ls",
            "run --cap-add X a",
            "config --hash *",
        ] {
            let error = parse(line).unwrap_err().to_string();
            assert!(error.contains("is not supported: "), "{error}");
        }
        for line in ["exec a tool --privileged", "ps --all", "up -d -d"] {
            parse(line).unwrap();
        }
    }
}
