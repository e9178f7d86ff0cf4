//! Reports of a simulated board. Every planted secret contains `zq`.

use super::redact::HIDDEN;
use super::*;
use coracle_diagnosis::cluster::ClusterStatus;
use proptest::prelude::*;
use std::fs;
use std::io::Read;
use std::process::{Command, Stdio};
use tempfile::TempDir;

const LONG_TIMEOUT: Duration = Duration::from_mins(10);
const LOG: &str = r#"INFO crate::admin::up: the node is up node="boat"
WARN refused zqjoin, zqhub, zqconfig, zqlabel, zqstray, zqfuture, zqargument and zqvariable
WARN the proxy refuses zqproxy; the registry refuses zq registry zq and zqdocker
WARN cannot call https://zq.example/hooks/zq: timed out
WARN cannot reach user:zq@proxy.example or /hook?id=zq
WARN an old one, Kzq2aaaaaaaaaaaaaaaaaaaaaa::zqcdef.zqaaaaaaaaaaaaaaaaaaaaaaaa, has expired
WARN sent Bearer zq
WARN ran coracle up --hub-token zq
WARN body {"Password":"zq zq"}
WARN wlan0 ssid=zq psk=zq
error: invalid value 'zq zq' for a flag
3 | tokn = zq
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgzq/zq+zq
12:00 DEBUG hyper: zq
"#;

struct Board {
    root: TempDir,
    host: Arc<Host>,
}

impl Board {
    fn with(files: &[(&str, &str)]) -> Board {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }

        let client = ClientArgs {
            kubeconfig: Some(root.path().join("data/admin.kubeconfig")),
            context: None,
            namespace: None,
            data_dir: root.path().join("data"),
            impersonation: Default::default(),
        };
        let host = Arc::new(Host {
            root: root.path().to_owned(),
            client,
        });
        Board { root, host }
    }

    fn report(&self) -> String {
        collect(&self.host, &SECTIONS, LONG_TIMEOUT).replace(self.root.path().to_str().unwrap(), "")
    }
}

fn assert_shows_only(report: &str, expected: &[&str]) {
    assert!(!report.contains("zq"), "a secret in\n{report}");
    for text in expected {
        assert!(report.contains(text), "no {text:?} in\n{report}");
    }
}

#[test]
fn no_planted_secret_is_reported() {
    let board = Board::with(&[
        (
            "etc/coracle/options",
            "# zq\nCORACLE_TOKEN=zqjoin\nhttps_proxy=http://me:zqproxy@proxy.example\nzq=zq\n\
             CORACLE_OPTIONS=\"--role agent zqstray --hub-token=zqhub --future zqfuture --config /boot/board.toml\"",
        ),
        (
            "boot/board.toml",
            "token = 'zqconfig'\nnode-name = 'boat'\nnode-label = ['zqlabel']\njoin = 'me:zq@server'\n\
             release-channel = 'https://example.org/zq'",
        ),
        (
            "etc/coracle/registries.yaml",
            "auth:\n  password: zq registry zq # ours",
        ),
        ("data/config.json", r#"{"auths":{"a":{"auth":"zqdocker"}}}"#),
        ("data/admin.kubeconfig", "users: zq"),
        ("data/identity/key.pem", "zq"),
        ("etc/wpa_supplicant/wpa_supplicant.conf", "psk=zq"),
        ("boot/cmdline.txt", "rw wifi=zq"),
        (
            "proc/cmdline",
            "zq cgroup_enable=memory wifi=\"a psi=zq\" ds=nocloud;s=zq",
        ),
        ("proc/cpuinfo", "Revision\t: a02082\nSerial\t: zq"),
        ("proc/device-tree/model", "Raspberry Pi 3 Model B\0"),
        (
            "proc/self/mounts",
            "/dev/zq / ext4 rw,zq 0 0\n//zq /boot cifs password=zq 0 0",
        ),
        ("sys/block/mmcblk0/device/name", "SC16G"),
        ("sys/block/mmcblk0/device/serial", "zq"),
        ("var/log/coracle.log", LOG),
    ]);
    let mut node = Command::new("/bin/sh")
        .args([
            "-c",
            "exec 3>lock; echo; read line",
            "up",
            "--token",
            "zqargument",
            "--bridge",
            "pods0",
        ])
        .env_clear()
        .env("CORACLE_HUB_TOKEN", "zqvariable")
        .current_dir(&board.host.client.data_dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    node.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

    let report = board.report();
    node.wait().unwrap();

    assert_shows_only(
        &report,
        &[
            "Raspberry Pi 3 Model B\n",
            "a02082",
            "SC16G",
            "cgroup_enable=memory (3 parameters hidden)",
            "mounted on /: ext4, rw",
            "--role agent",
            "--node-name boat",
            "--bridge pods0",
            "--token [hidden]",
            "https_proxy is set",
            "the node is up node=\"boat\"",
            "cannot call [hidden] timed out",
        ],
    );
}

#[test]
fn a_damaged_config_file_is_not_quoted() {
    let board = Board::with(&[
        (
            "etc/coracle/options",
            "CORACLE_OPTIONS=--config=/board.toml",
        ),
        ("board.toml", "tokn zq"),
        ("var/log/coracle.log", "cannot parse tokn zq"),
    ]);
    assert_shows_only(
        &board.report(),
        &["not valid TOML", "cannot parse [hidden]"],
    );
}

#[test]
fn messages_of_applications_and_wifi_are_left_out() {
    let problem = serde_json::json!({"code": "PodFails", "severity": "act", "title": "zq", "reasons": ["zq"]});
    let status = ClusterStatus {
        problems: vec![serde_json::from_value(problem).unwrap()],
        ..ClusterStatus::default()
    };
    assert_shows_only(&cluster::summary(&status), &["Act: PodFails"]);

    assert!(logs::has_kernel_topic(
        "[  4.1] mmc0: timeout waiting for hardware interrupt"
    ));
    assert!(!logs::has_kernel_topic(
        "[  0.0] Kernel command line: root=/dev/mmcblk0p2 zq"
    ));
    assert!(!logs::has_kernel_topic("[  9.0] wlan0: associated with zq"));
}

#[test]
fn a_bare_host_says_what_is_missing_and_stays_bare() {
    let board = Board::with(&[]);
    assert_shows_only(
        &board.report(),
        &[
            "running node: none",
            "not read: there is no usable kubeconfig",
            "not read: dmesg is not installed",
            "/var/log/coracle.log: not read",
        ],
    );
    assert_eq!(board.root.path().read_dir().unwrap().count(), 0);
}

#[test]
fn endless_sources_are_cut_off() {
    let log = format!("{}\n", "ä ".repeat(300)).repeat(1000) + "the last line";
    let board = Board::with(&[
        ("var/log/coracle.log", &log),
        ("proc/cpuinfo", &log),
        ("bin/sh", ""),
    ]);
    std::os::unix::fs::symlink("/usr/bin/yes", board.root.path().join("bin/dmesg")).unwrap();
    std::os::unix::fs::symlink("/dev/zero", board.root.path().join("proc/uptime")).unwrap();

    let report = board.report();
    assert!(report.len() < 100_000, "{}", report.len());
    assert_shows_only(
        &report,
        &[
            "the last line",
            "cpuinfo: not read: it is too large",
            "Kernel log ==\nnot read: ",
            "uptime: not read: it is not a regular file",
        ],
    );
}

#[test]
fn a_section_that_hangs_times_out() {
    let hanging = Section::facts("Card", |_| {
        loop {
            std::thread::park();
        }
    });
    let report = collect(
        &Board::with(&[]).host,
        &[hanging],
        Duration::from_millis(10),
    );
    assert_shows_only(&report, &["== Card ==\nnot read: timed out"]);
}

#[test]
fn an_existing_file_is_kept() {
    let board = Board::with(&[("notes", "mine")]);
    assert!(save(&board.root.path().join("notes"), "report").is_err());
    assert_eq!(board.host.read("notes").unwrap(), "mine");
}

#[test]
fn ordinary_lines_stay() {
    for line in [
        "2026-01-01T10:31:56.092643Z  WARN coracle_mesh::token::check: the node's token has expired",
        "Act: NamespaceFinalizersRemaining pod default/web-5d78c9869d-x2x4q on 10.42.0.7:8080",
        "v1.2.3+20260101010000 needs CONFIG_NF_TABLES: run `coracle doctor --fix`",
    ] {
        assert_eq!(Redactor::default().filter(line), line);
    }
}

proptest! {
    #[test]
    fn a_secret_is_hidden_in_any_line(before in "[ -yä]{0,40}", secret in "zq[!-yä]{0,20}zq", after in "[ -yä]{0,40}") {
        let mut redactor = Redactor::default();
        for lead in ["password=", "https://", " --hub-token "] {
            assert_shows_only(&redactor.filter(&format!("{before}{lead}{secret}{after}")), &[HIDDEN]);
        }

        redactor.learn_from(&format!("{before}\nCORACLE_TOKEN={secret}\n{after}"));
        assert_shows_only(&redactor.filter(&format!("{before}{secret}{after}")), &[HIDDEN]);
    }
}
