//! The node's interface to all shims: start them, reconnect, send requests, remove them.

use super::attach::AttachSession;
use super::cgroup_usage::CgroupReader;
use super::cgroups::limits::Limiter;
use super::cgroups::{self, Layout};
use super::connection::Connection;
use super::exec::ExecSession;
use super::exec_files::Sweeper;
use super::protocol::{
    CONFIG_FILE, IPC_OWNER_LINK, LOG_FLOOD_FILE, NETWORK_CUT_FILE, NETWORK_OWNER_LINK, PID_FILE,
    Request, Response, SOCKET_FILE, ShimConfig, network_shared_file,
};
use super::removal::remove_dead_pod;
use super::spawn::spawn_shim;
use super::types::{
    AttachSpec, ContainerSpec, ContainerState, ContainerStatus, ExecOverrides, ExecSpec,
    NetworkOwner, RunId, RuntimeConfig, RuntimeError, RuntimeEvent, SandboxSpec, SandboxStatus,
};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Maximum events that the kubelet has not received yet; then the shims' messages wait.
const EVENTS_MAX: usize = 256;

const RESOLV_CONF: &str = "resolv.conf";
/// What the node has last written to that file.
const RESOLV_CONF_WRITTEN: &str = "resolv.written";

/// An empty text stands for the host's file.
fn resolv_conf_or_hosts(text: &str) -> String {
    match text {
        "" => fs::read_to_string("/etc/resolv.conf").unwrap_or_default(),
        text => text.to_owned(),
    }
}

/// The node's containers. Shared; all methods take `&self`.
#[derive(Debug)]
pub struct Runtime {
    config: RuntimeConfig,
    layout: Layout,
    events: mpsc::Sender<RuntimeEvent>,
    shims: Mutex<HashMap<String, Connection>>,
    sweeper: Sweeper,
}

pub(super) fn error_while(
    operation: impl std::fmt::Display,
    error: impl std::fmt::Display,
) -> RuntimeError {
    RuntimeError::Other(format!("{operation}: {error}"))
}

impl Runtime {
    /// Connects to the shims of an earlier node process; their events arrive at the receiver. Processes, cgroups and
    /// files of dead shims are removed, and their pods are missing in `sandboxes`.
    pub async fn open(
        config: RuntimeConfig,
    ) -> Result<(Arc<Runtime>, mpsc::Receiver<RuntimeEvent>), RuntimeError> {
        let layout = cgroups::layout().map_err(|e| error_while("reading /sys/fs/cgroup", e))?;
        create_directory(&config.run_dir, 0o700)
            .and_then(|()| create_directory(&config.state_dir, 0o700))
            .map_err(|e| error_while(format!("creating {}", config.run_dir.display()), e))?;
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        let mut shims = HashMap::new();
        let sweeper = Sweeper::default();
        for (uid, path) in list_pods(&config.run_dir)? {
            if let Some(connection) = reconnect(&path, &uid, &events).await? {
                shims.insert(uid, connection);
                sweeper.schedule(&path);
                continue;
            }
            tracing::warn!(
                pod_uid = uid,
                "the pod's shim is dead; removing its processes, cgroup and files"
            );
            let layout = layout.clone();
            if let Err(error) = run_blocking(move || remove_dead_pod(&layout, &path)).await {
                tracing::warn!(pod_uid = uid, %error, "leftovers of a dead shim not removed; the pod's next sandbox tries again");
            }
        }
        let runtime = Runtime {
            config,
            layout,
            events,
            shims: Mutex::new(shims),
            sweeper,
        };
        Ok((Arc::new(runtime), receiver))
    }

    pub async fn sandboxes(&self) -> Vec<SandboxStatus> {
        let uids: Vec<String> = self.lock_shims().keys().cloned().collect();
        let mut found = Vec::with_capacity(uids.len());
        for uid in uids {
            found.extend(self.sandbox(&uid).await);
        }
        found
    }

    pub async fn sandbox(&self, pod_uid: &str) -> Option<SandboxStatus> {
        let answer = self
            .shim(pod_uid)
            .ok()?
            .request(Request::State)
            .await
            .ok()?;
        let Response::State {
            spec,
            pid,
            containers,
        } = answer
        else {
            return None;
        };
        Some(SandboxStatus {
            spec,
            pid,
            containers,
        })
    }

    /// Whether the pod's shim is connected.
    pub fn has_sandbox(&self, pod_uid: &str) -> bool {
        self.shim(pod_uid).is_ok()
    }

    /// This node's binary.
    pub fn executable(&self) -> &std::path::Path {
        &self.config.executable
    }

    pub fn usage_reader(&self) -> CgroupReader {
        CgroupReader::new(self.layout.clone())
    }

    pub fn limiter(&self) -> Limiter {
        Limiter::new(self.layout.clone(), self.config.cgroup_root.clone())
    }

    /// The full path of a pod's or container's cgroup in each hierarchy: `coracle/burstable/pod<uid>`.
    pub fn cgroup(&self, below: &str) -> String {
        format!("{}/{below}", self.config.cgroup_root)
    }

    /// The process that holds the pod's namespaces, read from its PID file without a request.
    pub fn shim_pid(&self, pod_uid: &str) -> Option<i32> {
        self.shim(pod_uid).ok()?;
        let path = self.config.run_dir.join(pod_uid).join(PID_FILE);
        fs::read_to_string(path).ok()?.trim().parse().ok()
    }

    /// Whether the pod's shim has slowed down a flood of output since the last call.
    pub fn take_log_flood(&self, pod_uid: &str) -> io::Result<bool> {
        match fs::remove_file(self.config.run_dir.join(pod_uid).join(LOG_FLOOD_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            removed => removed.map(|()| true),
        }
    }

    /// The OCI configurations of the pod's containers that have not been removed yet, as JSON.
    pub fn configurations(&self, pod_uid: &str) -> io::Result<Vec<Vec<u8>>> {
        let read = |bundle: io::Result<fs::DirEntry>| fs::read(bundle?.path().join("config.json"));
        let is_absent = |error: &io::Error| {
            matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            )
        };
        match fs::read_dir(self.config.run_dir.join(pod_uid).join("bundles")) {
            Err(error) if is_absent(&error) => Ok(Vec::new()),
            bundles => bundles?
                .map(read)
                .filter(|file| !file.as_ref().is_err_and(is_absent))
                .collect(),
        }
    }

    /// Starts the pod's shim with its namespaces and cgroup. The network namespace has no interfaces yet.
    pub async fn create_sandbox(&self, spec: &SandboxSpec) -> Result<SandboxStatus, RuntimeError> {
        self.create_sandbox_beside(spec, None).await
    }

    /// With an `owner`, the pod gets no network namespace of its own.
    pub async fn create_sandbox_beside(
        &self,
        spec: &SandboxSpec,
        owner: Option<&NetworkOwner>,
    ) -> Result<SandboxStatus, RuntimeError> {
        let uid = &spec.pod_uid;
        if uid.is_empty() || uid.contains('/') || uid.starts_with('.') || spec.cgroup.contains("..")
        {
            return Err(RuntimeError::Other(format!(
                "{uid:?} is not a valid pod UID"
            )));
        }
        if self.shim(uid).is_ok() {
            return Err(RuntimeError::Other(format!(
                "pod {uid} already has a sandbox"
            )));
        }
        let path = self.config.run_dir.join(uid);
        if path.exists() {
            let (layout, path) = (self.layout.clone(), path.clone());
            run_blocking(move || remove_dead_pod(&layout, &path)).await?;
        }
        let written = self.write_pod_files(&path, spec);
        written
            .and_then(|()| owner.map_or(Ok(()), |owner| self.link_to_owner(&path, owner)))
            .map_err(|e| {
                error_while(format!("writing the pod's files to {}", path.display()), e)
            })?;
        let started = spawn_shim(&self.config.executable, &path).await;
        let connection = match started {
            Ok(()) => Connection::open(&path.join(SOCKET_FILE), uid, self.events.clone())
                .await
                .map_err(|e| error_while("connecting to the new shim", e)),
            Err(error) => Err(error),
        };
        match connection {
            Ok(connection) => self.lock_shims().insert(uid.clone(), connection),
            Err(error) => {
                let layout = self.layout.clone();
                run_blocking(move || remove_dead_pod(&layout, &path)).await?;
                return Err(error);
            }
        };
        self.sandbox(uid).await.ok_or_else(|| {
            RuntimeError::Other(format!(
                "the shim of pod {uid} exited right after its start"
            ))
        })
    }

    fn write_pod_files(&self, path: &Path, spec: &SandboxSpec) -> io::Result<()> {
        create_directory(path, 0o700)?;
        let resolv = resolv_conf_or_hosts(&spec.resolv_conf);
        let hosts = if spec.host_network {
            fs::read_to_string("/etc/hosts").unwrap_or_default()
        } else {
            format!(
                "127.0.0.1\tlocalhost\n::1\tlocalhost\n127.0.1.1\t{}\n",
                spec.hostname
            )
        };
        fs::write(path.join(RESOLV_CONF), &resolv)?;
        fs::write(path.join(RESOLV_CONF_WRITTEN), resolv)?;
        fs::write(path.join("hosts"), hosts)?;
        fs::write(path.join("hostname"), format!("{}\n", spec.hostname))?;
        let config = ShimConfig {
            spec: spec.clone(),
            cgroup_root: self.config.cgroup_root.clone(),
        };
        let bytes = postcard::to_vec(&config).map_err(io::Error::other)?;
        fs::write(path.join(CONFIG_FILE), bytes)
    }

    /// These links are no part of the [`SandboxSpec`], because the shims of earlier releases send that back.
    fn link_to_owner(&self, path: &Path, owner: &NetworkOwner) -> io::Result<()> {
        let its = self.config.run_dir.join(&owner.pod_uid);
        fs::write(its.join(network_shared_file(&owner.container)), "")?;

        // A VPN client names its resolver there, for all users of its network.
        for name in [RESOLV_CONF, "hosts"] {
            fs::remove_file(path.join(name))?;
            fs::hard_link(its.join(name), path.join(name))?;
        }

        if owner.shares_ipc {
            symlink(&its, path.join(IPC_OWNER_LINK))?;
        }
        symlink(its, path.join(NETWORK_OWNER_LINK))
    }

    /// Whether the pod's shim has taken its link down, which must stay so. See [`NetworkOwner`].
    pub fn is_network_cut(&self, pod_uid: &str) -> io::Result<bool> {
        let directory = self.config.run_dir.join(pod_uid);
        directory.join(NETWORK_CUT_FILE).try_exists()
    }

    /// Identifies the pod's network namespace. `None`: it has no sandbox.
    pub fn network_namespace(&self, pod_uid: &str) -> Option<u64> {
        let path = format!("/proc/{}/ns/net", self.shim_pid(pod_uid)?);
        Some(fs::metadata(path).ok()?.ino())
    }

    /// Kills all processes of the pod and removes its shim, namespaces and cgroup; directories in `state_dir` stay.
    pub async fn remove_sandbox(&self, pod_uid: &str) -> Result<(), RuntimeError> {
        if let Ok(shim) = self.shim(pod_uid) {
            let answer = shim.request(Request::Shutdown).await;
            // A running shim responds before it exits. What a dead shim left is removed below.
            if answer.is_ok() {
                shim.closed().await;
            } else if !shim.is_closed() {
                answer?;
            }
        }
        self.lock_shims().remove(pod_uid);
        let (layout, path) = (self.layout.clone(), self.config.run_dir.join(pod_uid));
        run_blocking(move || remove_dead_pod(&layout, &path)).await
    }

    /// Writes the pod's /etc/hosts, before its first container starts.
    #[allow(clippy::unused_async)] // One small file; callers await all of this interface.
    pub async fn set_hosts(&self, pod_uid: &str, hosts: &str) -> Result<(), RuntimeError> {
        self.shim(pod_uid)?;
        // Overwrite the file instead of replacing it, because containers have it mounted.
        let path = self.config.run_dir.join(pod_uid).join("hosts");
        fs::write(&path, hosts).map_err(|e| error_while(format!("writing {}", path.display()), e))
    }

    /// Replaces the pod's /etc/resolv.conf, unless the pod has changed it, as VPN clients do.
    pub fn update_resolv_conf(&self, pod_uid: &str, text: &str) -> io::Result<()> {
        let (directory, text) = (
            self.config.run_dir.join(pod_uid),
            resolv_conf_or_hosts(text),
        );
        let (file, written) = (
            directory.join(RESOLV_CONF),
            directory.join(RESOLV_CONF_WRITTEN),
        );
        let before = fs::read_to_string(&written)?;
        if before == text
            || fs::metadata(&file)?.len() != before.len() as u64
            || fs::read(&file)? != before.as_bytes()
        {
            return Ok(());
        }
        // In place, because containers have it mounted.
        fs::write(file, &text)?;
        fs::write(written, text)
    }

    /// Mounts the root file system, then creates and starts the container.
    pub async fn start_container(
        &self,
        pod_uid: &str,
        spec: &ContainerSpec,
    ) -> Result<ContainerStatus, RuntimeError> {
        let id = format!(
            "{}{}",
            uuid::Uuid::new_v4().simple(),
            uuid::Uuid::new_v4().simple()
        );
        let request = Request::Start {
            id,
            spec: Box::new(spec.clone()),
        };
        match self.shim(pod_uid)?.request(request).await {
            Ok(Response::Started(status)) => Ok(status),
            Ok(answer) => Err(RuntimeError::Other(format!(
                "unexpected response {answer:?}"
            ))),
            Err(RuntimeError::Other(text)) => Err(RuntimeError::Start(text)),
            Err(error) => Err(error),
        }
    }

    /// Sends `signal` to the container's first process. Not an error if it has exited.
    pub async fn kill_container(
        &self,
        pod_uid: &str,
        run: &RunId,
        signal: i32,
    ) -> Result<(), RuntimeError> {
        let request = Request::Kill {
            run: run.clone(),
            signal,
        };
        match self.shim(pod_uid)?.request(request).await? {
            Response::NotRunning => Err(RuntimeError::NotRunning {
                pod_uid: pod_uid.to_owned(),
                container: run.container.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// Removes an exited run: its root file system mount, cgroup and runtime state. Logs stay.
    pub async fn remove_container(&self, pod_uid: &str, run: &RunId) -> Result<(), RuntimeError> {
        let request = Request::Remove { run: run.clone() };
        self.shim(pod_uid)?.request(request).await.map(|_| ())
    }

    pub async fn exec(
        &self,
        pod_uid: &str,
        container: &str,
        spec: &ExecSpec,
    ) -> Result<ExecSession, RuntimeError> {
        self.exec_as(pod_uid, container, spec, None).await
    }

    /// `user` is `USER[:GROUP]`, or else the container's own.
    pub async fn exec_as(
        &self,
        pod_uid: &str,
        container: &str,
        spec: &ExecSpec,
        user: Option<String>,
    ) -> Result<ExecSession, RuntimeError> {
        let overrides = ExecOverrides::of_user(user);
        self.start_exec(pod_uid, container, (spec, overrides), false)
            .await
    }

    async fn start_exec(
        &self,
        pod_uid: &str,
        container: &str,
        command: (&ExecSpec, ExecOverrides),
        tethered: bool,
    ) -> Result<ExecSession, RuntimeError> {
        let socket = self.socket_path(pod_uid)?;
        let pid = self.pid_for_terminal(pod_uid, container, command.0).await;

        // Before the start, because a timeout may cancel it; and afterwards, because it may outlast the first sweep.
        let directory = self.config.run_dir.join(pod_uid);
        self.sweeper.schedule(&directory);
        let session =
            ExecSession::start(&socket, pod_uid, container, command, (pid, tethered)).await;
        self.sweeper.schedule(&directory);
        session
    }

    /// A process of the container, if a terminal has to be opened in it.
    async fn pid_for_terminal(
        &self,
        pod_uid: &str,
        container: &str,
        spec: &ExecSpec,
    ) -> Option<i32> {
        if !spec.tty {
            return None;
        }
        let containers = self.sandbox(pod_uid).await?.containers;
        containers.iter().find_map(|one| match one.state {
            ContainerState::Running { pid, .. } if one.run.container == container => Some(pid),
            _ => None,
        })
    }

    /// The socket of the pod's running shim. Each exec or attach session opens its own connection.
    pub(super) fn socket_path(&self, pod_uid: &str) -> Result<PathBuf, RuntimeError> {
        self.shim(pod_uid)?;
        Ok(self.config.run_dir.join(pod_uid).join(SOCKET_FILE))
    }

    /// Like `exec`, but the process is killed when the session is dropped or this process ends.
    pub async fn exec_tethered(
        &self,
        pod_uid: &str,
        container: &str,
        spec: &ExecSpec,
        overrides: ExecOverrides,
    ) -> Result<ExecSession, RuntimeError> {
        self.start_exec(pod_uid, container, (spec, overrides), true)
            .await
    }

    /// Attaches to the running container's latest run.
    pub async fn attach(
        &self,
        pod_uid: &str,
        container: &str,
        spec: AttachSpec,
    ) -> Result<AttachSession, RuntimeError> {
        let socket = self.socket_path(pod_uid)?;
        AttachSession::start(&socket, pod_uid, container, spec).await
    }

    fn lock_shims(&self) -> parking_lot::MutexGuard<'_, HashMap<String, Connection>> {
        self.shims.lock()
    }

    fn shim(&self, pod_uid: &str) -> Result<Connection, RuntimeError> {
        let mut shims = self.lock_shims();
        if shims.get(pod_uid).is_some_and(Connection::is_closed) {
            shims.remove(pod_uid);
        }
        shims
            .get(pod_uid)
            .cloned()
            .ok_or_else(|| RuntimeError::NoSandbox(pod_uid.to_owned()))
    }
}

/// Connects to the shim of an earlier node process. `None` if it is dead; an error, such as a lack of file descriptors,
/// does not say that.
async fn reconnect(
    path: &Path,
    uid: &str,
    events: &mpsc::Sender<RuntimeEvent>,
) -> Result<Option<Connection>, RuntimeError> {
    let socket = path.join(SOCKET_FILE);
    let socket = &socket;
    let connect = |events| async move {
        match Connection::open(socket, uid, events).await {
            Ok(connection) => Ok(Some(connection)),
            Err(error) => match error.kind() {
                // `InvalidInput`: the path is too long, so no shim has ever listened there.
                io::ErrorKind::NotFound
                | io::ErrorKind::ConnectionRefused
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::InvalidInput => Ok(None),
                _ => Err(error_while(
                    format!("connecting to {}", socket.display()),
                    error,
                )),
            },
        }
    };
    // A dying shim may still accept a connection, so wait for a response, on a connection without events.
    match connect(mpsc::channel(1).0).await? {
        Some(probe) if probe.request(Request::State).await.is_ok() => connect(events.clone()).await,
        _ => Ok(None),
    }
}

async fn run_blocking(
    work: impl FnOnce() -> Result<(), RuntimeError> + Send + 'static,
) -> Result<(), RuntimeError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|e| error_while("cleaning up", e))?
}

fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(path)
}

/// Reads the configuration in a pod's run directory that its shim was started with.
pub(super) fn shim_config(path: &Path) -> Option<ShimConfig> {
    let bytes = fs::read(path.join(CONFIG_FILE)).ok()?;
    postcard::from_bytes(&bytes).ok()
}

/// UIDs and paths of the pods with a run directory.
pub(super) fn list_pods(run_dir: &Path) -> Result<Vec<(String, PathBuf)>, RuntimeError> {
    let list = || -> io::Result<_> {
        let mut pods = Vec::new();
        if !run_dir.try_exists()? {
            return Ok(pods);
        }
        for entry in fs::read_dir(run_dir)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() && entry.path().join(CONFIG_FILE).try_exists()? {
                pods.push((
                    entry.file_name().to_string_lossy().into_owned(),
                    entry.path(),
                ));
            }
        }
        Ok(pods)
    };
    list().map_err(|e| error_while(format!("listing {}", run_dir.display()), e))
}
