//! A real ACME authority (pebble) and a real DNS server (BIND), on the host's address in the lab.

use crate::common::host::{Need, require};
use crate::common::{eventually, run, run_with_input, tail};
use serde_json::json;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

pub const ZONE: &str = "site.test";
pub const PEBBLE_PORT: u16 = 14000;
/// For TSIG and the external account.
pub const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWYw";

pub struct Server {
    child: Child,
    log: PathBuf,
}

impl Server {
    fn start(command: &mut Command, files: &Path) -> Server {
        let program = command.get_program().display().to_string();
        require(Need::Program(&program));

        let log = files.join(format!("{program}.log"));
        let output = File::create(&log).unwrap();
        command
            .current_dir(files)
            .stdout(output.try_clone().unwrap())
            .stderr(output);
        let child = command.spawn().unwrap();
        Server { child, log }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!(
                "{}",
                tail(&fs::read_to_string(&self.log).unwrap_or_default(), 20)
            );
        }
    }
}

/// It demands an external account, and forgets everything when it ends. It still reuses a validation now and then.
pub fn pebble(files: &Path, host: Ipv4Addr, lifetime_seconds: i64) -> Server {
    let config = json!({"pebble": {
        "listenAddress": format!("{host}:{PEBBLE_PORT}"), "managementListenAddress": format!("{host}:15000"),
        "certificate": "https.crt", "privateKey": "https.key", "httpPort": 80, "tlsPort": 443,
        "certificateValidityPeriod": lifetime_seconds,
        "externalAccountBindingRequired": true, "externalAccountMACKeys": {"shop": KEY},
    }});
    fs::write(files.join("pebble.json"), config.to_string()).unwrap();

    let mut command = Command::new("pebble");
    command.args([
        "-config",
        "pebble.json",
        "-dnsserver",
        &format!("{host}:53"),
    ]);
    command.envs([
        ("PEBBLE_VA_NOSLEEP", "1"),
        ("PEBBLE_WFE_NONCEREJECT", "0"),
        ("PEBBLE_AUTHZREUSE", "0"),
    ]);
    let server = Server::start(&mut command, files);

    let root =
        format!("-sSf --noproxy * --cacert https.crt -o root.crt https://{host}:15000/roots/0");
    assert!(eventually(|| run(Command::new("curl")
        .args(root.split(' '))
        .current_dir(files))
    .ok));
    assert!(eventually(
        || TcpStream::connect((host, PEBBLE_PORT)).is_ok()
    ));
    server
}

/// It serves [`ZONE`], and asks no other server.
pub fn bind(files: &Path, host: Ipv4Addr) -> Server {
    let key = format!("key \"acme\" {{\n\talgorithm hmac-sha256;\n\tsecret \"{KEY}\";\n}};\n");
    let config = format!(
        "{key} controls {{ }};
        options {{ listen-on {{ {host}; }}; listen-on-v6 {{ none; }}; recursion no; dnssec-validation no; notify no;
            pid-file none; session-keyfile none; }};
        zone \"{ZONE}\" {{ type primary; file \"zone\"; allow-update {{ key acme; }}; allow-transfer {{ key acme; }}; }};"
    );
    fs::write(files.join("tsig.key"), key).unwrap();
    fs::write(files.join("named.conf"), config).unwrap();
    fs::write(
        files.join("zone"),
        format!("$TTL 1\n@ SOA ns admin 1 60 60 600 1\n@ NS ns\nns A {host}\n"),
    )
    .unwrap();

    let server = Server::start(
        Command::new("named").args(["-g", "-n", "1", "-c", "named.conf"]),
        files,
    );
    assert!(eventually(|| zone(host).contains("SOA")));
    server
}

/// All records.
pub fn zone(host: Ipv4Addr) -> String {
    run(Command::new("dig").args([
        &format!("@{host}"),
        "-y",
        &format!("hmac-sha256:acme:{KEY}"),
        ZONE,
        "AXFR",
    ]))
    .stdout
}

/// Runs commands of `nsupdate`.
pub fn update(host: Ipv4Addr, commands: &str) {
    let script =
        format!("server {host}\nzone {ZONE}\nkey hmac-sha256:acme {KEY}\n{commands}\nsend\n");
    run_with_input(Command::new("nsupdate").arg("-v"), &script).must();
}
