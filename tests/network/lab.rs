//! Network namespaces for the tests, and programs that run in them.

use crate::common::background::Background;
use crate::common::network::NetworkNamespace;
use coracle_network::NetworkConfig;
use std::future::Future;
use std::net::IpAddr;
use std::process::Command;

/// A process in its own network namespace, which the network code attaches like a pod.
pub struct Sandbox {
    process: Background,
}

impl Sandbox {
    pub fn start() -> Sandbox {
        let arguments = ["-n", "sh", "-c", "echo ready; exec sleep 1000"];
        let (process, line) = Background::with_first_line(Command::new("unshare").args(arguments));
        assert_eq!(line, "ready");
        Sandbox { process }
    }

    pub fn pid(&self) -> i32 {
        i32::try_from(self.process.0.id()).unwrap()
    }

    /// Runs a command in the namespace. Returns its output, or the output of a failed command as an error.
    pub fn run(&self, command: &str) -> Result<String, String> {
        shell(&format!("nsenter -t {} -n {command}", self.pid()))
    }

    /// Serves the namespace's list of connections to every client of `port`.
    pub fn serve_connections(&self, port: u16) -> Background {
        let line = format!("nc -ll -p {port} -e busybox netstat -tn");
        let mut busybox = NetworkNamespace::of_process(self.pid()).command("busybox");
        let server = Background::spawn(busybox.args(line.split(' ')));
        while !self
            .run("busybox netstat -ltn")
            .unwrap()
            .contains(&format!(":{port} "))
        {
            std::thread::yield_now();
        }
        server
    }

    /// Runs `work` on a thread in this namespace.
    pub fn inside<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        NetworkNamespace::of_process(self.pid()).inside(work)
    }

    pub fn reaches(&self, address: impl Into<IpAddr>) -> bool {
        let address = address.into();
        self.run(&format!("busybox ping -c 1 -W 3 {address}"))
            .is_ok()
    }
}

pub fn shell(command: &str) -> Result<String, String> {
    let out = Command::new("sh").args(["-c", command]).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if out.status.success() {
        Ok(text(&out.stdout))
    } else {
        Err(text(&out.stdout) + &text(&out.stderr))
    }
}

/// Runs `test` on a thread in a new network namespace.
pub fn in_own_namespace<F: Future<Output = ()>>(test: impl FnOnce() -> F + Send + 'static) {
    std::thread::spawn(move || {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        shell("ip link set lo up").unwrap();
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
            .block_on(test());
    })
    .join()
    .unwrap();
}

pub fn config(dir: &tempfile::TempDir) -> NetworkConfig {
    NetworkConfig {
        bridge: "cor0".to_owned(),
        pod_cidr: "10.42.7.0/24".parse().unwrap(),
        cluster_cidr: "10.42.0.0/16".parse().unwrap(),
        cluster_cidr6: None,
        table: "coracle".to_owned(),
        leases_dir: dir.path().join("leases"),
    }
}

/// Another namespace outside the node, which has no route to the pods.
pub fn outside() -> Sandbox {
    let outside = Sandbox::start();
    let pid = outside.pid();
    shell(&format!(
        "ip link add up0 mtu 1400 type veth peer name out0 netns {pid} && \
         ip addr add 198.51.100.1/24 dev up0 && ip link set up0 up"
    ))
    .unwrap();
    outside.run("ip addr add 198.51.100.2/24 dev out0").unwrap();
    outside.run("ip link set out0 up").unwrap();
    shell("ip route add default via 198.51.100.2").unwrap();
    outside
}

/// Everything that the network code could leave on a host.
pub fn host_state() -> String {
    shell(
        "ip -o link | sed 's/state [A-Z]*//'; ip -4 addr; ip -4 route show table all; ip rule; \
         nft list ruleset; cat /proc/sys/net/ipv4/ip_forward",
    )
    .unwrap()
}
