//! One board with a Compose project that has direct binds.

use crate::backups::{RESTIC, write_restic_image};
use crate::common::{CommandResult, program, run};
use crate::lab::Lab;
use crate::services::clients::import_busybox;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

const PROJECT: &str = r"
name: home
services:
  app:
    image: test.local/busybox:1
    volumes: ['./data:/data', './app.conf:/app.conf', './site:/site:ro', 'db:/db', 'OUTSIDE:/outside']
    stop_grace_period: 1s
volumes: {db: }
";

pub struct Board {
    pub lab: Lab,
    files: TempDir,
}

impl Board {
    /// `outside` is the source of a bind that is no part of the project.
    pub fn start(outside: &str) -> Board {
        let board = Board {
            lab: Lab::cluster(1, 0),
            files: tempfile::tempdir().unwrap(),
        };
        import_busybox(&board.lab, &[0]);
        fs::create_dir_all(board.path("home/site")).unwrap();
        fs::write(
            board.path("home/compose.yaml"),
            PROJECT.replace("OUTSIDE", &board.path(outside).to_string_lossy()),
        )
        .unwrap();
        for file in ["home/app.conf", "home/site/index"] {
            fs::write(board.path(file), "one").unwrap();
        }
        board.compose("up -d --binds direct").must();
        board
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    pub fn text(&self, name: &str) -> String {
        self.path(name).to_string_lossy().into_owned()
    }

    /// Runs on the board, in the project's directory.
    pub fn command(&self, program: &str) -> Command {
        let mut command = self.lab.command_in(0, program);
        command
            .env("KUBECONFIG", self.lab.nodes[0].kubeconfig())
            .current_dir(self.path("home"));
        command
    }

    pub fn coracle(&self, arguments: &[&str]) -> CommandResult {
        run(self.command(&program().to_string_lossy()).args(arguments))
    }

    pub fn import_restic(&self) {
        write_restic_image(&self.text("image"));
        self.coracle(&["image", "import", &self.text("image")])
            .must();
    }

    /// Sets the schedule, and makes the first backup.
    pub fn back_up(&self) -> CommandResult {
        self.try_back_up().must()
    }

    pub fn try_back_up(&self) -> CommandResult {
        self.import_restic();
        fs::create_dir_all(self.path("stick")).unwrap();
        fs::write(self.path("password"), "sesame").unwrap();
        let line = format!(
            "volume backup data -n home --same-disk --image {RESTIC} --repository {} --password-file {}",
            self.text("stick"),
            self.text("password")
        );
        self.coracle(&line.split(' ').collect::<Vec<_>>())
    }

    pub fn compose(&self, line: &str) -> CommandResult {
        self.coracle(
            &["compose"]
                .into_iter()
                .chain(line.split(' '))
                .collect::<Vec<_>>(),
        )
    }

    #[track_caller]
    pub fn inside(&self, script: &str) -> String {
        self.coracle(&["compose", "exec", "app", "sh", "-ec", script])
            .must()
            .stdout
    }
}
