//! The node on this host. Only a node's program can read it, so the client refuses what needs it.

use anyhow::Context;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_records::join_token::JoinToken;
use coracle_records::join_token::text::Token;
use std::path::Path;
use std::sync::OnceLock;

/// Makes a token and its stored form, for the cluster that has this authority.
pub type MakeToken<'a> = &'a dyn Fn(&[u8]) -> Result<(Token, JoinToken), anyhow::Error>;

pub trait LocalNode: Sync {
    /// The version of this program, with its build.
    fn version(&self) -> String;

    /// `None`: the directory belongs to no node.
    fn name(&self, data_dir: &Path) -> Option<String>;

    /// Connects to an agent's replica, or to a server's own store, which may be behind the leader's.
    fn session(&self, args: &ClientArgs) -> Result<Session, anyhow::Error>;

    /// The administrator's kubeconfig, for use on another computer.
    fn kubeconfig(&self, data_dir: &Path) -> Result<String, anyhow::Error>;

    /// Lets a replicated volume go on with this node's copy.
    fn recover_volume(&self, data_dir: &Path, name: &str, force: bool)
    -> Result<(), anyhow::Error>;

    /// Adds a token to the seed of a cluster, and creates the seed if it is missing.
    fn add_to_seed(&self, seed: &Path, make_token: MakeToken) -> Result<Token, anyhow::Error>;

    /// Says why backups in the directory would be lost together with the node's data.
    fn disk_warning(
        &self,
        directory: &Path,
        data_dir: &Path,
    ) -> Result<Option<String>, anyhow::Error>;
}

static INSTALLED: OnceLock<&dyn LocalNode> = OnceLock::new();

pub fn install(node: &'static dyn LocalNode) {
    INSTALLED.get_or_init(|| node);
}

/// `None` in the client.
pub(crate) fn get() -> Option<&'static dyn LocalNode> {
    INSTALLED.get().copied()
}

/// `command` is what needs the node, and `instead` what the client can do.
pub(crate) fn require(
    command: &str,
    instead: &str,
) -> Result<&'static dyn LocalNode, anyhow::Error> {
    get().with_context(|| refusal(command, instead))
}

/// What the client answers to a `command` that needs a node.
pub fn refusal(command: &str, instead: &str) -> String {
    format!("`coracle {command}` runs on a board, and this program is only the client; {instead}")
}

pub(crate) fn name(data_dir: &Path) -> Option<String> {
    get()?.name(data_dir)
}

pub(crate) fn session(args: &ClientArgs) -> Result<Session, anyhow::Error> {
    require("get --local", "leave --local out to ask the cluster")?.session(args)
}
