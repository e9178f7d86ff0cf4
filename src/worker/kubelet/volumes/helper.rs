//! Mounts and unmounts in a child process, because these calls may wait for a server that never answers. The node
//! process then stays responsive, and can end.

use super::Ownership;
use super::compose::{self, ClaimMount, Request, down, import, replaced, stall, whole_claim};
use super::nfs::program as nfs;
use crate::volumes::await_attach;
use coracle_host::back_off;
use coracle_records::claim_helper::down::DELETE_VOLUMES;
use coracle_records::claim_helper::import::{RECEIVE, SEND, WAIT};
use coracle_records::claim_helper::replaced::LIST_REPLACED;
use coracle_records::claim_helper::whole_claim::{HOLD, RECEIVE_CLAIM, SEND_CLAIM, SETTLE};
use coracle_records::claim_helper::{HELPER_VERB, binds};
use coracle_runtime::subpath;
use coracle_tree_archive::attributes;
use nix::mount::{MntFlags, umount2};
use nix::sys::memfd::{MFdFlags, memfd_create};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// Removes a mount; after it comes the mount point.
const UNMOUNT: &str = "unmount";
/// Applies `fsGroup`; after it come the directory, the group, and whether only a mismatch of the root counts.
const SET_GROUP: &str = "set-group";
/// Creates and checks a sub path; after it come the volume's directory and the path.
const SUB_PATH: &str = "sub-path";
/// Prepares the claim of a Compose project; the request and the answer are JSON on the standard streams.
const PREPARE_CLAIM: &str = "prepare-claim";
/// Enough to copy several gigabytes of an image on an SD card.
const PREPARE_CLAIM_DEADLINE: Duration = Duration::from_mins(30);
/// The container waits after this time, and is tried again.
const SUB_PATH_DEADLINE: Duration = Duration::from_secs(10);
/// Enough for millions of files on an SD card.
const SET_GROUP_DEADLINE: Duration = Duration::from_hours(1);
const PROGRAM: &str = "/proc/self/exe";
/// Pauses while waiting for the child, which usually takes a few milliseconds.
const PAUSE_FIRST: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Longest error message that is read.
const MESSAGE_BYTES_MAX: u64 = 4096;
/// An unmounted file system disappears at once. The kernel may then wait for its server, which nobody waits for.
const UNMOUNT_DEADLINE: Duration = Duration::from_secs(5);

/// How a child process ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Ended {
    Successfully,
    WithError(String),
    /// It was killed, which it may notice only when the server answers.
    ByDeadline,
}

/// `coracle volume-helper …`: the child process.
pub fn main(arguments: &[String]) -> ExitCode {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match arguments.as_slice() {
        [nfs::MOUNT_NFS, server, path, target, options] => {
            nfs::run(server, path, Path::new(target), options)
        }
        [UNMOUNT, target] => umount2(Path::new(target), MntFlags::MNT_DETACH)
            .map_err(|error| format!("cannot unmount {target}: {}", error.desc())),
        [SET_GROUP, root, group, on_root_mismatch] => {
            let ownership = Ownership {
                group: group.parse().ok(),
                on_root_mismatch: *on_root_mismatch == "true",
            };
            ownership
                .apply(Path::new(root), false)
                .map_err(|error| error.to_string())
        }
        [SUB_PATH, root, path] => subpath::open_or_create(Path::new(root), Path::new(path))
            .map(drop)
            .map_err(|error| error.to_string()),
        [await_attach::STEP, program, arguments @ ..] => {
            return await_attach::main(program, arguments);
        }
        [SEND, root, path] => {
            let output = io::BufWriter::new(io::stdout().lock());
            import::send(Path::new(root), Path::new(path), output)
                .map_err(|error| error.to_string())
        }
        [attributes::COPY, from, to] => {
            attributes::copy(Path::new(from), Path::new(to)).map_err(|error| error.to_string())
        }
        [PREPARE_CLAIM] => answer_claim_request().map_err(|error| error.to_string()),
        [DELETE_VOLUMES, root, paths @ ..] => down::delete_volumes(Path::new(root), paths)
            .map(|remainder| print!("{}", serde_json::json!(remainder)))
            .map_err(|error| error.to_string()),
        [step @ (binds::PLACE | binds::REPLACE), root, host, binds] => {
            let replaces = *step == binds::REPLACE;
            parse_binds(binds)
                .and_then(|binds| {
                    compose::binds::place(Path::new(root), Path::new(host), &binds, replaces)
                        .map_err(|error| error.to_string())
                })
                .map(|report| print!("{report}"))
        }
        [binds::INSPECT, host, binds] => parse_binds(binds)
            .and_then(|binds| {
                compose::bind_targets::inspect(Path::new(host), &binds)
                    .map_err(|error| error.to_string())
            })
            .map(|targets| println!("{}", serde_json::json!(targets))),
        [LIST_REPLACED, root] => replaced::list(Path::new(root))
            .map(|found| print!("{}", serde_json::json!(found)))
            .map_err(|error| error.to_string()),
        [WAIT, root] => import::wait(Path::new(root)).map_err(|error| error.to_string()),
        [RECEIVE, root, path, replaces] => {
            let input = io::stdin().lock();
            import::receive(Path::new(root), Path::new(path), *replaces == "true", input)
                .map(|kept| print!("{}", kept.unwrap_or_default().display()))
                .map_err(|error| error.to_string())
        }
        [HOLD, root, id] => {
            whole_claim::hold(Path::new(root), id).map_err(|error| error.to_string())
        }
        [SETTLE, root, id] => whole_claim::lock(Path::new(root), id)
            .map(drop)
            .map_err(|error| error.to_string()),
        [RECEIVE_CLAIM, root, id, replaces] => {
            let input = stall::Watched::new(io::stdin().lock());
            whole_claim::receive(Path::new(root), id, *replaces == "true", input)
                .map(|kept| print!("{}", kept.unwrap_or_default()))
                .map_err(|error| error.to_string())
        }
        [SEND_CLAIM, root, id] => {
            let output = io::BufWriter::new(stall::Watched::new(io::stdout().lock()));
            whole_claim::send(Path::new(root), id, output).map_err(|error| error.to_string())
        }
        _ => Err(
            "`coracle volume-helper` is an internal command; the node process runs it".to_owned(),
        ),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprint!("{message}");
            ExitCode::FAILURE
        }
    }
}

fn answer_claim_request() -> io::Result<()> {
    let request = serde_json::from_reader(io::stdin().lock())?;
    let added = compose::prepare(&request).map_err(io::Error::other)?;
    println!("{}", serde_json::to_string(&added)?);
    Ok(())
}

fn command(arguments: &[&OsStr]) -> Command {
    let mut command = Command::new(PROGRAM);
    command.arg(HELPER_VERB).args(arguments);
    command.stdin(Stdio::null()).stdout(Stdio::null());
    command
}

/// Runs this program with the arguments, at most until the deadline. Blocks, so the deadline must be short.
pub fn run(arguments: &[&OsStr], deadline: Duration) -> Ended {
    let mut child = match Helper::start(command(arguments), deadline) {
        Ok(child) => child,
        Err(ended) => return ended,
    };
    loop {
        match child.check() {
            Ok(ended) => return ended,
            Err(pause) => std::thread::sleep(pause),
        }
    }
}

/// Holds no thread while the child runs. The child goes on until its deadline if the caller stops waiting.
async fn run_long(command: Command, deadline: Duration) -> Ended {
    let waiting = coracle_containment::spawn(async move {
        let starting =
            coracle_containment::spawn_blocking(move || Helper::start(command, deadline));
        let mut child = starting
            .await
            .map_err(|error| Ended::WithError(error.to_string()))??;
        loop {
            match child.check() {
                Ok(ended) => return Ok(ended),
                Err(pause) => tokio::time::sleep(pause).await,
            }
        }
    });
    match waiting.await {
        Ok(Ok(ended) | Err(ended)) => ended,
        Err(error) => Ended::WithError(error.to_string()),
    }
}

/// A running child process.
struct Helper {
    /// `None` after its deadline.
    child: Option<Child>,
    deadline: Instant,
    pause: Duration,
}

impl Helper {
    fn start(mut command: Command, time: Duration) -> Result<Helper, Ended> {
        let child = command.stderr(Stdio::piped()).spawn();
        let child =
            child.map_err(|error| Ended::WithError(format!("cannot start a process: {error}")))?;
        Ok(Helper {
            child: Some(child),
            deadline: Instant::now() + time,
            pause: PAUSE_FIRST,
        })
    }

    /// How it has ended, or else the pause until the next check.
    fn check(&mut self) -> Result<Ended, Duration> {
        let Some(mut child) = self.child.take() else {
            return Ok(Ended::ByDeadline);
        };
        match child.try_wait() {
            Ok(Some(status)) if status.success() => Ok(Ended::Successfully),
            Ok(Some(status)) => Ok(Ended::WithError(error_message(child, status))),
            Err(error) => Ok(Ended::WithError(error.to_string())),
            Ok(None) if Instant::now() >= self.deadline => {
                let _ = child.kill();
                // It may end much later.
                std::thread::spawn(move || child.wait());
                Ok(Ended::ByDeadline)
            }
            Ok(None) => {
                self.child = Some(child);
                let next = back_off::doubled(self.pause, PAUSE_MAX);
                Err(std::mem::replace(&mut self.pause, next))
            }
        }
    }
}

fn error_message(child: Child, status: ExitStatus) -> String {
    let mut message = String::new();
    if let Some(output) = child.stderr {
        // Anything that is not text would not help.
        let _ = output.take(MESSAGE_BYTES_MAX).read_to_string(&mut message);
    }
    match message.trim() {
        "" => format!("the process ended with {status}"),
        message => message.to_owned(),
    }
}

/// Applies `fsGroup` to a volume whose device may wait for the node process.
pub async fn apply_in_child(ownership: Ownership, root: &Path) -> Result<(), String> {
    let group = ownership.group.map_or_default(|group| group.to_string());
    let on_root_mismatch = ownership.on_root_mismatch.to_string();
    let command = command(&[
        SET_GROUP.as_ref(),
        root.as_os_str(),
        group.as_ref(),
        on_root_mismatch.as_ref(),
    ]);
    match run_long(command, SET_GROUP_DEADLINE).await {
        Ended::Successfully => Ok(()),
        Ended::WithError(message) => Err(message),
        Ended::ByDeadline => Err("fsGroup was not applied within an hour".to_owned()),
    }
}

/// Creates and checks a sub path of a volume on a server.
pub async fn prepare_sub_path(root: &Path, path: &str) -> Result<(), String> {
    let command = command(&[SUB_PATH.as_ref(), root.as_os_str(), path.as_ref()]);
    match run_long(command, SUB_PATH_DEADLINE).await {
        Ended::Successfully => Ok(()),
        Ended::WithError(message) => Err(message),
        Ended::ByDeadline => Err("the volume does not answer".to_owned()),
    }
}

/// Prepares the claim of a Compose project, and returns the mounts for the image's volumes.
pub(crate) async fn prepare_claim(request: &Request) -> io::Result<Vec<ClaimMount>> {
    // Unlike pipes, files in memory never make one process wait for the other.
    let create = || memfd_create(c"claim", MFdFlags::MFD_CLOEXEC).map(File::from);
    let input = create()?;
    let mut output = create()?;
    input.write_all_at(&serde_json::to_vec(request)?, 0)?;

    let mut command = command(&[PREPARE_CLAIM.as_ref()]);
    command.stdin(input).stdout(output.try_clone()?);
    match run_long(command, PREPARE_CLAIM_DEADLINE).await {
        Ended::Successfully => {
            output.rewind()?;
            Ok(serde_json::from_reader(BufReader::new(output))?)
        }
        Ended::WithError(message) => Err(io::Error::other(message)),
        Ended::ByDeadline => Err(io::Error::other(
            "the project's claim was not prepared within 30 minutes",
        )),
    }
}

/// Removes the mount. The caller checks in the mount table that it is gone.
pub fn unmount(point: &Path) -> Result<(), String> {
    match run(&[UNMOUNT.as_ref(), point.as_os_str()], UNMOUNT_DEADLINE) {
        Ended::Successfully | Ended::ByDeadline => Ok(()),
        Ended::WithError(message) => Err(message),
    }
}

fn parse_binds(json: &str) -> Result<Vec<coracle_records::compose_binds::DirectBind>, String> {
    serde_json::from_str(json).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(script: &str, millis: u64) -> impl Future<Output = Ended> + use<> {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        run_long(command, Duration::from_millis(millis))
    }

    #[tokio::test]
    async fn a_process_ends_by_itself_or_by_the_deadline() {
        assert_eq!(start("exit 0", 10_000).await, Ended::Successfully);
        let error = Ended::WithError("no such server".to_owned());
        assert_eq!(
            start("echo no such server >&2; exit 1", 10_000).await,
            error
        );
        assert_eq!(start("exec sleep 60", 50).await, Ended::ByDeadline);
    }

    #[test]
    fn waiting_holds_no_thread() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder
            .enable_time()
            .max_blocking_threads(1)
            .build()
            .unwrap();
        let directory = tempfile::tempdir().unwrap();
        let mark = directory.path().join("mark").display().to_string();

        let first = start(&format!("until test -e {mark}; do sleep 0.1; done"), 20_000);
        let second = start(&format!("touch {mark}"), 20_000);
        let ended = runtime.block_on(futures::future::join(first, second));
        assert_eq!(ended, (Ended::Successfully, Ended::Successfully));
    }
}
