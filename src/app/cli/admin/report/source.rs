//! Reads files and the output of programs, within limits.

use coracle_kubectl::connect::ClientArgs;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::AsyncReadExt;

const FILE_BYTES_MAX: u64 = 256 << 10;
/// More than the usual buffer of the kernel's log.
const OUTPUT_BYTES_MAX: u64 = 4 << 20;
/// Shorter than the report's own timeout, so that a program is killed before this process ends.
const TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is not a regular file")]
    NotAFile,
    #[error("it is too large")]
    TooLarge,
    #[error("it is not valid TOML")]
    NotToml,
    #[error("{0} is not installed")]
    NoProgram(&'static str),
    #[error("{0} has failed ({1}); it may need root")]
    Program(&'static str, ExitStatus),
    #[error("the journal has no lines of coracle.service that this user may read")]
    EmptyJournal,
    /// The cause may quote the file.
    #[error(
        "there is no usable kubeconfig; run this with sudo on a server, where `coracle status` says more"
    )]
    Kubeconfig,
    #[error(transparent)]
    Server(#[from] Box<coracle_client::ClientError>),
    #[error("timed out")]
    Timeout,
    #[error("the check has crashed")]
    Panic,
}

impl ReadError {
    pub fn line(&self) -> String {
        format!("not read: {self}")
    }

    pub fn is_absent(&self) -> bool {
        matches!(self, ReadError::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

pub struct Host {
    /// `/`, or the file tree of a simulated board.
    pub root: PathBuf,
    pub client: ClientArgs,
}

impl Host {
    pub fn read(&self, path: &str) -> Result<String, ReadError> {
        read(&self.root.join(path.trim_start_matches('/')))
    }

    /// Runs a program of the system, and returns its standard output.
    pub fn output(&self, program: &'static str, arguments: &[&str]) -> Result<String, ReadError> {
        let paths = ["usr/bin", "bin"].map(|directory| self.root.join(directory).join(program));
        let path = paths.iter().find(|path| path.exists());
        let mut command = tokio::process::Command::new(path.ok_or(ReadError::NoProgram(program))?);
        command
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true);

        with_timeout(async {
            let mut child = command.spawn()?;
            let mut bytes = Vec::new();
            if let Some(output) = child.stdout.take() {
                output
                    .take(OUTPUT_BYTES_MAX + 1)
                    .read_to_end(&mut bytes)
                    .await?;
            }
            let text = decode(&bytes, OUTPUT_BYTES_MAX)?;

            let status = child.wait().await?;
            status
                .success()
                .then_some(text)
                .ok_or(ReadError::Program(program, status))
        })
    }
}

pub fn with_timeout(
    work: impl Future<Output = Result<String, ReadError>>,
) -> Result<String, ReadError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let result = runtime.block_on(async { tokio::time::timeout(TIMEOUT, work).await });
    result.map_err(|_| ReadError::Timeout)?
}

pub fn read(path: &Path) -> Result<String, ReadError> {
    let mut bytes = Vec::new();
    open(path)?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)?;
    decode(&bytes, FILE_BYTES_MAX)
}

/// The whole lines at the end of a file.
pub fn read_end(path: &Path) -> Result<String, ReadError> {
    let mut file = open(path)?;
    let start = file.metadata()?.len().saturating_sub(FILE_BYTES_MAX);
    file.seek(SeekFrom::Start(start))?;

    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(text
        .split_inclusive('\n')
        .skip(usize::from(start > 0))
        .collect())
}

/// Opening a pipe would block, and opening a device may act: a watchdog starts.
fn open(path: &Path) -> Result<File, ReadError> {
    if !path.metadata()?.is_file() {
        return Err(ReadError::NotAFile);
    }
    Ok(File::open(path)?)
}

fn decode(bytes: &[u8], bytes_max: u64) -> Result<String, ReadError> {
    if bytes.len() as u64 > bytes_max {
        return Err(ReadError::TooLarge);
    }
    Ok(String::from_utf8_lossy(bytes).into_owned())
}
