//! An etcd member beside each node, on the same network and disks.

use crate::common::eventually;
use crate::lab::Lab;
use crate::write_client::{self, WriteClient};
use std::process::{Child, Stdio};

pub struct Etcd {
    members: Vec<Option<Child>>,
}

fn is_installed() -> bool {
    std::process::Command::new("etcd")
        .arg("--version")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

impl Etcd {
    /// Starts the members. `None` if etcd is not installed.
    pub fn start(lab: &Lab, runtime: &tokio::runtime::Runtime) -> Option<Etcd> {
        if !is_installed() {
            eprintln!("etcd is not on this machine (Debian: etcd-server); its figures are NOT RUN");
            return None;
        }
        let mut etcd = Etcd {
            members: Vec::new(),
        };
        for number in 0..lab.nodes.len() {
            etcd.members.push(None);
            etcd.begin(lab, number);
        }
        let client = write_client::etcd(lab.address(0));
        let ready = eventually(|| runtime.block_on(client.create("ready")));
        assert!(ready, "etcd did not become ready");
        Some(etcd)
    }

    /// Starts a member with etcd's default timing (100 ms heartbeats, 1 s elections).
    pub fn begin(&mut self, lab: &Lab, number: usize) {
        let all: Vec<String> = (0..lab.nodes.len())
            .map(|one| format!("e{one}=http://{}:2380", lab.address(one)))
            .collect();
        let (client, peer) = (
            format!("http://{}:2379", lab.address(number)),
            format!("http://{}:2380", lab.address(number)),
        );
        let name = format!("e{number}");
        let child = lab
            .command_in(number, "etcd")
            .arg("--data-dir")
            .arg(lab.nodes[number].data_dir().with_file_name("etcd"))
            .args(["--name", &name, "--initial-cluster", &all.join(",")])
            .args(["--listen-client-urls", &client])
            .args(["--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer])
            .args(["--initial-advertise-peer-urls", &peer])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        self.members[number] = Some(child);
    }

    pub fn pid(&self, number: usize) -> u32 {
        self.members[number].as_ref().unwrap().id()
    }

    pub fn kill(&mut self, number: usize) {
        if let Some(mut child) = self.members[number].take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// The leader according to member `asked`.
    pub fn leader(lab: &Lab, runtime: &tokio::runtime::Runtime, asked: usize) -> Option<usize> {
        let request_status = |number: usize| {
            let WriteClient {
                http: client, base, ..
            } = write_client::etcd(lab.address(number));
            let request = client
                .post(format!("{base}/v3/maintenance/status"))
                .body("{}");
            runtime.block_on(async {
                let text = request.send().await.ok()?.text().await.ok()?;
                serde_json::from_str::<serde_json::Value>(&text).ok()
            })
        };
        let leader = request_status(asked)?.get("leader")?.as_str()?.to_owned();
        (0..lab.nodes.len()).find(|number| {
            let status = request_status(*number);
            let own = status
                .as_ref()
                .and_then(|one| one.pointer("/header/member_id"));
            own.and_then(|id| id.as_str()) == Some(&leader)
        })
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for number in 0..self.members.len() {
            self.kill(number);
        }
    }
}
