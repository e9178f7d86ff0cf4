//! The shim: a small single-threaded process that runs the containers of one pod.
//!
//! Inputs: requests over a Unix socket. Outputs: the containers as its children, their logs and exits.
//!
//! Invariants: it is always single-threaded, so that it can fork. Work that leaves garbage on the heap runs in
//! short-lived children. Every exit is kept until its run is removed. It does not know the API server, nor whether a
//! node process runs.

mod attach;
mod bind_mounts;
mod clean_start;
mod clients;
mod confinement;
mod container;
pub mod container_init;
mod controllers;
mod device_filter;
mod device_mounts;
mod diagnostics;
mod exec_process;
mod host_devices;
mod host_runtime;
mod id_mapped_mounts;
mod idmap;
mod kill_switch;
mod launch;
mod log_throttle;
mod namespaces;
mod owner;
mod pod_init;
mod privileges;
mod program;
mod root;
mod server;
mod sys;
mod trial;
mod ulimits;
mod user_namespace;
mod volumes;

pub(crate) use host_runtime::STATE as HOST_RUNTIME_STATE;

pub use confinement::{is_in_kernel_file_system, normalize};
pub use root::resolve_in_container;
pub use sys::set_non_blocking;
pub use trial::{ContainerTrial, try_pod};

use super::cgroups;
use super::protocol::{CONFIG_FILE, PID_FILE, SOCKET_FILE, ShimConfig};
use nix::sys::prctl;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::ExitCode;

/// Written to standard output when the shim is ready.
pub const READY: &str = "ready";
/// As containerd's shim: killed last by the OOM killer.
const OOM_SCORE_ADJ: &str = "-998";
/// Cgroup of all shims, below the root. On v2 a pod's own cgroup cannot have processes.
pub const CGROUP: &str = "shims";

/// `coracle shim <directory>`: runs one pod until it is removed. It must not be called from an async runtime.
pub fn shim_main(arguments: &[String]) -> ExitCode {
    let Some(directory) = arguments.first().map(Path::new) else {
        eprintln!(
            "`coracle shim` is an internal command; the node process starts it with a pod's run directory"
        );
        return ExitCode::from(2);
    };
    // Close descriptors that the node process opened without close-on-exec.
    // SAFETY: this process has not opened a descriptor yet.
    #[expect(unsafe_code)]
    let closed = unsafe { sys::close_inherited() };
    if let Err(error) = closed {
        println!("starting a shim: closing inherited descriptors: {error}");
        return ExitCode::FAILURE;
    }
    // The parent exits at once, so that the shim is not a child of the node process.
    // SAFETY: the shim has a single thread.
    #[expect(unsafe_code)]
    let forked = unsafe { sys::fork() };
    match forked {
        Ok(Some(_)) => return ExitCode::SUCCESS,
        Ok(None) => {}
        Err(error) => {
            println!("starting a shim: fork: {error}");
            return ExitCode::FAILURE;
        }
    }
    clean_start::reset_process();
    // The kernel has named the process after the descriptor that it was started through.
    let _ = prctl::set_name(c"coracle");
    sys::limit_free_heap();
    match create_server(directory) {
        Ok(server) => {
            print!("{READY}");
            let _ = std::io::stdout().flush();
            if let Err(error) = sys::detach_standard_streams() {
                tracing::warn!(%error, "the shim cannot close its standard streams");
            }
            server.run()
        }
        Err(error) => {
            println!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn create_server(directory: &Path) -> Result<server::Server, String> {
    let at = |operation: &str, error: &dyn std::fmt::Display| {
        format!(
            "starting the shim in {}: {operation}: {error}",
            directory.display()
        )
    };
    let bytes = std::fs::read(directory.join(CONFIG_FILE)).map_err(|e| at(CONFIG_FILE, &e))?;
    let config: ShimConfig = postcard::from_bytes(&bytes).map_err(|e| at(CONFIG_FILE, &e))?;
    let layout = cgroups::layout().map_err(|e| at("cgroups", &e))?;
    let own = format!("{}/{CGROUP}", config.cgroup_root);
    layout
        .create_and_join(&own)
        .map_err(|e| at("entering its cgroup", &e))?;
    let pod = config.pod_cgroup();
    layout
        .create(&pod)
        .map_err(|e| at("creating the pod's cgroup", &e))?;
    // Protect the shim from the OOM killer. This fails without CAP_SYS_RESOURCE, which even root may lack.
    let _ = std::fs::write("/proc/self/oom_score_adj", OOM_SCORE_ADJ);
    nix::unistd::setsid().map_err(|e| at("setsid", &e))?;
    std::env::set_current_dir("/").map_err(|e| at("chdir", &e))?;
    prctl::set_child_subreaper(true).map_err(|e| at("child subreaper", &e))?;
    // Needed for volumes with bidirectional mount propagation.
    let host_mounts = std::fs::File::open("/proc/self/ns/mnt")
        .map_err(|e| at("its mount namespace", &e))?
        .into();
    namespaces::create(&config.spec, directory)?;
    let signals = sys::child_signals().map_err(|e| at("signalfd", &e))?;
    let socket = directory.join(SOCKET_FILE);
    let _ = std::fs::remove_file(&socket);
    let listener = UnixListener::bind(&socket).map_err(|e| at(SOCKET_FILE, &e))?;
    std::fs::set_permissions(&socket, std::fs::Permissions::from_mode(0o600))
        .map_err(|e| at(SOCKET_FILE, &e))?;
    listener
        .set_nonblocking(true)
        .map_err(|e| at(SOCKET_FILE, &e))?;
    std::fs::write(directory.join(PID_FILE), std::process::id().to_string())
        .map_err(|e| at(PID_FILE, &e))?;
    Ok(server::Server::new(
        config,
        directory.to_owned(),
        layout,
        listener,
        signals,
        host_mounts,
    ))
}
