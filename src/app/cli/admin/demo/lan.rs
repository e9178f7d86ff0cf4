//! Servers in network namespaces, for the demos with several nodes.
//!
//! The demo's process moves into a new network namespace, which is the LAN. So the host's network stays as it is.

use super::{StopSignals, print_line, runtime};
use anyhow::Context;
use coracle_kubectl::Outcome;
use coracle_profile::Profile;
use nix::sched::{CloneFlags, unshare};
use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A network for benchmarks (RFC 2544), which no host has. A node's number, from 1, is the last byte of its address.
pub const LAN: &str = "198.18.0";
pub const STEP_TIMEOUT: Duration = Duration::from_mins(2);

pub struct Lan {
    pub directory: PathBuf,
    program: PathBuf,
    profile: String,
    pub nodes: Vec<Child>,
}

/// Runs `show` until it ends or is interrupted, and removes the nodes that it has started.
pub fn run(
    directory: PathBuf,
    profile: &Profile,
    show: impl AsyncFnOnce(&mut Lan) -> anyhow::Result<()>,
) -> Outcome {
    unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace")?;
    ip(&[
        "link set lo up",
        "link add lan up address 02:00:00:00:00:fe type bridge",
        &format!("address add {LAN}.254/24 dev lan"),
    ])?;
    std::fs::create_dir(&directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    let mut lan = Lan {
        directory: std::path::absolute(directory)?,
        program: std::env::current_exe()?,
        profile: profile.name.clone(),
        nodes: Vec::new(),
    };
    let shown = runtime(profile)?.block_on(async {
        let mut stop = StopSignals::new()?;
        tokio::select! {
            shown = show(&mut lan) => shown,
            () = stop.wait() => Ok(()),
        }
    });
    print_line("Cleaning up …");
    shown.and(lan.remove())?;
    print_line("The demo has removed everything it created.");
    Ok(ExitCode::SUCCESS)
}

fn output(command: &mut Command) -> anyhow::Result<String> {
    let done = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot run {}", command.get_program().display()))?;
    anyhow::ensure!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&done.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&done.stdout).trim().to_owned())
}

pub fn ip(lines: &[&str]) -> anyhow::Result<()> {
    lines
        .iter()
        .try_for_each(|line| output(Command::new("ip").args(line.split(' '))).map(drop))
        .context("this demo needs iproute2")
}

/// Runs `work` in a new network namespace, which the processes that it starts inherit.
fn isolated<T: Send>(work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
    let entering = || {
        unshare(CloneFlags::CLONE_NEWNET)
            .map_err(Into::into)
            .and_then(|()| work())
    };
    std::thread::scope(|scope| scope.spawn(entering).join())
        .map_err(|_| anyhow::anyhow!("a thread has panicked"))?
}

impl Lan {
    fn command(&self, verb: &str, node: usize) -> Command {
        let mut command = Command::new(&self.program);
        command
            .arg(verb)
            .arg("--data-dir")
            .arg(self.directory.join(node.to_string()));
        command.arg(format!(
            "--run-dir=/run/coracle-demo-{}-{node}",
            std::process::id()
        ));
        command
    }

    pub fn kubeconfig(&self, node: usize) -> PathBuf {
        self.directory.join(format!("{node}/admin.kubeconfig"))
    }

    /// Runs a verb against a node, in the demo's directory.
    pub async fn call(&self, node: usize, line: &str) -> anyhow::Result<String> {
        let mut command = Command::new(&self.program);
        command
            .args(line.split(' '))
            .env("KUBECONFIG", self.kubeconfig(node))
            .current_dir(&self.directory);
        tokio::task::spawn_blocking(move || output(&mut command)).await?
    }

    /// Runs a verb against a node until `is_done` holds for its output.
    pub async fn until(
        &self,
        node: usize,
        line: &str,
        is_done: impl Fn(&str) -> bool,
    ) -> anyhow::Result<String> {
        let end = Instant::now() + STEP_TIMEOUT;
        loop {
            match self.call(node, line).await {
                Ok(said) if is_done(&said) => return Ok(said),
                other if Instant::now() > end => anyhow::bail!(
                    "`coracle {line}` still gives: {}",
                    other.unwrap_or_else(|error| error.to_string())
                ),
                _ => sleep(Duration::from_millis(300)).await,
            }
        }
    }

    /// Starts the next node with further options of `up`, and waits until it is Ready.
    pub async fn start_node(&mut self, name: &str, options: &[&str]) -> anyhow::Result<()> {
        let node = self.nodes.len() + 1;
        let process = std::process::id();
        let common = format!(
            "--node-name={name} --cgroup-root=coracle-demo-{process}-{node} --profile={} \
             --eviction-hard=memory.available<1Mi --image-gc-high-threshold=100",
            self.profile
        );
        let mut up = self.command("up", node);
        up.args(common.split(' ')).args(options);

        let log = File::create(self.directory.join(format!("{node}.log")))?;
        up.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.nodes.push(isolated(|| {
            let wire = format!("link add eth0 type veth peer name plug{node} netns {process}");
            ip(&[
                "link set lo up",
                &wire,
                "link set eth0 up",
                &format!("address add {LAN}.{node}/24 dev eth0"),
                &format!("route add default via {LAN}.254"),
            ])?;
            Ok(up.spawn()?)
        })?);
        ip(&[&format!("link set plug{node} master lan up")])?;

        let ready = self
            .until(
                node,
                &format!("wait --for=condition=Ready node/{name} --timeout=1s"),
                |_| true,
            )
            .await;
        ready.map(drop).with_context(|| {
            std::fs::read_to_string(self.directory.join(format!("{node}.log"))).unwrap_or_default()
        })
    }

    /// Goes on after an error, and returns the first.
    fn remove(mut self) -> anyhow::Result<()> {
        let mut outcome = Ok(());
        for (index, mut node) in std::mem::take(&mut self.nodes).into_iter().enumerate() {
            let killed = node.kill().and_then(|()| node.wait());
            let reset = isolated(|| {
                output(
                    self.command("reset", index + 1)
                        .args(["--yes", "--destroy-volumes"]),
                )
            });
            outcome = outcome.and(killed.map_err(Into::into).and(reset).map(drop));
        }
        outcome.and_then(|()| Ok(coracle_host::remove_dir_all(&self.directory)?))
    }
}
