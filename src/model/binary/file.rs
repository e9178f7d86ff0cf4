//! Reads and identifies the file.

use crate::Version;
use crate::arm_version::runs_on_armv6;
use coracle_object::sha256;
use data_encoding::HEXLOWER;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

/// Larger than any build of ours, also for debugging.
const BYTES_MAX: u64 = 1 << 30;

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("{path}: {cause}")]
    File { path: PathBuf, cause: io::Error },
    #[error("{0} is not a program")]
    NotAProgram(PathBuf),
    #[error("{0} is not a program for a processor that Coracle runs on")]
    UnknownProcessor(PathBuf),
    #[error("{path} is incomplete: it has {bytes} of {expected} bytes")]
    Incomplete {
        path: PathBuf,
        bytes: u64,
        expected: u64,
    },
    #[error("{0} is not a coracle binary for a node")]
    NotCoracle(PathBuf),
    #[error("cannot read the binary: {0}")]
    Read(io::Error),
}

impl ReadError {
    /// Whether the file's content is the cause, so that another try would fail too.
    pub fn is_permanent(&self) -> bool {
        !matches!(self, Self::File { .. } | Self::Read(_))
    }
}

#[derive(Debug, Clone)]
pub struct Binary {
    pub path: PathBuf,
    /// As in the node label `kubernetes.io/arch`.
    pub architecture: &'static str,
    /// There are two builds for `arm`. Only that for ARMv6 runs on all such nodes.
    pub is_armv6: bool,
    pub version: Version,
    /// SHA-256 in hexadecimal.
    pub digest: String,
    pub bytes: u64,
}

impl Binary {
    /// Reads what is needed to know about the file. Takes some seconds on a slow card.
    pub fn read(path: &Path) -> Result<Binary, ReadError> {
        let failed = |cause| ReadError::File {
            path: path.to_owned(),
            cause,
        };
        let mut file = File::open(path).map_err(failed)?;
        let data = file.metadata().map_err(failed)?;
        if !data.is_file() || data.len() > BYTES_MAX {
            return Err(ReadError::NotAProgram(path.to_owned()));
        }

        let head = ElfHead::read(&file).map_err(failed)?;
        let head = head.ok_or_else(|| ReadError::UnknownProcessor(path.to_owned()))?;
        if data.len() < head.file_bytes {
            return Err(ReadError::Incomplete {
                path: path.to_owned(),
                bytes: data.len(),
                expected: head.file_bytes,
            });
        }

        let mut read = || {
            let version = Version::read(&file)?;
            file.rewind()?;
            std::io::Result::Ok((version, digest(&file)?))
        };
        let (version, digest) = read().map_err(failed)?;
        Ok(Binary {
            path: path.to_owned(),
            architecture: head.architecture,
            is_armv6: head.is_armv6(&file).map_err(failed)?,
            version: version.ok_or_else(|| ReadError::NotCoracle(path.to_owned()))?,
            digest,
            bytes: data.len(),
        })
    }

    /// [`Binary::read`] on a blocking thread.
    pub async fn load(path: &Path) -> Result<Binary, ReadError> {
        let path = path.to_owned();
        let reading = tokio::task::spawn_blocking(move || Binary::read(&path));
        reading
            .await
            .map_err(|error| ReadError::Read(error.into()))?
    }

    /// Whether it runs wherever the program in `other` does.
    pub fn runs_like(&self, other: &File) -> io::Result<bool> {
        let Some(head) = ElfHead::read(other)? else {
            return Ok(false);
        };
        Ok(head.architecture == self.architecture && (self.is_armv6 || !head.is_armv6(other)?))
    }
}

/// SHA-256 of the rest of the file, in hexadecimal.
pub fn digest(file: impl Read) -> std::io::Result<String> {
    Ok(HEXLOWER.encode(&sha256::of_reader(file)?))
}

/// The fields of an ELF header, see elf(5).
struct ElfHead {
    architecture: &'static str,
    /// Up to the end of the section headers, which are last in the file.
    file_bytes: u64,
}

impl ElfHead {
    const BYTES: usize = 64;

    fn read(mut file: &File) -> io::Result<Option<ElfHead>> {
        let mut head = [0; ElfHead::BYTES];
        match file.read_exact(&mut head) {
            Ok(()) => Ok(ElfHead::parse(&head)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn is_armv6(&self, file: &File) -> io::Result<bool> {
        Ok(self.architecture == "arm" && runs_on_armv6(file)?)
    }

    /// The processors of our boards are all little-endian.
    fn parse(head: &[u8; ElfHead::BYTES]) -> Option<ElfHead> {
        const CLASS_32: u8 = 1;
        const CLASS_64: u8 = 2;
        const LITTLE_ENDIAN: u8 = 1;
        let [0x7f, b'E', b'L', b'F', class, LITTLE_ENDIAN, ..] = *head else {
            return None;
        };
        let number = |at: usize, bytes: usize| {
            let bytes = head.iter().skip(at).take(bytes).rev();
            bytes.fold(0, |number: u64, byte| number << 8 | u64::from(*byte))
        };
        let architecture = match (number(18, 2), class) {
            (62, CLASS_64) => "amd64",
            (183, CLASS_64) => "arm64",
            (243, CLASS_64) => "riscv64",
            (40, CLASS_32) => "arm",
            _ => return None,
        };
        let (sections, count, size) = match class {
            CLASS_64 => (number(40, 8), number(60, 2), number(58, 2)),
            _ => (number(32, 4), number(48, 2), number(46, 2)),
        };
        Some(ElfHead {
            architecture,
            file_bytes: sections.saturating_add(count * size),
        })
    }
}
