//! Finds out whether this host has what a test needs. It tries each operation, because root in a container lacks most.

pub use super::programs::{busybox_program, find_program};
use super::suite::cannot_run;
use anyhow::{Context, Result, ensure};
use coracle_runtime::cgroups;
use coracle_runtime::cgroups::limits::{LimitValue, Limiter, Limits, MissingController};
use nix::mount::{MsFlags, mount, umount};
use nix::sched::{CloneFlags, unshare};
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;

#[derive(Clone, Copy)]
pub enum Need<'a> {
    /// Mount and network namespaces, with mounts and links in them.
    Namespaces,
    /// Namespaces, cgroups, overlayfs and nftables.
    Containers,
    Fuse,
    LoopDevices,
    /// FUSE, loop devices and e2fsprogs.
    ReplicatedVolumes,
    /// The program of the tests' image.
    StaticBusybox,
    /// A program on the `PATH`.
    Program(&'a str),
}

/// Ends the test with [`cannot_run`] if the host lacks this. That unwinds, so a test requires beforehand what its
/// other threads and destructors need.
pub fn require(need: Need) {
    if let Err(reason) = check(need) {
        cannot_run(reason);
    }
}

/// For programs that a script or the node starts. [`super::run`] notices by itself that its program is missing.
pub fn require_programs(programs: &[&str]) {
    for program in programs {
        require(Need::Program(program));
    }
}

pub fn has(need: Need) -> bool {
    check(need).is_ok()
}

/// The error is the reason that the test prints.
fn check(need: Need) -> Result<(), String> {
    static NAMESPACES: OnceLock<Result<()>> = OnceLock::new();
    static CONTAINERS: OnceLock<Result<()>> = OnceLock::new();
    let report = |name: &str, outcome: &Result<()>| match outcome {
        Ok(()) => Ok(()),
        Err(error) => Err(format!("needs {name}: {error:#}")),
    };

    match need {
        Need::Namespaces if !super::is_root() => Err("needs root".to_owned()),
        Need::Namespaces => {
            check(Need::Program("ip"))?;
            report("namespaces", NAMESPACES.get_or_init(try_namespaces))
        }
        Need::Containers => {
            check(Need::Namespaces)?;
            check(Need::Program("nft"))?;
            report("containers", CONTAINERS.get_or_init(try_containers))
        }
        Need::Fuse => report("FUSE", &try_device("/dev/fuse")),
        Need::LoopDevices => report("loop devices", &try_loop_device()),
        Need::ReplicatedVolumes => [Need::Fuse, Need::LoopDevices, Need::Program("mke2fs")]
            .into_iter()
            .try_for_each(check),
        Need::StaticBusybox => {
            check(Need::Program("busybox"))?;
            report("busybox-static", &check_static(&busybox_program()))
        }
        Need::Program(name) => find_program(name)
            .map(drop)
            .ok_or_else(|| format!("needs {name}")),
    }
}

/// Checks that a program runs without the host's libraries. A dynamic one names its loader in its first page.
pub fn check_static(program: &Path) -> Result<()> {
    let mut page = Vec::new();
    File::open(program)
        .and_then(|file| file.take(4096).read_to_end(&mut page))
        .with_context(|| program.display().to_string())?;

    let has_loader = page.windows(4).any(|bytes| bytes == b"/ld-");
    ensure!(
        page.starts_with(b"\x7fELF") && !has_loader,
        "{} is not linked statically",
        program.display()
    );
    Ok(())
}

/// Moves temporary files to a disk, unless `TMPDIR` is set. `/tmp` is often a tmpfs without devices, whose files count
/// as the memory of the pod that wrote them.
pub fn use_disk_for_temporary_files() {
    let disk = Path::new("/var/tmp");
    if std::env::var_os("TMPDIR").is_none() && disk.is_dir() {
        tempfile::env::override_temp_dir(disk).unwrap();
    }
}

fn try_namespaces() -> Result<()> {
    in_new_namespaces(|| try_command("ip", "link add left type veth peer name right").map(drop))
}

fn try_containers() -> Result<()> {
    try_cgroup().context("cannot create a cgroup with limits")?;
    in_new_namespaces(|| {
        try_command("nft", "add table inet probe")?;
        try_overlay().context("cannot mount overlayfs in the temporary directory")
    })
}

fn in_new_namespaces(probe: fn() -> Result<()>) -> Result<()> {
    let thread = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET).context("unshare")?;
        let none = None::<&str>;
        mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).context("mount")?;
        probe()
    });
    thread.join().unwrap()
}

fn try_cgroup() -> Result<()> {
    let name = format!("coracle-probe-{}", std::process::id());
    let layout = cgroups::layout()?;
    layout.create(&name)?;

    let limits = Limits {
        cpu_quota_us: Some(LimitValue::Value(10_000)),
        memory_bytes: Some(LimitValue::Value(64 << 20)),
        pids: Some(LimitValue::Value(64)),
        ..Limits::default()
    };
    let limited =
        Limiter::new(layout.clone(), name.clone()).set("", &limits, MissingController::Refuse);

    for directory in layout.directories(&name) {
        // A hierarchy can be mounted twice.
        if directory.try_exists()? {
            fs::remove_dir(directory)?;
        }
    }
    Ok(limited?)
}

fn try_overlay() -> Result<()> {
    let directory = tempfile::tempdir()?;
    for name in ["lower", "upper", "work", "merged"] {
        fs::create_dir(directory.path().join(name))?;
    }

    let root = directory.path().display();
    let options = format!("lowerdir={root}/lower,upperdir={root}/upper,workdir={root}/work");
    let merged = directory.path().join("merged");
    mount(
        Some("overlay"),
        &merged,
        Some("overlay"),
        MsFlags::empty(),
        Some(options.as_str()),
    )?;
    Ok(umount(&merged)?)
}

/// A container may have the control device, but not the devices that it creates.
fn try_loop_device() -> Result<()> {
    try_device("/dev/loop-control")?;
    let device = try_command("losetup", "-f")?;
    ensure!(Path::new(&device).try_exists()?, "there is no {device}");
    Ok(())
}

fn try_device(path: &'static str) -> Result<()> {
    File::options()
        .read(true)
        .write(true)
        .open(path)
        .context(path)?;
    Ok(())
}

fn try_command(program: &'static str, arguments: &str) -> Result<String> {
    let output = Command::new(program)
        .args(arguments.split(' '))
        .output()
        .context(program)?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{program} {arguments}: {}",
        errors.lines().next().unwrap_or_default()
    );
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
