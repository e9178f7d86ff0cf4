//! `coracle kubeconfig`: prints the administrator's kubeconfig of the node on this host, or fetches one over SSH.

use crate::local_node;
use anyhow::Context;
use coracle_kubectl::Outcome;
use coracle_kubectl::print::output;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

/// sudo needs a terminal, which mixes its prompt with the output. So [`START_OF_TEXT`] precedes the kubeconfig.
const REMOTE_COMMAND: &str = r#"sh -c 'sudo=sudo; [ "$(id -u)" = 0 ] && sudo=; text=$($sudo coracle kubeconfig) && printf "\002%s\n" "$text"'"#;
const START_OF_TEXT: u8 = 2;
/// A kubeconfig has a few kilobytes.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, clap::Args)]
pub struct KubeconfigArgs {
    /// Fetch it from this server with ssh and sudo, which may ask for their passwords.
    #[arg(long, value_name = "[USER@]HOST")]
    ssh: Option<String>,
    /// Write it to this new file, which only you can read.
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
}

pub fn run(args: &KubeconfigArgs, data_dir: &Path) -> Outcome {
    if let Some(file) = &args.save {
        anyhow::ensure!(
            !file.try_exists()?,
            "{} exists; remove it, or name another file",
            file.display()
        );
    }
    anyhow::ensure!(
        args.ssh.is_none() || data_dir == Path::new(coracle_kubectl::DATA_DIR),
        "--ssh works only with the default data directory"
    );

    let text = match &args.ssh {
        Some(host) => {
            fetch(host).with_context(|| format!("cannot fetch the kubeconfig of {host}"))?
        }
        None => local_node::require(
            "kubeconfig",
            "add --ssh USER@HOST to fetch it from a server",
        )?
        .kubeconfig(data_dir)?,
    };
    match &args.save {
        Some(file) => coracle_host::replace_private(&std::path::absolute(file)?, text.as_bytes())
            .with_context(|| format!("cannot write {}", file.display()))?,
        None => output::write_bytes(text.as_bytes()),
    }
    Ok(ExitCode::SUCCESS)
}

fn fetch(host: &str) -> Result<String, anyhow::Error> {
    let mut ssh = Command::new("ssh")
        .args(["-t", "--", host, REMOTE_COMMAND])
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot run ssh")?;
    let session = ssh.stdout.take().context("ssh has no output")?;
    let text = after_prompts(
        BufReader::new(session.take(OUTPUT_BYTES_MAX)),
        &mut io::stderr(),
    );

    let status = ssh.wait()?;
    anyhow::ensure!(status.success(), "ssh has ended with {status}");
    let text = text?;
    anyhow::ensure!(!text.trim().is_empty(), "the server has printed none");
    Ok(text)
}

/// Shows the prompts and errors as they arrive, and returns the text after them.
fn after_prompts(mut session: impl BufRead, screen: &mut impl Write) -> io::Result<String> {
    for byte in session.by_ref().bytes() {
        match byte? {
            START_OF_TEXT => break,
            byte => screen.write_all(&[byte])?,
        }
    }
    Ok(io::read_to_string(session)?.replace('\r', ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prompt_is_shown_and_the_credentials_are_not() {
        let mut screen = Vec::new();
        let text = after_prompts(&b"password: \r\n\x02kind: Config\r\n"[..], &mut screen);
        assert_eq!(text.unwrap(), "kind: Config\n");
        assert_eq!(screen, b"password: \r\n");
    }
}
