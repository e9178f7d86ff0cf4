//! Starts containers and execs in short-lived children of the shim, so that their heap memory is freed. The started
//! process becomes the shim's child, because the shim is a subreaper.

use super::bind_mounts;
use super::confinement::{self, Canary};
use super::controllers::Controllers;
use super::device_filter;
use super::device_mounts::{self, DeviceMount};
use super::diagnostics::with_logged_errors;
use super::exec_process;
use super::host_devices;
use super::host_runtime::HostRuntime;
use super::id_mapped_mounts::{self, IdMappedMounts};
use super::privileges::Privileges;
use super::program::ProgramExecutor;
use super::root;
use super::sys;
use super::user_namespace::IDS_PER_POD;
use crate::cgroups::Layout;
use crate::spec::PidNamespace;
use crate::spec::capabilities::capabilities;
use crate::spec::devices::Node;
use crate::types::{ContainerSpec, ExecOverrides, ExecSpec, ProcessUser, SandboxSpec};
use crate::{seccomp, spec, users};
use coracle_object::json_fields::FieldsMut;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::syscall::syscall::SyscallType;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

/// Maximum length of an error message from the child.
const MESSAGE_BYTES_MAX: u64 = 16 * 1024;
/// Memory needed to start a container.
const START_BYTES: i64 = 8 << 20;
/// Maximum number of processors whose `thermal_throttle` is masked; each needs a mount.
const PROCESSORS_MAX: usize = 64;

/// Result sent by the child: the started process, or the error.
#[derive(Debug, Serialize, Deserialize)]
pub struct LaunchResult(pub Result<StartedProcess, String>);

#[derive(Debug, Serialize, Deserialize)]
pub struct StartedProcess {
    pub pid: i32,
    /// The user it runs as; `None` for an exec.
    pub user: Option<ProcessUser>,
}

/// Standard input, output and error of the new process.
pub type Streams = [OwnedFd; 3];

/// Data about the pod that every launch needs.
#[derive(Debug)]
pub struct LaunchContext<'a> {
    pub pod_directory: &'a Path,
    pub hostname: &'a str,
    pub pids: PidNamespace,
    /// The host's ID of the pod's root, if the pod has its own user namespace.
    pub first_user: Option<u32>,
    pub layout: &'a Layout,
    /// The mount namespace that the shim was started in.
    pub host_mounts: &'a OwnedFd,
}

/// A child that starts a process.
#[derive(Debug)]
pub struct LaunchProcess {
    /// Leader of a process group with everything it starts, until a container's first process creates its own session.
    pub pid: i32,
    /// Pipe with the child's result.
    pub report: OwnedFd,
}

impl<'a> LaunchContext<'a> {
    /// `pod_init` is the first process of the pod's own PID namespace, if it has one.
    pub fn new(
        pod_directory: &'a Path,
        pod: &'a SandboxSpec,
        layout: &'a Layout,
        pod_init: Option<i32>,
        host_mounts: &'a OwnedFd,
    ) -> LaunchContext<'a> {
        LaunchContext {
            pod_directory,
            hostname: &pod.hostname,
            pids: match pod_init {
                _ if pod.host_pid => PidNamespace::Host,
                Some(with) => PidNamespace::Shared { with },
                None => PidNamespace::Own,
            },
            first_user: pod.first_user,
            layout,
            host_mounts,
        }
    }
    fn containers(&self) -> PathBuf {
        self.pod_directory.join("containers")
    }
    fn bundle(&self, id: &str) -> PathBuf {
        self.pod_directory.join("bundles").join(id)
    }
}

/// Forks and runs `work` in the child.
pub fn fork_launch(
    work: impl FnOnce() -> Result<StartedProcess, String>,
) -> std::io::Result<LaunchProcess> {
    let (report, write) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC)?;
    // SAFETY: the shim has a single thread.
    #[expect(unsafe_code)]
    let forked = unsafe { sys::fork() };
    if let Some(pid) = forked? {
        // Parent and child both set the group, so that it is set whichever runs first.
        let leader = nix::unistd::Pid::from_raw(pid);
        let _ = nix::unistd::setpgid(leader, leader);
        return Ok(LaunchProcess { pid, report });
    }
    let itself = nix::unistd::Pid::from_raw(0);
    let _ = nix::unistd::setpgid(itself, itself);
    sys::reset_signals();
    let outcome = LaunchResult(work());
    let mut pipe = fs::File::from(write);
    let sent = postcard::to_vec(&outcome).is_ok_and(|bytes| pipe.write_all(&bytes).is_ok());
    sys::exit_now(i32::from(!sent));
}

/// Mounts, creates and starts `container`; returns its first process.
pub fn start_container(
    context: &LaunchContext<'_>,
    shim_pid: i32,
    id: &str,
    cgroup: &str,
    container: &ContainerSpec,
    streams: Streams,
) -> Result<StartedProcess, String> {
    let controllers = (*context.layout == Layout::Unified).then(|| Controllers::read(cgroup));
    if let Some(controllers) = &controllers {
        controllers.check(&container.resources)?;
    }
    // Drop the node process's groups, which libcontainer keeps if a container has none of its own.
    nix::unistd::setgroups(&[]).map_err(|e| format!("dropping the node's groups: {e}"))?;
    let host_runtime = container.oci_runtime.clone();
    if host_runtime.is_some() && context.first_user.is_some() {
        return Err("only the built-in runtime runs pods with `hostUsers: false`".to_owned());
    }
    let devices = devices(container)?;
    // An OCI runtime of the host restricts the devices itself.
    let devices_guarded =
        host_runtime.is_some() || restrict_devices(context, cgroup, container, &devices);
    let names = capabilities(&container.security, last_capability(), devices_guarded)?;
    let mut container = container.clone();
    super::ulimits::keep_within_host(&mut container.rlimits)
        .map_err(|e| format!("reading the limits of the host: {e}"))?;
    if let Some(first) = context.first_user {
        let mut shifted = IdMappedMounts::new(context.pod_directory, first)?;
        shifted.map_layers(&mut container.root_fs)?;
        // The overlay keeps references to the ID-mapped layers, so they can be unmounted afterwards.
        root::mount(&container, devices_guarded)?;
    } else {
        root::mount(&container, devices_guarded)?;
    }
    let merged = &container.root_fs.merged;
    confinement::check_image(merged)?;
    let group_file = users::read_in_container(merged, "/etc/group")?;
    for group in &container.groups {
        let gid = users::group_id(group, &group_file)?;
        container.security.additional_gids.push(gid);
    }
    let user = users::resolve(
        &container.security,
        &users::read_in_container(merged, "/etc/passwd")?,
        &group_file,
    )?;
    let first_user = context.first_user.unwrap_or(0);
    check_ids(context, &user)?;
    root::make_working_directory(merged, spec::working_directory(&container), first_user)?;
    change_stream_owner(&streams, first_user + user.uid)?;
    super::volumes::stage(context, &mut container.mounts, &container.root_fs.upper)?;
    // Keep these mounts until the container has copies of them. Create them after `stage`, which may have entered
    // another mount namespace.
    let _shifted = match context.first_user {
        Some(first) => {
            let mut shifted = IdMappedMounts::new(context.pod_directory, first)?;
            shifted.map_volumes(&mut container.mounts)?;
            Some(shifted)
        }
        None => None,
    };
    let mut bind_mounts = bind_mounts::build(context, &container)?;
    // Init programs write to the console (OCI runtime specification, "Default Devices").
    if container.tty
        && host_runtime.is_none()
        && context.first_user.is_none()
        && let Ok(source) = fs::read_link(format!(
            "/proc/self/fd/{}",
            std::os::fd::AsRawFd::as_raw_fd(&streams[0])
        ))
    {
        bind_mounts.push(crate::Mount {
            source,
            target: "/dev/console".into(),
            ..crate::Mount::default()
        });
    }
    let device_mounts = match host_runtime {
        // It changes nothing in a volume at /dev.
        Some(_) => Vec::new(),
        None => device_mounts::extract(&mut bind_mounts, &devices)?,
    };
    let pod = spec::PodContext {
        bind_mounts,
        shim_pid,
        hostname: context.hostname,
        pids: context.pids,
        first_user,
        throttled_processors: throttled_processors(),
        cgroup,
        legacy_hierarchies: context.layout.legacy_hierarchies(),
        unified: controllers.map(|has| spec::UnifiedControllers {
            cpu: has.cpu,
            memory: has.memory,
            swap: has.swap,
        }),
        devices,
        oom_score_adj: set_oom_score_adj(container.resources.oom_score_adj)?,
    };
    let container = &container;
    let mut config = spec::build_config(container, &user, &pod);
    let seccomp = &container.security.seccomp;
    let mut canary = None;
    if host_runtime.is_some() {
        let seccomp = seccomp::oci_profile(seccomp, &names)?;
        let mounts = &pod.bind_mounts;
        spec::host_runtime::complete(&mut config, container, mounts, &names, seccomp);
    } else {
        canary = Canary::place(&mut config, &container.root_fs.merged, &pod.bind_mounts)?;
    }
    let bundle = context.bundle(id);
    fs::create_dir_all(&bundle)
        .and_then(|()| fs::create_dir_all(context.containers()))
        .and_then(|()| fs::write(bundle.join("config.json"), config.to_string()))
        .map_err(|e| format!("writing {}: {e}", bundle.display()))?;
    let user = ProcessUser {
        uid: user.uid,
        gid: user.gid,
        groups: user.additional_gids,
    };
    if let Some(program) = &host_runtime {
        let runtime = HostRuntime {
            program,
            pod_directory: context.pod_directory,
        };
        let pid = runtime.start(id, &bundle, streams, container.tty)?;
        let user = Some(user);
        return Ok(StartedProcess { pid, user });
    }
    let privileges = Privileges {
        filter: seccomp::build_filter(seccomp, &names)?,
        capabilities: names,
    };
    privileges.store(&bundle)?;
    let create = |launcher: ProgramExecutor| {
        let (mut created, _) = builder(context, id, launcher, streams)?
            .as_init(&bundle)
            .with_systemd(false)
            .with_detach(true)
            .build()
            .map_err(|e| error_with_causes(&e))?;
        let pid = created
            .pid()
            .ok_or("the container has no process")?
            .as_raw();
        enter_cgroup(context, cgroup, pid)?;
        created.start().map_err(|e| error_with_causes(&e))?;
        Ok(pid)
    };
    let pid = wait_for_program(context, container.tty, privileges, device_mounts, create)
        .map_err(|reason| match &canary {
            Some(canary) => canary.explain(reason),
            None => reason,
        })
        .map_err(|reason| explain_memory_limit(reason, container.resources.memory_limit_bytes))?;
    Ok(StartedProcess {
        pid,
        user: Some(user),
    })
}

/// Fails if the pod's user namespace lacks one of the user's IDs.
fn check_ids(context: &LaunchContext<'_>, user: &users::User) -> Result<(), String> {
    let ids = [user.uid, user.gid]
        .into_iter()
        .chain(user.additional_gids.iter().copied());
    match ids.max() {
        Some(id) if context.first_user.is_some() && id >= IDS_PER_POD => Err(format!(
            "user or group ID {id} is too large: a pod with `hostUsers: false` has only {IDS_PER_POD} IDs"
        )),
        _ => Ok(()),
    }
}

fn all_capabilities() -> Result<Vec<String>, String> {
    let security = crate::Security {
        privileged: true,
        ..crate::Security::default()
    };
    capabilities(&security, last_capability(), true)
}

/// Looks `USER[:GROUP]` up in the files that the container of process `pid` has now.
pub fn find_user(user: &str, pid: Option<i32>) -> Result<users::User, String> {
    let pid = pid.ok_or("the container has not started yet")?;
    let security = crate::Security {
        user: user.to_owned(),
        ..crate::Security::default()
    };
    let read = |file| users::read_in_running_container(pid, file);
    users::resolve(&security, &read("/etc/passwd")?, &read("/etc/group")?)
}

/// Runs one more process in a container; returns it. `program` is the host's OCI runtime, if one runs the container.
pub fn start_exec(
    context: &LaunchContext<'_>,
    id: &str,
    program: Option<&Path>,
    (spec, overrides, user): (&ExecSpec, &ExecOverrides, Option<users::User>),
    streams: Streams,
) -> Result<StartedProcess, String> {
    let bundle = context.bundle(id);
    let text = fs::read_to_string(bundle.join("config.json"))
        .map_err(|e| format!("reading the container's configuration: {e}"))?;
    let mut config: serde_json::Value = serde_json::from_str(&text).map_err(|e| e.to_string())?;
    let mut process = config.field_mut("process").take();
    if crate::apparmor::is_removed_permissive(coracle_object::json_fields::text(
        &process,
        "/apparmorProfile",
    )) {
        process.set("apparmorProfile", serde_json::Value::Null);
    }
    process.set("args", serde_json::json!(spec.args));
    process.set("terminal", program.is_some() && spec.tty);
    if spec.tty
        && let Some(env) = process.field_mut("env").as_array_mut()
        && !env
            .iter()
            .any(|e| e.as_str().is_some_and(|e| e.starts_with("TERM=")))
    {
        env.push("TERM=xterm".into());
    }
    if let Some(user) = &user {
        check_ids(context, user)?;
        exec_process::set_user(&mut process, user, context.first_user.unwrap_or(0));
    }
    exec_process::apply(&mut process, overrides);
    let all_capabilities = overrides.is_privileged.then(all_capabilities).transpose()?;

    let user = coracle_object::json_fields::integer(&process, "/user/uid");
    change_stream_owner(&streams, user as u32)?;
    nix::unistd::setgroups(&[]).map_err(|e| format!("dropping the node's groups: {e}"))?;
    if let Some(program) = program {
        let runtime = HostRuntime {
            program,
            pod_directory: context.pod_directory,
        };
        if let Some(names) = &all_capabilities {
            spec::host_runtime::set_capabilities(&mut process, names);
        }
        let pid = runtime.exec(id, &process.to_string(), streams, spec.tty)?;
        return Ok(StartedProcess { pid, user: None });
    }

    // The command starts without a pause, so it must inherit these cgroups from this launcher.
    let cgroup = config.field_mut(["linux", "cgroupsPath"]).as_str();
    let cgroup = cgroup.ok_or("the container's configuration names no cgroup")?;
    enter_cgroup(context, cgroup, nix::unistd::getpid().as_raw())?;

    let file = bundle.join(format!("exec-{}.json", std::process::id()));
    fs::write(&file, process.to_string())
        .map_err(|e| format!("writing {}: {e}", file.display()))?;
    let mut privileges = Privileges::load(&bundle)?;
    if let Some(names) = all_capabilities {
        privileges.capabilities = names;
    }
    let result = wait_for_program(context, spec.tty, privileges, Vec::new(), |launcher| {
        builder(context, id, launcher, streams)?
            .as_tenant()
            .with_detach(true)
            .with_process(Some(&file))
            .build()
            .map(|(pid, _)| pid.as_raw())
            .map_err(|e| error_with_causes(&e))
    });
    let _ = fs::remove_file(file);
    result.map(|pid| StartedProcess { pid, user: None })
}

fn enter_cgroup(context: &LaunchContext<'_>, cgroup: &str, pid: i32) -> Result<(), String> {
    context
        .layout
        .attach_unmanaged(cgroup, pid)
        .map_err(|error| format!("entering cgroup {cgroup}: {error}"))
}

fn builder(
    context: &LaunchContext<'_>,
    id: &str,
    launcher: ProgramExecutor,
    streams: Streams,
) -> Result<ContainerBuilder, String> {
    let [stdin, stdout, stderr] = streams;
    Ok(ContainerBuilder::new(id.to_owned(), SyscallType::default())
        .with_executor(launcher)
        .with_root_path(context.containers())
        .map_err(|e| error_with_causes(&e))?
        .validate_id()
        .map_err(|e| error_with_causes(&e))?
        .with_stdin(stdin)
        .with_stdout(stdout)
        .with_stderr(stderr))
}

/// Runs `build` and waits until the new process has executed the program, or returns the error.
fn wait_for_program(
    context: &LaunchContext<'_>,
    tty: bool,
    privileges: Privileges,
    device_mounts: Vec<DeviceMount>,
    build: impl FnOnce(ProgramExecutor) -> Result<i32, String>,
) -> Result<i32, String> {
    let (read, write) =
        nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC).map_err(|e| e.to_string())?;
    let user_namespace = match context.first_user {
        Some(_) => Some(id_mapped_mounts::open_user_namespace(
            context.pod_directory,
        )?),
        None => None,
    };
    let launcher = ProgramExecutor {
        user_namespace: user_namespace.as_ref().map(AsRawFd::as_raw_fd),
        error_pipe: write.as_raw_fd(),
        tty,
        privileges,
        device_mounts,
    };
    let built = with_logged_errors(|| build(launcher));
    drop(write);
    let mut message = Vec::new();
    // The pipe closes when exec closes its last writing end.
    let _ = fs::File::from(read)
        .take(MESSAGE_BYTES_MAX)
        .read_to_end(&mut message);
    if message.is_empty() {
        return built;
    }
    Err(format!(
        "unable to start container process: {}",
        String::from_utf8_lossy(&message)
    ))
}

/// An error with all its causes.
fn error_with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text = format!("{text}: {inner_text}");
        }
        cause = inner.source();
    }
    text
}

/// Explains a start that failed without an error from libcontainer: its process in the container's cgroup was killed
/// for exceeding a low memory limit.
fn explain_memory_limit(reason: String, limit_bytes: Option<i64>) -> String {
    match limit_bytes {
        Some(limit) if limit < START_BYTES && reason.contains("BrokenChannel") => {
            format!("its memory limit is too low to start it ({limit} bytes): {reason}")
        }
        _ => reason,
    }
}

/// Sets the process's OOM score adjustment and returns the value set. Lowering it needs CAP_SYS_RESOURCE, which root in
/// a container lacks (proc(5)); then the current value stays. containerd does the same in `restrict_oom_score_adj`.
fn set_oom_score_adj(score: i32) -> Result<i32, String> {
    const FILE: &str = "/proc/self/oom_score_adj";
    match fs::write(FILE, score.to_string()) {
        Ok(()) => Ok(score),
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            let text = fs::read_to_string(FILE).map_err(|e| format!("reading {FILE}: {e}"))?;
            text.trim().parse().map_err(|e| format!("{FILE}: {e}"))
        }
        Err(error) => Err(format!("writing {score} to {FILE}: {error}")),
    }
}

fn throttled_processors() -> usize {
    (0..PROCESSORS_MAX)
        .take_while(|n| {
            Path::new(&format!("/sys/devices/system/cpu/cpu{n}/thermal_throttle")).exists()
        })
        .count()
}

/// The highest capability number that this kernel knows; 37 is that of Linux 3.16 to 5.7.
fn last_capability() -> usize {
    fs::read_to_string("/proc/sys/kernel/cap_last_cap")
        .ok()
        .and_then(|text| text.trim().parse().ok())
        .unwrap_or(37)
}

/// The container's configured devices; a privileged container gets all others too.
fn devices(container: &ContainerSpec) -> Result<Vec<Node>, String> {
    let mut devices = host_devices::from_paths(&container.devices)?;
    devices.extend(host_devices::mapped(&container.device_edits.nodes)?);
    if container.security.privileged {
        devices.extend(host_devices::all());
    }
    // Two plugins may add the same device.
    let mut paths = BTreeSet::new();
    devices.retain(|device| paths.insert(device.path.clone()));
    Ok(devices)
}

/// Restricts the container's devices, and returns whether anything does: a controller on v1, our BPF program on v2.
/// Without CONFIG_CGROUP_BPF nothing restricts them on v2.
fn restrict_devices(
    context: &LaunchContext<'_>,
    cgroup: &str,
    container: &ContainerSpec,
    devices: &[Node],
) -> bool {
    if *context.layout != Layout::Unified {
        return true;
    }
    !container.security.privileged
        && device_filter::attach(Path::new(&format!("/sys/fs/cgroup{cgroup}")), devices).is_ok()
}

/// Changes the streams' owner, so that a non-root program can reopen its output as /dev/stdout: runc's
/// `fixStdioPermissions`.
fn change_stream_owner(streams: &Streams, user: u32) -> Result<(), String> {
    for stream in streams {
        let data = nix::sys::stat::fstat(stream).map_err(|e| e.to_string())?;
        // Do not change /dev/null.
        if data.st_rdev == nix::sys::stat::makedev(1, 3) || data.st_uid == user {
            continue;
        }
        let user = Some(nix::unistd::Uid::from_raw(user));
        nix::unistd::fchown(stream, user, None)
            .map_err(|e| format!("changing the owner of the container's streams: {e}"))?;
    }
    Ok(())
}

/// Three descriptors for one terminal.
pub fn terminal_streams(terminal: OwnedFd) -> std::io::Result<Streams> {
    Ok([terminal.try_clone()?, terminal.try_clone()?, terminal])
}
