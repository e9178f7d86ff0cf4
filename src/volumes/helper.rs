//! Makes, mounts, grows and unmounts the file system of a volume, in a child of the node process.

use crate::process::files::BLOCK_BYTES;
use crate::process::fuse::structure;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

/// The first argument of the child. The second is one of the steps.
pub const VERB: &str = "volume-device";
pub const FORMAT: &str = "format";
pub const RESIZE: &str = "resize";
pub const MOUNT: &str = "mount";
pub const GROW: &str = "grow";
pub const UNMOUNT: &str = "unmount";

/// `linux/loop.h`; `LOOP_CONFIGURE` is there since Linux 5.8.
const LOOP_GET_STATUS64: u32 = 0x4c05;
const LOOP_SET_CAPACITY: u32 = 0x4c07;
const LOOP_CONFIGURE: u32 = 0x4c0a;
const LOOP_CTL_GET_FREE: u32 = 0x4c82;
const LO_FLAGS_AUTOCLEAR: u32 = 4;
const LO_FLAGS_DIRECT_IO: u32 = 16;
const EXT4_IOC_RESIZE_FS: u32 = 0x4008_6610;
/// Another program may take the free loop device first.
const LOOP_TRIES_MAX: usize = 20;
/// A service's PATH may lack these.
const PROGRAMS: &str = "/usr/local/sbin:/usr/sbin:/sbin:/usr/bin:/bin";

/// `coracle volume-device STEP …`
pub fn main(arguments: &[String]) -> ExitCode {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match arguments.as_slice() {
        [step @ (FORMAT | RESIZE | MOUNT), file, point] => {
            with_device(step, Path::new(file), Path::new(point))
        }
        [GROW, point, bytes] => bytes
            .parse()
            .map_err(io::Error::other)
            .and_then(|bytes| grow(Path::new(point), bytes)),
        [UNMOUNT, points @ ..] => points
            .iter()
            .try_for_each(|point| unmount(Path::new(point))),
        _ => Err(io::Error::other(
            "this is an internal command; the node process runs it",
        )),
    };
    result.map_or_else(
        |error| {
            eprint!("{error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn cannot<E: std::fmt::Display>(what: &str) -> impl FnOnce(E) -> io::Error {
    move |error| io::Error::other(format!("cannot {what}: {error}"))
}

/// `argument` has at least the size of the request's structure.
#[allow(unsafe_code, clippy::cast_lossless)] // The type of a request differs between C libraries.
fn ioctl(file: &File, request: u32, argument: &mut [u8]) -> nix::Result<i32> {
    // SAFETY: the kernel accesses at most the request's structure, which is inside `argument`.
    Errno::result(unsafe {
        libc::ioctl(
            file.as_raw_fd(),
            request as libc::Ioctl,
            argument.as_mut_ptr(),
        )
    })
}

/// Returns the path of a loop device on the file, and a handle. The device goes with its last user, and the file with it.
fn attach(file: &Path) -> io::Result<(String, File)> {
    let backing = File::options()
        .read(true)
        .write(true)
        .custom_flags(libc::O_DIRECT)
        .open(file)?;
    umount2(file, MntFlags::MNT_DETACH)?;
    // Makes the kernel ask for its size.
    backing.metadata()?;
    let control = File::open("/dev/loop-control")?;
    let [descriptor, block, flags] = [
        backing.as_raw_fd() as u32,
        BLOCK_BYTES as u32,
        LO_FLAGS_AUTOCLEAR | LO_FLAGS_DIRECT_IO,
    ]
    .map(u32::to_ne_bytes);
    for _ in 0..LOOP_TRIES_MAX {
        let path = format!("/dev/loop{}", ioctl(&control, LOOP_CTL_GET_FREE, &mut [])?);
        let device = File::options().read(true).write(true).open(&path)?;
        match ioctl(
            &device,
            LOOP_CONFIGURE,
            &mut structure::<304>(&[(0, &descriptor), (4, &block), (60, &flags)]),
        ) {
            Err(Errno::EBUSY) => {}
            result => return Ok(result.map(|_| (path, device))?),
        }
    }
    Err(Errno::EBUSY.into())
}

fn with_device(step: &str, file: &Path, point: &Path) -> io::Result<()> {
    let (path, device) = attach(file).map_err(cannot(
        "get a loop device (it needs Linux 5.8 with the module loop)",
    ))?;
    // What the file system reads from now on must be on all copies.
    device.sync_all()?;
    match step {
        // The volume is all zeros, so the tables need no writes.
        FORMAT => run(
            "mkfs.ext4",
            &[
                "-qF",
                "-b4096",
                "-m0",
                "-Tdefault",
                "-Enodiscard,lazy_itable_init=1,lazy_journal_init=1",
                &path,
            ],
            0,
        )?,
        RESIZE => {
            run("e2fsck", &["-fy", &path], 2)?;
            run("resize2fs", &[&path], 0)?;
            return device.sync_all();
        }
        // It checks only a file system with errors, and repairs it as Raspberry Pi OS does at a boot.
        _ => run("e2fsck", &["-y", &path], 2)?,
    }
    fs::create_dir_all(point)?;
    mount(
        Some(&*path),
        point,
        Some("ext4"),
        MsFlags::empty(),
        Some("noinit_itable,errors=remount-ro"),
    )
    .map_err(cannot("mount it"))?;
    if step == FORMAT {
        // As a local claim: any user may write, and databases find it empty.
        let prepared = fs::set_permissions(point, fs::Permissions::from_mode(0o777))
            .and_then(|()| fs::remove_dir(point.join("lost+found")));
        unmount(point).and(prepared)?;
        device.sync_all()?;
    }
    Ok(())
}

fn run(program: &str, arguments: &[&str], code_max: i32) -> io::Result<()> {
    let output = Command::new(program)
        .args(arguments)
        .env("PATH", PROGRAMS)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .output();
    let output = output.map_err(cannot(&format!("run {program} (install e2fsprogs)")))?;
    if output.status.code().is_some_and(|code| code <= code_max) {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "{program} ended with {}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    )))
}

fn grow(point: &Path, bytes: u64) -> io::Result<()> {
    let root = File::open(point)?;
    let number = root.metadata()?.dev();
    let name = fs::read_link(format!(
        "/sys/dev/block/{}:{}",
        libc::major(number),
        libc::minor(number)
    ))?;
    let device = File::open(Path::new("/dev").join(name.file_name().unwrap_or_default()))?;
    // The first call makes the kernel ask for the file's size.
    ioctl(&device, LOOP_GET_STATUS64, &mut [0; 232])
        .and_then(|_| ioctl(&device, LOOP_SET_CAPACITY, &mut []))
        .map_err(cannot("grow the loop device"))?;
    let grown = ioctl(
        &root,
        EXT4_IOC_RESIZE_FS,
        &mut (bytes / BLOCK_BYTES as u64).to_ne_bytes(),
    );
    grown.map_err(cannot(
        "grow the file system while it is mounted, so it grows when its pod is started again",
    ))?;
    Ok(nix::unistd::syncfs(root.as_raw_fd())?)
}

fn unmount(point: &Path) -> io::Result<()> {
    // This fails after fencing, when there is nothing left to save.
    let _ = File::open(point).map(|root| nix::unistd::syncfs(root.as_raw_fd()));
    umount2(point, MntFlags::MNT_DETACH).map_err(cannot("unmount it"))?;
    // Pods that were started later have a copy of the mount, which goes with the directory.
    fs::remove_dir(point)
}
