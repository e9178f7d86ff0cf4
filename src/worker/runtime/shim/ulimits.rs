//! Keeps the limits that Pod Security takes as harmless within those that containers have on this host.

use crate::Rlimit;
use crate::own_capabilities::is_held;
use coracle_records::compose::ULIMITS;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};

/// Those whose usual limit is above zero.
const RESOURCES: [(&str, Resource); 13] = [
    ("core", Resource::RLIMIT_CORE),
    ("cpu", Resource::RLIMIT_CPU),
    ("data", Resource::RLIMIT_DATA),
    ("fsize", Resource::RLIMIT_FSIZE),
    ("locks", Resource::RLIMIT_LOCKS),
    ("memlock", Resource::RLIMIT_MEMLOCK),
    ("msgqueue", Resource::RLIMIT_MSGQUEUE),
    ("nofile", Resource::RLIMIT_NOFILE),
    ("nproc", Resource::RLIMIT_NPROC),
    ("rss", Resource::RLIMIT_RSS),
    ("rttime", Resource::RLIMIT_RTTIME),
    ("sigpending", Resource::RLIMIT_SIGPENDING),
    ("stack", Resource::RLIMIT_STACK),
];

/// capabilities(7)
const CAP_SYS_RESOURCE: usize = 24;
const FILES_MAX_FILE: &str = "/proc/sys/fs/nr_open";

/// Fails if the kernel would refuse one of the limits.
pub fn check(limits: &[Rlimit]) -> Result<(), String> {
    let unreadable = |error| format!("reading the limits of the host: {error}");
    let mut limits = limits.to_vec();
    keep_within_host(&mut limits).map_err(unreadable)?;

    for (name, resource) in RESOURCES {
        let full_name = format!("RLIMIT_{}", name.to_ascii_uppercase());
        let Some(limit) = limits.iter().find(|limit| limit.resource == full_name) else {
            continue;
        };
        let (_, inherited) = getrlimit(resource).map_err(unreadable)?;
        let most = if inherited != RLIM_INFINITY && !is_held(CAP_SYS_RESOURCE) {
            inherited
        } else if name == "nofile" {
            files_max()?
        } else {
            u64::MAX
        };
        if limit.hard > most {
            return Err(format!("the ulimit {name} cannot exceed {most}"));
        }
    }
    Ok(())
}

fn files_max() -> Result<u64, String> {
    let text = std::fs::read_to_string(FILES_MAX_FILE);
    let text = text.map_err(|error| format!("reading {FILES_MAX_FILE}: {error}"))?;
    let number = text.trim().parse();
    number.map_err(|error| format!("{FILES_MAX_FILE}: {error}"))
}

/// Containers inherit the limits of this process.
pub fn keep_within_host(limits: &mut [Rlimit]) -> nix::Result<()> {
    for limit in limits {
        let name = limit
            .resource
            .trim_start_matches("RLIMIT_")
            .to_ascii_lowercase();
        let Some((_, resource)) = RESOURCES.iter().find(|(known, _)| *known == name) else {
            continue;
        };
        let (_, inherited) = getrlimit(*resource)?;
        if inherited != RLIM_INFINITY {
            lower(limit, &name, inherited);
        }
    }
    Ok(())
}

/// A limit above the usual one stays, because only a privileged namespace admits it.
fn lower(limit: &mut Rlimit, name: &str, inherited: u64) {
    if ULIMITS
        .iter()
        .any(|(known, usual)| *known == name && limit.hard <= *usual)
    {
        limit.hard = limit.hard.min(inherited);
        limit.soft = limit.soft.min(inherited);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_limit_that_baseline_refuses_exceeds_the_host() {
        for (name, asked, expected) in [
            ("nproc", u64::MAX, 96_345),
            ("nproc", 100, 100),
            ("nofile", 1 << 20, 96_345),
            ("memlock", u64::MAX, u64::MAX),
        ] {
            let mut limit = Rlimit {
                resource: String::new(),
                soft: asked,
                hard: asked,
            };
            lower(&mut limit, name, 96_345);
            assert_eq!((limit.soft, limit.hard), (expected, expected), "{name}");
        }
    }

    #[test]
    fn every_limit_that_baseline_admits_is_known() {
        let admitted = ULIMITS.iter().filter(|(_, usual)| *usual > 0);
        assert!(
            admitted
                .map(|(name, _)| *name)
                .eq(RESOURCES.map(|(name, _)| name))
        );
    }
}
