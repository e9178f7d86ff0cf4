//! `coracle demo --nodes 3`: servers in network namespaces, a client that keeps asking, and a plug that is pulled.
//!
//! The demo's process moves into a new network namespace, which is the LAN. So the host's network stays as it is.

use super::{StopSignals, http, print_line, runtime};
use anyhow::Context;
use coracle_kubectl::Outcome;
use coracle_profile::Profile;
use nix::sched::{CloneFlags, unshare};
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// A network for benchmarks (RFC 2544), which no host has.
const LAN: &str = "198.18.0";
const SERVICE: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 100);
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
const STEP_TIMEOUT: Duration = Duration::from_mins(2);

struct Cluster {
    directory: PathBuf,
    program: PathBuf,
    profile: String,
    nodes: Vec<Child>,
}

pub fn run(count: u8, directory: PathBuf, profile: &Profile) -> Outcome {
    unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace")?;
    ip(&[
        "link set lo up",
        "link add lan up address 02:00:00:00:00:fe type bridge",
        &format!("address add {LAN}.254/24 dev lan"),
    ])?;
    std::fs::create_dir(&directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    let mut cluster = Cluster {
        directory,
        program: std::env::current_exe()?,
        profile: profile.name.clone(),
        nodes: Vec::new(),
    };
    let shown = runtime(profile)?.block_on(async {
        let mut stop = StopSignals::new()?;
        tokio::select! {
            shown = cluster.show(count) => shown,
            () = stop.wait() => Ok(()),
        }
    });
    print_line("Cleaning up …");
    shown.and(cluster.remove())?;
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

fn ip(lines: &[&str]) -> anyhow::Result<()> {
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

async fn ask() -> bool {
    matches!(
        timeout(
            REQUEST_TIMEOUT,
            http::fetch(SocketAddr::from((SERVICE, 80)), "/")
        )
        .await,
        Ok(Ok(_))
    )
}

impl Cluster {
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

    /// Runs a verb against a node until `is_done` holds for its output.
    async fn until(
        &self,
        node: usize,
        line: &str,
        is_done: impl Fn(&str) -> bool,
    ) -> anyhow::Result<String> {
        let (end, kubeconfig) = (
            Instant::now() + STEP_TIMEOUT,
            self.directory.join(format!("{node}/admin.kubeconfig")),
        );
        loop {
            let mut command = Command::new(&self.program);
            command.args(line.split(' ')).env("KUBECONFIG", &kubeconfig);
            match tokio::task::spawn_blocking(move || output(&mut command)).await? {
                Ok(said) if is_done(&said) => return Ok(said),
                other if Instant::now() > end => anyhow::bail!(
                    "`coracle {line}` still gives: {}",
                    other.unwrap_or_else(|error| error.to_string())
                ),
                _ => sleep(Duration::from_millis(300)).await,
            }
        }
    }

    async fn start_node(&mut self, node: usize) -> anyhow::Result<()> {
        let (mut up, process) = (self.command("up", node), std::process::id());
        let options = format!(
            "--node-name=board-{node} --cgroup-root=coracle-demo-{process}-{node} --profile={} --fast-failover --load-balancer-addresses={SERVICE}-{SERVICE} \
             --eviction-hard=memory.available<1Mi --image-gc-high-threshold=100",
            self.profile
        );
        up.args(options.split(' '));
        if node > 1 {
            let token = self
                .until(1, "token create --role=server", |_| true)
                .await?;
            up.args([
                "--join",
                &format!("{LAN}.1"),
                "--token",
                token.lines().last().unwrap_or_default(),
            ]);
        }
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
                &format!("wait --for=condition=Ready node/board-{node} --timeout=1s"),
                |_| true,
            )
            .await;
        ready.map(drop).with_context(|| {
            std::fs::read_to_string(self.directory.join(format!("{node}.log"))).unwrap_or_default()
        })
    }

    async fn show(&mut self, count: u8) -> anyhow::Result<()> {
        print_line(&format!("Starting {count} servers …"));
        for node in 1..=count.into() {
            self.start_node(node).await?;
        }
        self.until(1, "node ls", |table| {
            table
                .lines()
                .filter(|line| line.contains("leader") || line.contains("voter"))
                .count()
                >= 3
        })
        .await?;
        self.until(
            1,
            &format!("create deployment web --image=coracle.local/hello --replicas={count}"),
            |_| true,
        )
        .await?;
        self.until(
            1,
            "expose deployment web --port=80 --target-port=8080 --type=LoadBalancer",
            |_| true,
        )
        .await?;
        let are_ready = "get deployment web -o=jsonpath={.status.readyReplicas}";
        self.until(1, are_ready, |ready| ready == count.to_string())
            .await?;
        print_line(&self.until(1, "get pods -o=wide", |_| true).await?);
        let name = self
            .until(
                1,
                r"get service web -o=jsonpath={.metadata.annotations.coracle\.dev/announced-by}",
                |name| !name.is_empty(),
            )
            .await?;
        let victim: usize = name.trim_start_matches("board-").parse()?;
        print_line(&format!(
            "\nA client asks {SERVICE} twenty times a second. {name} announces that address."
        ));
        let (end, mut in_a_row) = (Instant::now() + STEP_TIMEOUT, 0);
        while in_a_row < 60 {
            anyhow::ensure!(Instant::now() < end, "{SERVICE} does not answer steadily");
            in_a_row = if ask().await { in_a_row + 1 } else { 0 };
            sleep(REQUEST_INTERVAL).await;
        }

        print_line(&format!("Pulling the plug of {name} …"));
        ip(&[&format!("link set plug{victim} nomaster")])?;
        let cut = Instant::now();
        self.nodes
            .get_mut(victim - 1)
            .context("an unknown node announces the address")?
            .kill()?;
        let (survivor, mut requests) =
            (victim % usize::from(count) + 1, tokio::task::JoinSet::new());
        let client = async {
            loop {
                let began = cut.elapsed();
                requests.spawn(async move { (!ask().await).then_some(began) });
                sleep(REQUEST_INTERVAL).await;
            }
        };
        let others =
            format!("get pods --field-selector=spec.nodeName!={name},status.phase=Running -o=name");
        let replaced = tokio::select! {
            replaced = self.until(survivor, &others, |pods| pods.lines().count() == usize::from(count)) => replaced.map(|_| cut.elapsed())?,
            never = client => never,
        };
        let outcomes = requests.join_all().await;
        let last = outcomes.iter().flatten().max().copied().unwrap_or_default();
        print_line(&format!(
            "{} of {} requests failed, the last one {:.1} s after the cut.",
            outcomes.iter().flatten().count(),
            outcomes.len(),
            last.as_secs_f32()
        ));
        print_line(&format!(
            "After {:.1} s, {count} pods ran on the other boards.\n",
            replaced.as_secs_f32()
        ));
        print_line(&self.until(survivor, "get pods -o=wide", |_| true).await?);
        Ok(())
    }

    /// Goes on after an error, and returns the first.
    fn remove(mut self) -> anyhow::Result<()> {
        let mut outcome = Ok(());
        for (index, mut node) in std::mem::take(&mut self.nodes).into_iter().enumerate() {
            let killed = node.kill().and_then(|()| node.wait());
            let reset = isolated(|| output(self.command("reset", index + 1).arg("--yes")));
            outcome = outcome.and(killed.map_err(Into::into).and(reset).map(drop));
        }
        outcome.and_then(|()| Ok(coracle_host::remove_dir_all(&self.directory)?))
    }
}
