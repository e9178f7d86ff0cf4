//! A real registry for images.

use super::background::Background;
use super::host::require_programs;
use super::{CommandResult, eventually, free_port, run, seen};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

/// User `tester` with the password `secret`, created with `htpasswd -nbB`.
const HTPASSWD: &str = "tester:$2y$05$PTDQVH1sGtA3co0vMXKvCub2PTXiVJQviDid4w2OQdOLu9j7XShuG\n";

/// Debian's docker-registry, by default on a loopback port.
pub struct Registry {
    process: Background,
    pub address: String,
    pub directory: tempfile::TempDir,
}

impl Registry {
    pub fn start() -> Registry {
        Registry::start_with(Ipv4Addr::LOCALHOST, false)
    }

    /// Starts a registry that requires the user `tester` with the password `secret`.
    pub fn start_private(host: Ipv4Addr) -> Registry {
        Registry::start_with(host, true)
    }

    fn start_with(host: Ipv4Addr, is_private: bool) -> Registry {
        let directory = tempfile::tempdir().expect("temporary directory");
        let passwords = directory.path().join("htpasswd");
        std::fs::write(&passwords, HTPASSWD).expect("passwords");
        let more = if is_private {
            format!(
                "auth: {{htpasswd: {{realm: test, path: {}}}}}\n",
                passwords.display()
            )
        } else {
            String::new()
        };
        let address = format!("{host}:{}", free_port());
        let settings = directory.path().join("registry.yml");
        let storage = directory.path().join("storage");
        std::fs::write(
            &settings,
            format!(
                "version: 0.1\nlog: {{accesslog: {{disabled: false}}}}\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: {address}}}\n{more}",
                storage.display()
            ),
        )
        .expect("settings");
        let log = std::fs::File::create(directory.path().join("registry.log")).expect("log");
        require_programs(&["docker-registry"]);
        let process = Command::new("docker-registry")
            .arg("serve")
            .arg(&settings)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("log"))
            .stderr(log)
            .spawn()
            .expect("docker-registry");
        assert!(
            eventually(|| seen(TcpStream::connect(&address)).is_ok()),
            "the registry does not listen"
        );
        Registry {
            process: Background(process),
            address,
            directory,
        }
    }

    /// While it is frozen, it answers nothing.
    pub fn set_frozen(&self, is_frozen: bool) {
        let signal = if is_frozen {
            Signal::SIGSTOP
        } else {
            Signal::SIGCONT
        };
        kill(Pid::from_raw(self.process.0.id().cast_signed()), signal).unwrap();
    }

    /// Number of blobs served so far, by the registry's access log.
    pub fn blobs_served(&self) -> usize {
        std::fs::read_to_string(self.directory.path().join("registry.log"))
            .expect("log")
            .lines()
            .filter(|line| line.contains("\"GET /v2/") && line.contains("/blobs/"))
            .count()
    }

    pub fn push(&self, archive: &Path, name: &str) -> CommandResult {
        run(Command::new("skopeo")
            .args(["copy", "--quiet", "--dest-tls-verify=false"])
            .arg("--dest-creds=tester:secret")
            .args([
                format!("docker-archive:{}", archive.display()),
                format!("docker://{}/{name}", self.address),
            ]))
        .must()
    }
}
