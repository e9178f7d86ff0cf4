//! Upstream's control plane with its default settings: etcd, API server, controller manager and scheduler; for pods
//! also a node.

use crate::common::{WAIT_TIMEOUT, free_port};
use crate::connection::Endpoint;
use http::Method;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const PROGRAMS: [&str; 4] = [
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
];

pub struct Upstream {
    directory: tempfile::TempDir,
    processes: Vec<Child>,
}

/// Debian's packages `containerd` and `containernetworking-plugins` have all but the kubelet.
const NODE_PROGRAMS: [&str; 3] = ["kubelet", "containerd", "/usr/lib/cni/ptp"];

fn are_installed(programs: &[&str]) -> bool {
    let is_missing = |program: &&&str| Command::new(program).arg("--version").output().is_err();
    let missing = programs.iter().find(is_missing);
    if let Some(missing) = missing {
        eprintln!("{missing} is not on this machine; upstream's figures are NOT RUN");
    }
    missing.is_none()
}

impl Upstream {
    /// Starts it so that it accepts the client certificate of `admin`. `None`: it is not installed.
    pub async fn start(admin: &Endpoint) -> Option<(Upstream, Endpoint)> {
        if !are_installed(&PROGRAMS) {
            return None;
        }
        let mut upstream = Upstream {
            directory: tempfile::tempdir().unwrap(),
            processes: Vec::new(),
        };
        let (port, client, peer) = (free_port(), free_port(), free_port());
        let [client, peer] = [client, peer].map(|port| format!("http://127.0.0.1:{port}"));
        let serving = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let endpoint = Endpoint {
            port,
            authority: serving.cert.pem().into(),
            ..admin.clone()
        };
        let kubeconfig = json!({"apiVersion": "v1", "kind": "Config", "current-context": "c",
            "clusters": [{"name": "c", "cluster": {"server": format!("https://127.0.0.1:{port}"), "certificate-authority": "server.crt"}}],
            "users": [{"name": "u", "user": {"client-certificate": "admin.crt", "client-key": "admin.key"}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}]});
        for (name, content) in [
            ("server.crt", &endpoint.authority[..]),
            ("server.key", serving.signing_key.serialize_pem().as_bytes()),
            ("clients.crt", &admin.authority),
            ("admin.crt", &admin.certificate),
            ("admin.key", &admin.key),
            ("kubeconfig", kubeconfig.to_string().as_bytes()),
        ] {
            std::fs::write(upstream.directory.path().join(name), content).unwrap();
        }
        upstream.spawn(&format!(
            "etcd --data-dir=etcd --listen-client-urls={client} --advertise-client-urls={client} --listen-peer-urls={peer}"
        ));
        upstream.spawn(&format!(
            "kube-apiserver --etcd-servers={client} --bind-address=127.0.0.1 --secure-port={port} --advertise-address=192.0.2.1 \
             --tls-cert-file=server.crt --tls-private-key-file=server.key --client-ca-file=clients.crt --authorization-mode=Node,RBAC \
             --service-account-issuer=https://kubernetes.default.svc --service-account-key-file=server.crt \
             --service-account-signing-key-file=server.key --service-cluster-ip-range=10.43.0.0/16"
        ));
        await_path(&endpoint, "/readyz").await;
        for program in &PROGRAMS[2..] {
            upstream.spawn(&format!(
                "{program} --kubeconfig=kubeconfig --secure-port=0"
            ));
        }
        // The controller manager creates this account once it runs.
        await_path(
            &endpoint,
            "/api/v1/namespaces/default/serviceaccounts/default",
        )
        .await;
        Some((upstream, endpoint))
    }

    /// Starts a node that has the image in `archive`. Returns whether it is installed.
    pub fn start_node(&mut self, archive: &Path) -> bool {
        if !are_installed(&NODE_PROGRAMS) {
            return false;
        }
        let script = self.directory.path().join("node.sh");
        std::fs::write(script, include_str!("upstream_node.sh")).unwrap();
        let (archive, image, port) = (archive.display(), crate::busybox::IMAGE, free_port());
        self.spawn(&format!(
            "unshare --mount --pid --kill-child --mount-proc sh node.sh {archive} {image} {port}"
        ));
        true
    }

    fn spawn(&mut self, line: &str) {
        let mut words = line.split_whitespace();
        let mut command = Command::new(words.next().unwrap());
        command.args(words).current_dir(self.directory.path());
        let command = command.stdout(Stdio::null()).stderr(Stdio::null());
        self.processes.push(command.spawn().unwrap());
    }

    pub fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Child::id).collect()
    }

    pub fn data_dir(&self) -> PathBuf {
        self.directory.path().join("etcd")
    }
}

async fn await_path(endpoint: &Endpoint, path: &str) {
    let began = Instant::now();
    loop {
        if let Some(mut connection) = endpoint.try_connect().await {
            let response = connection.try_send(Method::GET, path, String::new()).await;
            if response.status().is_success() {
                return;
            }
        }
        assert!(began.elapsed() < WAIT_TIMEOUT, "upstream has no {path}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

impl Drop for Upstream {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}
