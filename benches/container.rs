//! Time to start a container, run `true` and remove it, in alternation with runc. `CORACLE_BIN` names another shim.
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

mod gauge;

#[path = "../tests/common/programs.rs"]
mod programs;

use coracle_image::RootFs;
use coracle_runtime::{
    ContainerSpec, Resources, RunId, Runtime, RuntimeConfig, RuntimeEvent, SandboxSpec, Security,
    remove_all,
};
use gauge::{Comparison, Rows};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const ROUNDS: u32 = 30;

fn main() {
    if !nix::unistd::geteuid().is_root() {
        eprintln!("NOT MEASURED: starting containers needs root");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let config = RuntimeConfig {
        state_dir: directory.path().join("state"),
        run_dir: directory.path().join("run"),
        cgroup_root: format!("coracle-bench-{}", std::process::id()),
        executable: std::env::var_os("CORACLE_BIN")
            .map_or_else(|| env!("CARGO_BIN_EXE_coracle").into(), PathBuf::from),
    };
    let tokio = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    tokio.block_on(measure(directory.path(), config.clone()));
    remove_all(&config).unwrap();
}

async fn measure(directory: &Path, config: RuntimeConfig) {
    let lower = directory.join("lower");
    fs::create_dir_all(lower.join("bin")).unwrap();
    fs::copy(programs::busybox_program(), lower.join("bin/busybox")).unwrap();
    let bundle = bundle(directory, &lower);
    let (runtime, mut events) = Runtime::open(config).await.unwrap();
    let sandbox = SandboxSpec {
        pod_uid: "bench".into(),
        namespace: "default".into(),
        name: "bench".into(),
        hostname: "bench".into(),
        host_network: false,
        host_pid: false,
        host_ipc: false,
        cgroup: "podbench".into(),
        resolv_conf: "nameserver 10.43.0.10\n".into(),
        sysctls: Vec::new(),
        share_process_namespace: false,
        first_user: None,
    };
    let pid = runtime.create_sandbox(&sandbox).await.unwrap().pid;
    let mut times = Comparison::new(vec!["Coracle", "runc"]);
    for attempt in 0..ROUNDS {
        let spec = spec(directory, &lower, attempt);
        let run = RunId {
            container: "true".into(),
            attempt,
        };
        let begin = Instant::now();
        runtime.start_container("bench", &spec).await.unwrap();
        while !matches!(
            events.recv().await.unwrap(),
            RuntimeEvent::ContainerExited { .. }
        ) {}
        runtime.remove_container("bench", &run).await.unwrap();
        times.add(0, ms(begin.elapsed()));
        let begin = Instant::now();
        let runc = Command::new("runc")
            .args(["run", "--bundle"])
            .arg(&bundle)
            .arg(format!("coracle-bench-{}-{attempt}", std::process::id()))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .status();
        if runc.is_ok_and(|status| status.success()) {
            times.add(1, ms(begin.elapsed()));
        }
    }
    let mut rows = Rows::default();
    rows.push("start, run `true`, remove, ms", times.to_string(), "");
    let memory = gauge::mib(gauge::anonymous_bytes(pid as u32));
    rows.push("the idle shim's memory not from files", memory, "");
    rows.print();
    runtime.remove_sandbox("bench").await.unwrap();
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

/// A bundle as `runc spec` writes it, with our program.
fn bundle(directory: &Path, lower: &Path) -> PathBuf {
    let bundle = directory.join("bundle");
    fs::create_dir_all(&bundle).unwrap();
    let _ = Command::new("runc")
        .arg("spec")
        .current_dir(&bundle)
        .status();
    if let Ok(text) = fs::read_to_string(bundle.join("config.json")) {
        let mut config: serde_json::Value = serde_json::from_str(&text).unwrap();
        config["root"]["path"] = serde_json::json!(lower);
        config["process"]["terminal"] = serde_json::json!(false);
        config["process"]["args"] = serde_json::json!(["/bin/busybox", "true"]);
        fs::write(bundle.join("config.json"), config.to_string()).unwrap();
    }
    bundle
}

fn spec(directory: &Path, lower: &Path, attempt: u32) -> ContainerSpec {
    let own = directory.join("state").join(attempt.to_string());
    for part in ["upper", "work", "merged"] {
        fs::create_dir_all(own.join(part)).unwrap();
    }
    ContainerSpec {
        name: "true".into(),
        attempt,
        root_fs: RootFs {
            lower: vec![lower.to_owned()],
            upper: own.join("upper"),
            work: own.join("work"),
            merged: own.join("merged"),
        },
        args: vec!["/bin/busybox".into(), "true".into()],
        env: Vec::new(),
        working_dir: PathBuf::new(),
        tty: false,
        stdin: false,
        mounts: Vec::new(),
        resources: Resources {
            cpu_shares: 2,
            ..Resources::default()
        },
        security: Security::default(),
        log_path: own.join("0.log"),
        log_file_bytes_max: 1 << 20,
        log_files_max: 2,
        stdin_once: false,
        processes_of: None,
        devices: Vec::new(),
        volumes: Vec::new(),
        device_edits: Default::default(),
        oci_runtime: None,
        is_volatile: false,
        groups: Vec::new(),
        rlimits: Vec::new(),
    }
}
