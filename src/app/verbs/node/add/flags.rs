//! The flags of `coracle up` for a board: the user's, and those that this command sets.

use super::plan::Plan;
use anyhow::bail;

/// Flags that the install script would take for its own, or that would change which cluster the board is in.
pub fn check(flags: &[String]) -> Result<(), anyhow::Error> {
    for flag in flags.iter().map(|flag| name(flag)) {
        match flag {
            "--role" | "--from" => bail!("put {flag} before the `--`"),
            "--token" => bail!("leave out --token: this command creates one"),
            "--config" => bail!(
                "--config could name another cluster; set it afterwards, with `sudo coracle configure` on the board"
            ),
            "--no-start" | "--unattended" | "--inspect" | "--help" | "-h" => {
                bail!("{flag} is no setting of a node")
            }
            _ => {}
        }
    }
    Ok(())
}

pub fn names_server(flags: &[String]) -> bool {
    flags.iter().any(|flag| name(flag) == "--join")
}

/// A new node always gets a flag, because the install script would otherwise keep those of an earlier node.
pub fn for_plan(plan: Plan, servers: &[String], given: &[String]) -> Vec<String> {
    let mut flags = match plan {
        Plan::StartCluster => vec!["--role", "server"],
        Plan::Join(role) => vec!["--role", role.name()],
        Plan::Resume | Plan::Repeat => Vec::new(),
    };
    if !names_server(given) {
        flags.extend(servers.iter().flat_map(|server| ["--join", server]));
    }

    flags.extend(given.iter().map(String::as_str));
    flags.into_iter().map(str::to_owned).collect()
}

fn name(flag: &str) -> &str {
    flag.split_once('=').map_or(flag, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::super::board::Role;
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn the_scripts_own_options_are_refused() {
        assert!(check(&words("--ingress --node-label role=--token")).is_ok());
        for flags in ["--ingress --no-start", "--from /tmp", "--config=/a"] {
            assert!(check(&words(flags)).is_err(), "{flags}");
        }

        let refusal = check(&words("--token=K1::a.secret")).unwrap_err();
        assert!(!refusal.to_string().contains("secret"));
    }

    #[test]
    fn the_users_server_replaces_ours() {
        let agent = Plan::Join(Role::Agent);
        for (plan, servers, given, expected) in [
            (Plan::StartCluster, "", "", "--role server"),
            (agent, "a b", "-x", "--role agent --join a --join b -x"),
            (agent, "a b", "--join=c:1", "--role agent --join=c:1"),
            (Plan::Repeat, "", "--ingress", "--ingress"),
        ] {
            let flags = for_plan(plan, &words(servers), &words(given));
            assert_eq!(flags, words(expected));
        }
    }
}
