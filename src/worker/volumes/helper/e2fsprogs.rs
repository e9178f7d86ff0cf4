//! Runs the programs of e2fsprogs, without the host's settings for them.

use super::{HelperError, cannot};
use std::io::{self, Read};
use std::process::{Command, ExitStatus, Stdio};

/// A service's PATH may lack these.
const PATH: &str = "/usr/local/sbin:/usr/sbin:/sbin:/usr/bin:/bin";
/// e2fsck prints a line for each damaged inode.
const OUTPUT_BYTES_MAX: u64 = 256 << 10;
/// Of the output in an error. The reason comes last.
const ERROR_LINES_MAX: usize = 4;

pub struct Finished {
    program: &'static str,
    status: ExitStatus,
    /// Both streams.
    pub output: String,
}

impl Finished {
    /// `None`: it was killed.
    pub fn code(&self) -> Option<i32> {
        self.status.code()
    }

    pub fn into_error(self) -> HelperError {
        let lines = self.output.lines().map(str::trim);
        let lines: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
        let last = lines.rchunks(ERROR_LINES_MAX).next().unwrap_or_default();
        HelperError::Program {
            program: self.program,
            status: self.status,
            output: last.join(" "),
        }
    }
}

pub fn run(program: &'static str, arguments: &[&str]) -> Result<Finished, HelperError> {
    let (mut reader, writer) = io::pipe()?;
    let mut child = Command::new(program)
        .args(arguments)
        .env_clear()
        .env("PATH", PATH)
        .env("MKE2FS_CONFIG", "/dev/null")
        .env("E2FSCK_CONFIG", "/dev/null")
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn()
        .map_err(cannot(&format!("run {program} (install e2fsprogs)")))?;

    let mut output = Vec::new();
    (&mut reader)
        .take(OUTPUT_BYTES_MAX)
        .read_to_end(&mut output)?;
    io::copy(&mut reader, &mut io::sink())?;
    Ok(Finished {
        program,
        status: child.wait()?,
        output: String::from_utf8_lossy(&output).into_owned(),
    })
}

/// Runs a program that must end with 0.
pub fn require(program: &'static str, arguments: &[&str]) -> Result<(), HelperError> {
    let finished = run(program, arguments)?;
    if finished.status.success() {
        return Ok(());
    }
    Err(finished.into_error())
}
