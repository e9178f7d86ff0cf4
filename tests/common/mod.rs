//! The rig of the Rust suites and benches. A [`TestNode`] is a real node in a child process, a [`lab::Lab`] joins
//! several by a bridge, and a [`fleet::Fleet`] is a lab with a hub and its sites.

#![allow(dead_code, clippy::unwrap_used)]

#[macro_use]
pub mod suite;

pub mod background;
pub mod busybox;
pub mod downloads;
pub mod fleet;
pub mod gateway;
pub mod host;
pub mod lab;
pub mod leaks;
pub mod nat;
pub mod network;
pub mod object_reader;
mod ports;
pub mod power;
mod programs;
mod ran;
pub mod registry;
pub mod shared;
pub mod times;
mod wait;

use host::{Need, require, require_programs};
use network::NetworkNamespace;
use object_reader::ObjectReader;
pub use ports::free_port;
#[allow(unused_imports)] // not every test binary runs commands with input
pub use ran::{CommandResult, run, run_with_input};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};
use suite::cannot_run;
#[allow(unused_imports)]
pub use wait::{WAIT_TIMEOUT, eventually, eventually_after, seen, tail};

/// Number of nodes started. With the process ID it makes address ranges and device names unique on this host.
static NODES: AtomicU16 = AtomicU16::new(0);

/// A node with its own directories, port, bridge, addresses and cgroups.
pub struct TestNode {
    directory: tempfile::TempDir,
    pub name: String,
    pub port: u16,
    pub kubelet_port: u16,
    bridge: String,
    pod_cidr: String,
    pub profile: &'static str,
    /// Additional environment variables for the next `coracle up`.
    pub environment: Vec<(&'static str, String)>,
    /// Additional options for the next `coracle up`.
    pub options: Vec<String>,
    process: Option<Child>,
    /// Directory of static pods.
    manifest_dir: Option<PathBuf>,
    /// Mount point of a separate file system for the data directory.
    disk: Option<PathBuf>,
    /// Network namespace of the node; `None` is the test's own.
    network_namespace: Option<NetworkNamespace>,
    /// Executable to start instead of the one under test.
    pub binary: Option<PathBuf>,
    /// Start it as a witness.
    pub witness: bool,
    /// Start it in a mount namespace of its own, after this shell command.
    pub own_mounts: Option<&'static str>,
}

impl TestNode {
    /// Starts a node and waits until it is Ready.
    pub fn start() -> TestNode {
        let mut node = TestNode::prepare();
        node.up();
        node
    }

    /// Creates a node without starting it.
    pub fn prepare() -> TestNode {
        require(Need::Containers);
        require(Need::StaticBusybox);
        require_programs(&["kubectl", "nsenter"]);

        let number = NODES.fetch_add(1, Ordering::Relaxed);
        let process = std::process::id();
        TestNode {
            directory: tempfile::Builder::new()
                .prefix("coracle-test-")
                .tempdir()
                .unwrap(),
            name: format!("node-{process}-{number}"),
            port: free_port(),
            kubelet_port: free_port(),
            bridge: format!("ct{process}x{number}"),
            pod_cidr: format!(
                "10.{}.{}.0/24",
                128 + process % 100,
                (process / 100 + u32::from(number) * 7) % 256
            ),
            profile: "generic-x86_64",
            environment: Vec::new(),
            options: Vec::new(),
            process: None,
            manifest_dir: None,
            disk: None,
            network_namespace: None,
            binary: None,
            witness: false,
            own_mounts: None,
        }
    }

    /// Creates a node in its own network namespace, with the default ports, without starting it.
    pub fn prepare_in_network_namespace(namespace: NetworkNamespace) -> TestNode {
        let mut node = TestNode::prepare();
        node.port = 6443;
        node.kubelet_port = 10250;
        node.network_namespace = Some(namespace);
        node
    }

    /// A command that runs `program` in the node's network namespace.
    fn command_in_namespace(&self, program: &str) -> Command {
        match &self.network_namespace {
            None => Command::new(program),
            Some(namespace) => namespace.command(program),
        }
    }

    /// Address options. A node in its own network namespace uses the defaults instead.
    fn address_options(&self) -> Vec<String> {
        match &self.network_namespace {
            None => vec![
                format!("--listen=127.0.0.1:{}", self.port),
                "--advertise=127.0.0.1".to_owned(),
                "--mesh-listen=127.0.0.1:0".to_owned(),
                format!("--pod-cidr={}", self.pod_cidr),
            ],
            // The node detects its address.
            Some(_) => Vec::new(),
        }
    }

    /// Creates a directory of static pods for the node. Call it before the start.
    pub fn use_manifest_dir(&mut self) -> PathBuf {
        let dir = self.directory.path().join("manifests");
        self.manifest_dir = Some(dir.clone());
        dir
    }

    /// Puts the data directory on a tmpfs of this size. Call it before the start. The mount belongs to the calling
    /// thread's mount namespace, see [`in_mount_namespace`].
    pub fn use_tmpfs_disk(&mut self, mib: u32) {
        let disk = self.directory.path().join("disk");
        std::fs::create_dir(&disk).unwrap();
        let size = format!("size={mib}m");
        let flags = nix::mount::MsFlags::empty();
        nix::mount::mount(
            Some("disk"),
            &disk,
            Some("tmpfs"),
            flags,
            Some(size.as_str()),
        )
        .unwrap();
        self.disk = Some(disk);
    }

    /// Puts the data directory on an ext4 in a file, which can be frozen. Call it before the start.
    pub fn use_ext4_disk(&mut self, mib: u32) {
        require(Need::LoopDevices);
        let (disk, image) = (
            self.directory.path().join("disk"),
            self.directory.path().join("image"),
        );
        std::fs::create_dir(&disk).unwrap();
        let file = std::fs::File::create(&image).unwrap();
        file.set_len(u64::from(mib) * 1024 * 1024).unwrap();
        run(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image)).must();
        run(Command::new("mount")
            .args(["-o", "loop"])
            .arg(&image)
            .arg(&disk))
        .must();
        self.disk = Some(disk);
    }

    /// Puts the data directory on a mounted file system, which is unmounted with the node. Call it before the start.
    pub fn use_disk(&mut self, mount_point: PathBuf) {
        self.disk = Some(mount_point);
    }

    /// Blocks all writes to the file system of [`TestNode::use_ext4_disk`] until the result is dropped.
    pub fn freeze(&self) -> FreezeGuard {
        let disk = self.disk.clone().expect("a separate disk");
        run(Command::new("fsfreeze").arg("--freeze").arg(&disk)).must();
        FreezeGuard(disk)
    }

    /// Fills the file system of [`TestNode::use_ext4_disk`] until the result is dropped.
    pub fn fill_disk(&self) -> DiskFillGuard {
        use std::io::Write;
        let disk = self.disk.as_deref().expect("a separate disk");
        let ballast = DiskFillGuard(disk.join("ballast"));
        let mut file = std::fs::File::create(&ballast.0).unwrap();
        for size in [1 << 20, 4096] {
            while file.write_all(&vec![0xa5; size]).is_ok() {}
        }
        ballast
    }

    /// True while the node process runs.
    pub fn is_up(&mut self) -> bool {
        let process = self.process.as_mut();
        process.is_some_and(|process| process.try_wait().unwrap().is_none())
    }

    /// Resizes the file system of [`TestNode::use_tmpfs_disk`].
    pub fn grow_disk(&self, mib: u32) {
        let disk = self.disk.as_deref().expect("a separate disk");
        let size = format!("size={mib}m");
        let flags = nix::mount::MsFlags::MS_REMOUNT;
        nix::mount::mount(None::<&str>, disk, None::<&str>, flags, Some(size.as_str())).unwrap();
    }

    pub fn data_dir(&self) -> PathBuf {
        self.disk
            .as_deref()
            .unwrap_or(self.directory.path())
            .join("data")
    }

    pub fn run_dir(&self) -> PathBuf {
        self.directory.path().join("run")
    }

    pub fn bridge(&self) -> &str {
        &self.bridge
    }

    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("the node runs").id()
    }

    pub fn cgroup_root(&self) -> String {
        format!("coracle-{}", self.name)
    }

    pub fn pod_cidr(&self) -> String {
        self.pod_cidr.clone()
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.data_dir().join("admin.kubeconfig")
    }

    pub fn log(&self) -> String {
        let log =
            std::fs::read_to_string(self.directory.path().join("node.log")).unwrap_or_default();
        wait::observe(|| format!("the log of {}:\n", self.name), || log.clone());
        log
    }

    /// The `coracle up` command with this node's settings.
    pub fn up_command(&self) -> Command {
        // Users start it with nohup. Containers must not inherit the ignored SIGHUP.
        let mut command = self.command_in_namespace("nohup");
        if let Some(mounts) = self.own_mounts {
            let script = format!("{mounts} && exec \"$@\"");
            command.args(["unshare", "--mount", "sh", "-c", &script, "sh"]);
        }
        let under_test = program();
        let program = self.binary.as_ref().unwrap_or(&under_test);
        if self.witness {
            command
                .arg(program)
                .arg("witness")
                .arg("--data-dir")
                .arg(self.data_dir())
                .args(["--node-name", &self.name])
                .args(self.address_options())
                .args(&self.options)
                .envs(self.environment.iter().map(|(name, value)| (name, value)));
            return command;
        }
        command
            .env_remove("KUBECONFIG")
            .arg(program)
            .arg("up")
            .arg("--data-dir")
            .arg(self.data_dir())
            .arg("--run-dir")
            .arg(self.run_dir())
            .args(["--node-name", &self.name])
            .args(self.address_options())
            .args(["--bridge", &self.bridge])
            .args(["--profile", self.profile])
            .args(["--cgroup-root", &self.cgroup_root()])
            .args(&self.options)
            .envs(self.environment.iter().map(|(name, value)| (name, value)));
        // The host of the tests may be fuller than the default thresholds allow. Only tests about eviction set their
        // own.
        let is_set = |flag: &str| self.options.iter().any(|one| one.starts_with(flag));
        if !is_set("--eviction-hard") {
            command.arg("--eviction-hard=memory.available<1Mi");
        }
        if !is_set("--image-gc-high-threshold") {
            command.arg("--image-gc-high-threshold=100");
        }
        // Versions before this one have no such flag.
        if self.network_namespace.is_none() && self.binary.is_none() {
            command.arg(format!("--kubelet-listen=127.0.0.1:{}", self.kubelet_port));
        }
        if let Some(dir) = &self.manifest_dir {
            command.arg("--manifest-dir").arg(dir);
        }
        command
    }

    /// Starts the node process without waiting for readiness.
    pub fn up_unready(&mut self) {
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.directory.path().join("node.log"))
            .unwrap();
        self.up_unready_with_log(log);
    }

    /// Like [`TestNode::up_unready`], with another log file than [`TestNode::log`] reads.
    pub fn up_unready_with_log(&mut self, log: std::fs::File) {
        assert!(self.process.is_none(), "the node is already running");
        let child = self
            .up_command()
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.process = Some(child);
    }

    /// Starts the node process and waits until the Node is Ready.
    pub fn up(&mut self) {
        self.up_unready();
        self.wait_until_ready();
    }

    /// Waits until a started node is Ready.
    pub fn wait_until_ready(&mut self) {
        let started = Instant::now();
        let object = format!("node/{}", self.name);
        let ready = "{.status.conditions[?(@.type==\"Ready\")].status}";
        loop {
            if let Some(status) = self.process.as_mut().unwrap().try_wait().unwrap() {
                panic!("`coracle up` ended with {status}:\n{}", self.log());
            }
            if self.value("", &object, ready) == "True" {
                return;
            }
            assert!(
                started.elapsed() < WAIT_TIMEOUT,
                "the node is not Ready:\n{}",
                self.log()
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Kills the node process with SIGKILL, like a crash or the OOM killer.
    pub fn kill_hard(&mut self) {
        let mut child = self.process.take().expect("the node runs");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Waits until the node process dies at its crash point.
    pub fn wait_for_crash(&mut self) {
        let mut child = self.process.take().expect("the node runs");
        let died = eventually(|| child.try_wait().unwrap().is_some());
        if !died {
            child.kill().unwrap();
            child.wait().unwrap();
            panic!(
                "the node did not die with {:?}:\n{}",
                self.environment,
                tail(&self.log(), 60)
            );
        }
    }

    /// Stops the node process with SIGTERM.
    pub fn stop(&mut self) {
        let Some(mut child) = self.process.take() else {
            return;
        };
        let pid = nix::unistd::Pid::from_raw(child.id() as i32);
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
        let started = Instant::now();
        while child.try_wait().unwrap().is_none() {
            if started.elapsed() > WAIT_TIMEOUT {
                child.kill().unwrap();
                child.wait().unwrap();
                panic!("the node did not stop on SIGTERM:\n{}", self.log());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Runs `coracle reset`, which removes everything of this node from the host.
    pub fn reset(&mut self) -> CommandResult {
        self.stop();
        run(self
            .command_in_namespace(&program().to_string_lossy())
            .env_remove("KUBECONFIG")
            .args(["reset", "--force", "--destroy-volumes", "--data-dir"])
            .arg(self.data_dir())
            .arg("--run-dir")
            .arg(self.run_dir()))
    }

    /// Runs unmodified `kubectl` against this node.
    pub fn kubectl(&self, arguments: &[&str]) -> CommandResult {
        run(self.kubectl_command().args(arguments))
    }

    pub fn kubectl_command(&self) -> Command {
        let mut command = Command::new("kubectl");
        command
            .env("KUBECONFIG", self.kubeconfig())
            .env("HOME", self.directory.path())
            // Most calls end before they need to collect garbage.
            .envs([("GOGC", "off"), ("GOMEMLIMIT", "256MiB")])
            .env_remove("KUBERNETES_SERVICE_HOST");
        command
    }

    /// Runs `kubectl` with `input` on standard input.
    pub fn kubectl_input(&self, arguments: &[&str], input: &str) -> CommandResult {
        run_with_input(self.kubectl_command().args(arguments), input)
    }

    /// Runs `kubectl apply -f -` and panics if it fails. Only the server validates, because kubectl takes longer for that
    /// than for all the rest.
    pub fn apply(&self, manifest: &str) -> CommandResult {
        self.kubectl_input(&["apply", "--validate=false", "-f", "-"], manifest)
            .must()
    }

    /// Runs `coracle` against this node.
    pub fn coracle(&self, arguments: &[&str]) -> CommandResult {
        run(coracle()
            .env("KUBECONFIG", self.kubeconfig())
            .args(arguments))
    }

    /// Reads a value of an object by kubectl's JSONPath. Empty if there is none.
    pub fn value(&self, namespace: &str, object: &str, path: &str) -> String {
        self.read_value(&mut None, namespace, object, path)
    }

    /// The same for many reads, which keep one connection in `reader`.
    fn read_value(
        &self,
        reader: &mut Option<ObjectReader>,
        namespace: &str,
        object: &str,
        path: &str,
    ) -> String {
        if reader.is_none() {
            *reader = ObjectReader::new(self);
        }
        let Some(reader) = reader else {
            return String::new();
        };
        if let Some(value) = reader.value(namespace, object, path) {
            wait::observe(|| format!("{namespace}/{object} {path}:"), || value.clone());
            return value;
        }
        // A custom resource.
        self.kubectl(&[
            "-n",
            namespace,
            "get",
            object,
            "-o",
            &format!("jsonpath={path}"),
        ])
        .stdout
    }

    /// Polls until the value equals `expected`.
    pub fn wait_for(&self, namespace: &str, object: &str, path: &str, expected: &str) {
        let mut last = String::new();
        let mut reader = None;
        let reached = eventually(|| {
            last = self.read_value(&mut reader, namespace, object, path);
            last == expected
        });
        assert!(
            reached,
            "{namespace}/{object} {path}: wanted {expected:?}, last saw {last:?}\n{}\nnode log:\n{}",
            self.kubectl(&["-n", namespace, "get", object, "-o", "yaml"])
                .stdout,
            tail(&self.log(), 60)
        );
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        if let Some(mut child) = self.process.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if self.data_dir().exists() {
            let _ = self.reset();
        }
        if let Some(disk) = &self.disk {
            let _ = nix::mount::umount2(disk, nix::mount::MntFlags::MNT_DETACH);
        }
    }
}

/// Keeps a file system frozen until dropped.
pub struct FreezeGuard(PathBuf);

impl Drop for FreezeGuard {
    fn drop(&mut self) {
        let _ = run(Command::new("fsfreeze").arg("--unfreeze").arg(&self.0));
    }
}

/// Keeps a disk full until dropped.
pub struct DiskFillGuard(PathBuf);

impl Drop for DiskFillGuard {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Repeats a command until it prints all `texts`. Events need this: they are written after what they report.
#[track_caller]
pub fn wait_for_output(command: impl Fn() -> CommandResult, texts: &[&str]) {
    let has_all = |output: String| texts.iter().all(|text| output.contains(text));
    assert!(eventually(|| has_all(command().stdout)), "{texts:?}");
}

/// Runs a test on a thread with its own mount namespace, so that its mounts end with its last process.
pub fn in_mount_namespace(trial: fn()) {
    let thread = std::thread::spawn(move || {
        use nix::mount::{MsFlags, mount};
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS).unwrap();
        let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
        mount(None::<&str>, "/", None::<&str>, private, None::<&str>).unwrap();
        trial();
    });
    if let Err(panic) = thread.join() {
        std::panic::resume_unwind(panic);
    }
}

/// The program under test: the one just built or `CORACLE_BIN`, with which benches measure a board's binary.
pub fn program() -> PathBuf {
    std::env::var_os("CORACLE_BIN").map_or_else(
        || PathBuf::from(env!("CARGO_BIN_EXE_coracle")),
        PathBuf::from,
    )
}

/// A `coracle` command without the caller's KUBECONFIG.
pub fn coracle() -> Command {
    let mut command = Command::new(program());
    command.env_remove("KUBECONFIG");
    command
}

pub fn is_root() -> bool {
    nix::unistd::geteuid().is_root()
}

/// All files below `directory`, as sorted relative paths.
pub fn files_below(directory: &Path) -> Vec<PathBuf> {
    fn walk(root: &Path, at: &Path, found: &mut Vec<PathBuf>) {
        let Ok(entries) = std::fs::read_dir(at) else {
            return;
        };
        for entry in entries.flatten() {
            let path = entry.path();
            found.push(path.strip_prefix(root).unwrap().to_owned());
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                walk(root, &path, found);
            }
        }
    }
    let mut found = Vec::new();
    walk(directory, directory, &mut found);
    found.sort();
    found
}
