//! One board: a root shell on it, its power and its network cable.

use crate::inventory::Entry;
use crate::ports::free_port;
use crate::ran::{CommandResult, run, run_with_input};
use serde_json::Value;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Shell functions that every script on a board can use.
const SHELL_FUNCTIONS: &str = concat!(
    include_str!("../../cross/board/words.sh"),
    include_str!("board.sh")
);
/// Reads a script from standard input and runs it as root, with no input of its own.
const SHELL: &str = "mkdir -p /var/tmp/coracle-hil; script=$(cat); [ \"$(id -u)\" = 0 ] || sudo='sudo -n'; $sudo sh -c \"$script\" < /dev/null";
/// How long a board may take to boot and accept SSH.
const BOOT_TIMEOUT: Duration = Duration::from_mins(5);
const LOGIN_ADVICE: &str = "`ssh USER@HOST sudo -n true` must work without a question: see docs/develop/testing.md#tests-on-boards";

pub struct Board {
    pub entry: Entry,
    /// Architecture as `cross/build.sh` names it.
    pub arch: String,
}

impl Board {
    /// Waits until the board accepts SSH, and finds out its architecture.
    ///
    /// # Errors
    /// The board does not answer in time.
    pub fn open(entry: Entry) -> Result<Board, String> {
        let mut board = Board {
            entry,
            arch: String::new(),
        };
        board.await_answer()?;
        let machine = board.sh("uname -m").stdout;
        let arch = match machine.trim() {
            "armv7l" | "armv8l" => "armv7",
            "armv6l" => "armv6",
            other => other,
        };
        arch.clone_into(&mut board.arch);
        Ok(board)
    }

    /// Waits until the board accepts SSH.
    pub fn await_answer(&self) -> Result<(), String> {
        let start = Instant::now();
        loop {
            let tried = self.sh("true");
            if tried.ok {
                return Ok(());
            }
            if tried.stderr.contains("sudo:")
                || tried.stderr.contains("Host key verification failed")
            {
                return Err(format!(
                    "{}: {}\n{LOGIN_ADVICE}",
                    self.entry.name,
                    tried.stderr.trim()
                ));
            }
            if start.elapsed() > BOOT_TIMEOUT {
                let (name, seconds) = (&self.entry.name, BOOT_TIMEOUT.as_secs());
                let message = tried.stderr.trim();
                let console = self.console();
                return Err(format!(
                    "{name} does not answer within {seconds} s: {message}\n{LOGIN_ADVICE}\n{console}"
                ));
            }
            std::thread::sleep(Duration::from_millis(500));
        }
    }

    fn ssh(&self, command: &str) -> Command {
        let mut ssh = self.ssh_with(&[]);
        ssh.arg(command);
        ssh
    }

    fn ssh_with(&self, options: &[&str]) -> Command {
        let mut ssh = Command::new("ssh");
        // All commands share one connection, because a handshake takes a small board a second. Keepalives detect a dead
        // connection.
        ssh.args(["-o", "BatchMode=yes", "-o", "ConnectTimeout=10"])
            .args(["-o", "ControlMaster=auto", "-o", "ControlPersist=60"])
            .args(["-o", "ServerAliveInterval=5", "-o", "LogLevel=ERROR"])
            .arg("-o")
            .arg(format!(
                "ControlPath=/tmp/coracle-hil-{}-%C",
                std::process::id()
            ))
            .args(options)
            .args(&self.entry.ssh);
        ssh
    }

    /// Runs a script as root. It can use the functions of words.sh and board.sh.
    pub fn sh(&self, script: &str) -> CommandResult {
        run_with_input(
            &mut self.ssh(SHELL),
            &format!("{SHELL_FUNCTIONS}\n{script}"),
        )
    }

    /// Runs a script and returns its output. Panics with all output if it fails.
    #[track_caller]
    pub fn output_of(&self, script: &str) -> String {
        let ran = self.sh(script);
        assert!(ran.ok, "{}\n{}", ran.stderr.trim(), ran.stdout.trim());
        ran.stdout.trim().to_owned()
    }

    /// An object of the cluster, read through this board's API.
    #[track_caller]
    pub fn object(&self, named: &str) -> Value {
        let text = self.output_of(&format!("coracle get {named} -o json"));
        serde_json::from_str(&text).expect("JSON")
    }

    /// Starts a script whose output is read while it runs.
    pub fn start(&self, script: &str) -> Child {
        let mut ssh = self.ssh(SHELL);
        let mut child = ssh
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut input = child.stdin.take().unwrap();
        input
            .write_all(format!("{SHELL_FUNCTIONS}\n{script}").as_bytes())
            .unwrap();
        child
    }

    /// Copies a file to the board, into the directory where scripts start.
    pub fn send(&self, file: &Path, name: &str) {
        let command = format!("mkdir -p /var/tmp/coracle-hil && cat > /var/tmp/coracle-hil/{name}");
        let mut ssh = self.ssh(&command);
        let sent = ssh.stdin(File::open(file).unwrap()).status().unwrap();
        assert!(sent.success(), "{} cannot be sent", file.display());
    }

    /// Forwards a local port to one of the board's, as long as the SSH connection lasts. Returns the local port.
    pub fn forward(&self, port: u16) -> u16 {
        let here = free_port();
        let forward = format!("127.0.0.1:{here}:127.0.0.1:{port}");
        run(&mut self.ssh_with(&["-O", "forward", "-L", &forward])).must();
        here
    }

    /// Whether it has a node's data or settings, which the removal at the end would delete.
    pub fn is_node(&self) -> bool {
        self.output_of("if [ -e /var/lib/coracle ] || [ -e /etc/coracle ]; then echo yes; fi")
            == "yes"
    }

    pub fn reboot(&self) {
        const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";
        let before = self.output_of(BOOT_ID);
        // The connection may end before the command does.
        let _ = self.sh("reboot");

        let start = Instant::now();
        loop {
            let now = self.sh(BOOT_ID);
            if now.ok && now.stdout.trim() != before {
                return;
            }
            assert!(
                start.elapsed() < BOOT_TIMEOUT,
                "it has not come back from a reboot: {}",
                now.stderr
            );
            std::thread::sleep(Duration::from_secs(2));
        }
    }

    /// Cuts the board's power without a shutdown.
    pub fn power_off(&self) {
        run_switch(self.entry.power_off.as_ref());
        // Otherwise commands hang on the dead connection until its keepalives fail.
        let _ = run(&mut self.ssh_with(&["-O", "exit"]));
    }

    /// Restores the power and waits until the board accepts SSH.
    pub fn power_on(&self) {
        run_switch(self.entry.power_on.as_ref());
        if let Err(error) = self.await_answer() {
            panic!("{error}");
        }
    }

    /// The end of the board's console output, if the inventory has a command for it.
    pub fn console(&self) -> String {
        let command = self.entry.console.as_ref();
        command.map_or_else(String::new, |command| {
            run(Command::new("sh").args(["-c", command])).stdout
        })
    }
}

/// Runs one of the inventory's commands on the test machine.
#[track_caller]
pub fn run_switch(command: Option<&String>) {
    let command = command.expect("a case that needs it is not run without it");
    run(Command::new("sh").args(["-c", command])).must();
}
