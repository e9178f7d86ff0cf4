//! `coracle release`: builds signed releases for sites.

use crate::command_line::client_verb;
use clap::Subcommand;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct ReleaseArgs {
    #[command(subcommand)]
    verb: ReleaseVerb,
}

#[derive(Debug, Subcommand)]
enum ReleaseVerb {
    #[command(flatten)]
    Publish(Box<super::release_publish::Verb>),
    #[command(flatten)]
    Site(super::release_site::Verb),
}

pub fn run(args: ReleaseArgs, client: ClientArgs) -> Outcome {
    match args.verb {
        ReleaseVerb::Publish(verb) => {
            client_verb(Box::pin(super::release_publish::run(*verb, client)))
        }
        ReleaseVerb::Site(verb) => client_verb(super::release_site::run(verb, client)),
    }
}

/// Parses a duration, or a number of seconds.
pub fn seconds<const MIN: u64>(text: &str) -> Result<u64, anyhow::Error> {
    let seconds = match text.parse() {
        Ok(seconds) => seconds,
        Err(_) => coracle_object::duration::parse_non_negative_ms(text)
            .map_err(anyhow::Error::msg)?
            .unsigned_abs()
            .div_ceil(1000),
    };
    anyhow::ensure!(
        (MIN..=u32::MAX.into()).contains(&seconds),
        "it must be between {MIN} and {} seconds",
        u32::MAX
    );
    Ok(seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_a_duration_or_seconds() {
        let parsed = ["600", "10m", "1ms", "0", "-1s", "soon", "4294967296"]
            .map(|text| seconds::<1>(text).ok());
        assert_eq!(
            parsed,
            [Some(600), Some(600), Some(1), None, None, None, None]
        );
    }
}
