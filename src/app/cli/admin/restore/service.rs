//! This board's node: its configuration, and its start by the service or in place of this command.

use crate::Cli;
use crate::admin::configure::flags;
use crate::admin::configure::service::ServiceManager;
use crate::admin::service_file::{self, FILE};
use crate::admin::up::folders::CONFIG_DIR;
use anyhow::{Context, ensure};
use clap::{CommandFactory, Parser};
use coracle_client::Client;
use coracle_cluster_backup::RestoredFiles;
use coracle_host::if_found;
use coracle_kubectl::DATA_DIR;
use coracle_repository::Snapshot;
use coracle_upgrade::node::{node_process, own_client};
use coracle_verbs::switches;
use std::ffi::OsString;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The service's options of the server that took the snapshot.
const PREVIOUS_OPTIONS: &str = "options.previous";
/// That server's file of `--config`, as on a prepared card.
const PREVIOUS_CONFIG: &str = "coracle.toml.previous";

pub struct Node {
    data_dir: PathBuf,
    /// `None`: no service is installed for this data directory.
    manager: Option<ServiceManager>,
    was_running: bool,
    /// More flags of `coracle up`.
    flags: Vec<String>,
}

impl Node {
    /// Fails if the node could not start as a server afterwards.
    pub fn find(data_dir: &Path, flags: &[String]) -> Result<Node, anyhow::Error> {
        let mut flags = flags.to_vec();
        if let Some(key) = coracle_store::key_encryption_key::key_file() {
            let key = std::path::absolute(key)?;
            flags.push(format!("--secrets-key={}", key.display()));
        }

        let is_usual = data_dir == Path::new(DATA_DIR);
        let manager = ServiceManager::detect().ok();
        let node = Node {
            data_dir: data_dir.to_owned(),
            manager: manager.filter(|manager| is_usual && manager.has_service()),
            was_running: node_process(data_dir).is_ok(),
            flags,
        };

        if node.manager.is_some() {
            let text = node.options(None)?;
            service_file::parse(&text)?;
            ensure!(
                !flags::joins(&text),
                "this board's service would join a cluster; remove that from /{FILE}"
            );
        } else {
            ensure!(!node.was_running, "the node is running; stop it first");
            Cli::try_parse_from(switches::expand(node.command_line(), Cli::command))?;
        }
        Ok(node)
    }

    /// A node in another data directory shares the host's configuration with others, so its files stay apart.
    pub fn config_dir(&self) -> &Path {
        if self.data_dir == Path::new(DATA_DIR) {
            Path::new(CONFIG_DIR)
        } else {
            &self.data_dir
        }
    }

    /// The service's file, with the given flags and those of the `previous` one that hold on any board.
    fn options(&self, previous: Option<&str>) -> Result<String, anyhow::Error> {
        let read = if_found(fs::read_to_string(Path::new("/").join(FILE)));
        let text = read.with_context(|| format!("cannot read /{FILE}"))?;
        let mut text = text.unwrap_or_default();

        let inherited = previous.map(|previous| flags::inherit(previous, &text));
        for words in [&inherited.unwrap_or_default().words, &self.flags] {
            if !words.is_empty() {
                text = flags::edit(&text, words)?;
            }
        }
        Ok(text)
    }

    /// Says which files have come back, and gives the service its flags.
    pub fn adopt_files(
        &self,
        files: &RestoredFiles,
        snapshot: &Snapshot,
    ) -> Result<(), anyhow::Error> {
        if !files.written.is_empty() {
            let (count, directory) = (files.written.len(), self.config_dir().display());
            println!(
                "Restored {count} configuration files of {} into {directory}.",
                snapshot.node
            );
        }
        for path in &files.kept {
            println!(
                "{} differs from the backup's, and stays as it is.",
                path.display()
            );
        }
        for omitted in &snapshot.omitted_files {
            println!("The backup lacks {omitted}.");
        }
        let config = self.config_dir().join(PREVIOUS_CONFIG);
        if config.exists() {
            println!(
                "The settings in {} are not applied. Give the node those that suit this board.",
                config.display()
            );
        }
        if self.manager.is_none() {
            return Ok(());
        }

        let previous_file = self.config_dir().join(PREVIOUS_OPTIONS);
        let previous = if_found(fs::read_to_string(&previous_file))?;
        let text = self.options(previous.as_deref())?;
        service_file::parse(&text)?;

        // The file may be a link to another partition.
        let path = Path::new("/").join(FILE);
        let before = if_found(fs::read_to_string(&path))?.unwrap_or_default();
        if text != before {
            let path = if_found(path.canonicalize())?.unwrap_or(path);
            fs::create_dir_all(CONFIG_DIR)?;
            coracle_host::replace_private(&path, text.as_bytes())
                .with_context(|| format!("cannot write /{FILE}"))?;
            flags::changes(&before, &text).print();
        }

        let left_out = flags::inherit(&previous.unwrap_or_default(), &text).left_out;
        if !left_out.is_empty() {
            println!(
                "These flags of {} may not suit this board: --{}. `coracle configure` sets them.",
                previous_file.display(),
                left_out.join(", --")
            );
        }
        Ok(())
    }

    pub fn stop(&self) -> Result<(), anyhow::Error> {
        Ok(self.manager.map_or(Ok(()), ServiceManager::stop)?)
    }

    /// After a restore that has failed, the node goes on with its previous store.
    pub fn undo_stop(&self) {
        if let Some(manager) = self.manager.filter(|_| self.was_running)
            && let Err(error) = manager.start()
        {
            eprintln!("Warning: {error}");
        }
    }

    /// Returns a client of the node. Without a service, this process becomes the node.
    pub async fn start(&self) -> Result<Client, anyhow::Error> {
        let Some(manager) = self.manager else {
            println!(
                "No service is installed, so the node runs here. In another terminal, `coracle restore` shows its progress."
            );
            coracle_kubectl::print::output::finish()?;
            let mut node = Command::new(std::env::current_exe()?);
            let error = node.args(self.command_line().into_iter().skip(1)).exec();
            return Err(error).context("cannot start the node");
        };

        println!("Starting the node. It goes on with the restore if this command ends.");
        manager.enable()?;
        manager.restart(&self.data_dir).await?;
        own_client(&self.data_dir)?.context("the node has not started as a server")
    }

    fn command_line(&self) -> Vec<OsString> {
        let mut line: Vec<OsString> = ["coracle", "up", "--data-dir"].map(OsString::from).into();
        line.push(self.data_dir.clone().into());
        line.extend(self.flags.iter().map(OsString::from));
        line
    }
}
