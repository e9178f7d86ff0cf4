//! The requests that `board.sh` serves, and their answers as types.

use super::packages::{Download, progress_bar};
use super::ssh::{Answers, Connection};
use anyhow::{Context, ensure};
use serde::Deserialize;
use std::io::Read;
use std::time::Duration;

const CHUNK_BYTES: usize = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, clap::ValueEnum)]
pub enum Role {
    Server,
    Agent,
    #[value(skip)]
    Witness,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Role::Server => "server",
            Role::Agent => "agent",
            Role::Witness => "witness",
        }
    }
}

/// The node that a board has.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    pub node_name: String,
    pub role: Role,
    /// The certificate authorities that it trusts, in PEM.
    #[serde(skip)]
    pub authorities: String,
}

/// What a board is like before any change.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// The file that the install script takes on this board.
    pub package: String,
    pub member: Option<Member>,
    /// Whether a node runs, or its service tries to start one.
    pub is_started: bool,
    /// The process of another Kubernetes distribution.
    pub other_kubelet: Option<String>,
    /// The cluster to which an interrupted run was adding this board.
    pub unfinished: Option<String>,
    pub boot_id: String,
}

pub struct Installed {
    pub needs_reboot: bool,
}

pub struct Board(Connection);

impl Board {
    pub async fn connect(destination: &str) -> Result<Board, anyhow::Error> {
        Connection::open(destination).await.map(Board)
    }

    pub async fn upload(&mut self, mut download: Download) -> Result<(), anyhow::Error> {
        let bytes = download.file.metadata()?.len();
        let arguments = [download.name.as_str(), &bytes.to_string()];
        self.0.request("receive", &arguments).await?;

        let bar = progress_bar("Sending", &download.name, Some(bytes));
        let mut content = (&mut download.file).take(bytes);
        let mut buffer = vec![0; CHUNK_BYTES];
        while content.limit() > 0 {
            let length = content.read(&mut buffer)?;
            ensure!(length > 0, "{} has changed meanwhile", download.name);
            self.0
                .send(buffer.get(..length).unwrap_or_default())
                .await?;
            bar.inc(length as u64);
        }

        self.0.answers().await.map(drop)
    }

    /// Needs the install script and the checksums on the board.
    pub async fn inspect(&mut self, flags: &[String]) -> Result<Facts, anyhow::Error> {
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let mut answers = self.0.request("inspect", &flags).await?;
        Ok(Facts {
            package: required(&mut answers, "package")?,
            member: member(&mut answers)?,
            is_started: answers.contains_key("started"),
            other_kubelet: answers
                .remove("other-kubelet")
                .filter(|name| !name.is_empty()),
            unfinished: answers.remove("unfinished"),
            boot_id: required(&mut answers, "boot-id")?,
        })
    }

    pub async fn member(&mut self) -> Result<Member, anyhow::Error> {
        let mut answers = self.0.request("identify", &[]).await?;
        member(&mut answers)?.context("the board has no node")
    }

    /// Records on the board that it is being added to this cluster, until [`Board::finish`] or [`Board::reboot`].
    pub async fn begin(&mut self, cluster: &str) -> Result<(), anyhow::Error> {
        self.0.request("begin", &[cluster]).await.map(drop)
    }

    /// Runs the install script, which waits for the node's start for `timeout`.
    pub async fn install(
        &mut self,
        flags: &[String],
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Installed, anyhow::Error> {
        let seconds = timeout.as_secs().to_string();
        let mut arguments = vec![token.unwrap_or_default(), &seconds];
        arguments.extend(flags.iter().map(String::as_str));

        let answers = self.0.request("install", &arguments).await?;
        Ok(Installed {
            needs_reboot: answers.contains_key("reboot"),
        })
    }

    pub async fn kubeconfig(&mut self) -> Result<String, anyhow::Error> {
        let mut answers = self.0.request("kubeconfig", &[]).await?;
        Ok(required(&mut answers, "kubeconfig")? + "\n")
    }

    pub async fn finish(mut self) -> Result<(), anyhow::Error> {
        self.0.request("finish", &[]).await?;
        self.0.close().await
    }

    pub async fn reboot(mut self) -> Result<(), anyhow::Error> {
        self.0.request("reboot", &[]).await?;
        self.0.close().await
    }
}

fn required(answers: &mut Answers, name: &str) -> Result<String, anyhow::Error> {
    let answer = answers.remove(name).filter(|text| !text.is_empty());
    answer.with_context(|| format!("the board has not told its {name}"))
}

fn member(answers: &mut Answers) -> Result<Option<Member>, anyhow::Error> {
    let Some(membership) = answers.remove("membership") else {
        return Ok(None);
    };
    let member = serde_json::from_str(&membership)
        .context("the board has a node, whose cluster.json is damaged")?;
    Ok(Some(Member {
        authorities: required(answers, "authorities")?,
        ..member
    }))
}
