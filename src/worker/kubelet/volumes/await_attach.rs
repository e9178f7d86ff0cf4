//! Holds the command of `coracle run` or `compose run` until its client has attached, so that the client gets all output.
//!
//! The container's first process is this binary. It waits for a byte in a file, and then becomes the command.

use crate::host::dirs::Dirs;
use coracle_records::claim_helper::HELPER_VERB;
use coracle_runtime::{ContainerSpec, Mount};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};
use std::{fs, io};

/// The step of `coracle volume-helper`. After it comes the command.
pub const STEP: &str = "await-attach";
const PROGRAM: &str = "/.coracle";
const FLAG: &str = "/.attached";
/// The client may have been killed.
const TIMEOUT: Duration = Duration::from_mins(2);
const POLL: Duration = Duration::from_millis(10);
/// The exit codes of `docker run`.
const EXIT_NOT_RUN: u8 = 125;
const EXIT_NOT_EXECUTABLE: u8 = 126;
const EXIT_NOT_FOUND: u8 = 127;

fn flag_file(dirs: &Dirs, uid: &str) -> PathBuf {
    dirs.volumes_in_memory(uid).join(".attached")
}

pub fn wrap(
    spec: &mut ContainerSpec,
    dirs: &Dirs,
    uid: &str,
    executable: &Path,
) -> Result<(), crate::volumes::VolumeError> {
    let flag = flag_file(dirs, uid);
    crate::volumes::create_world_writable_file(&flag)?;
    for (source, target) in [(executable.to_owned(), PROGRAM), (flag, FLAG)] {
        spec.mounts.push(Mount {
            source,
            target: target.into(),
            read_only: true,
            ..Mount::default()
        });
    }
    spec.args
        .splice(0..0, [PROGRAM, HELPER_VERB, STEP].map(str::to_owned));
    Ok(())
}

/// Does nothing for other pods.
pub fn release(dirs: &Dirs, uid: &str) -> io::Result<()> {
    let file = fs::File::options().write(true).open(flag_file(dirs, uid));
    coracle_host::if_found(file)?.map_or(Ok(()), |file| file.set_len(1))
}

/// Runs in the container.
pub fn main(program: &str, arguments: &[&str]) -> ExitCode {
    let began = Instant::now();
    while !fs::metadata(FLAG).is_ok_and(|flag| flag.len() > 0) {
        if began.elapsed() > TIMEOUT {
            eprintln!("no client has attached, so the command was not run");
            return ExitCode::from(EXIT_NOT_RUN);
        }
        std::thread::sleep(POLL);
    }

    let error = Command::new(program).args(arguments).exec();
    eprintln!("cannot run {program:?}: {error}");
    ExitCode::from(match error.kind() {
        io::ErrorKind::NotFound => EXIT_NOT_FOUND,
        _ => EXIT_NOT_EXECUTABLE,
    })
}
