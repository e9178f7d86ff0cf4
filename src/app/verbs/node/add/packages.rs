//! The files of a release, in a directory or at a URL. This computer downloads them, so a board needs no web access.

use anyhow::{Context, ensure};
use coracle_client::outside::{self, Options, Trust, Url};
use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

const CHECKSUMS: &str = "SHA256SUMS";
const INSTALL_SCRIPT: &str = "install.sh";
/// For the two files above, which have a few kilobytes.
const TEXT_BYTES_MAX: u64 = 1 << 20;
/// Enough for the package of a debug build.
const DOWNLOAD_BYTES_MAX: u64 = 2 << 30;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const READ_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Directory(PathBuf),
    Web(Url),
}

impl FromStr for Source {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Source, anyhow::Error> {
        if !text.contains("://") {
            return Ok(Source::Directory(text.into()));
        }

        let url = Url::parse(&format!("{}/", text.trim_end_matches('/')))?;
        ensure!(
            matches!(url.scheme(), "http" | "https"),
            "a URL must begin with https:// or http://"
        );
        Ok(Source::Web(url))
    }
}

/// A file of the release, open at its start.
pub struct Download {
    pub name: String,
    pub file: File,
}

impl Download {
    fn text(&mut self) -> Result<String, anyhow::Error> {
        let text = std::io::read_to_string((&mut self.file).take(TEXT_BYTES_MAX))
            .with_context(|| format!("cannot read {}", self.name))?;
        self.file.rewind()?;
        Ok(text)
    }
}

impl Source {
    /// The checksums and the install script. The script verifies the package itself.
    pub async fn installer(&self) -> Result<[Download; 2], anyhow::Error> {
        let mut checksums = self.get(CHECKSUMS).await?;
        let mut script = self.get(INSTALL_SCRIPT).await?;
        ensure!(
            is_listed(&checksums.text()?, INSTALL_SCRIPT, &script.text()?),
            "{INSTALL_SCRIPT} is incomplete or damaged: {CHECKSUMS} does not list its checksum"
        );
        Ok([checksums, script])
    }

    /// The board chooses the name, and must not get any other file of this computer.
    pub async fn package(&self, name: &str) -> Result<Download, anyhow::Error> {
        ensure!(is_package_name(name), "{name:?} is not a package's name");
        self.get(name).await
    }

    async fn get(&self, name: &str) -> Result<Download, anyhow::Error> {
        let file = match self {
            Source::Directory(directory) => {
                let path = directory.join(name);
                File::open(&path).with_context(|| format!("cannot read {}", path.display()))?
            }
            Source::Web(url) => download(url, name)
                .await
                .with_context(|| format!("cannot download {name}"))?,
        };
        let name = name.to_owned();
        Ok(Download { name, file })
    }
}

async fn download(directory: &Url, name: &str) -> Result<File, anyhow::Error> {
    let options = Options {
        read_timeout: Some(READ_TIMEOUT),
        https_only: directory.scheme() == "https",
        ..Options::new(Trust::System(Vec::new()), CONNECT_TIMEOUT)
    };
    let mut response = outside::send(options.client()?.get(directory.join(name)?)).await?;
    let status = response.status();
    ensure!(status.is_success(), "the server answers {status}");

    let bar = progress_bar("Downloading", name, response.content_length());
    let mut file = tempfile::tempfile()?;
    while let Some(chunk) = response
        .chunk()
        .await
        .map_err(outside::OutsideError::from)?
    {
        bar.inc(chunk.len() as u64);
        ensure!(bar.position() <= DOWNLOAD_BYTES_MAX, "it is too large");
        file.write_all(&chunk)?;
    }

    file.rewind()?;
    Ok(file)
}

/// A line, and on a terminal a bar until it is dropped. Only a package takes long enough for either.
pub fn progress_bar(action: &str, name: &str, bytes: Option<u64>) -> ProgressBar {
    if !is_package_name(name) {
        return ProgressBar::hidden();
    }

    let size = bytes.map_or_default(|bytes| format!(" ({})", HumanBytes(bytes)));
    eprintln!("{action} {name}{size}");

    let (bar, template) = match bytes {
        Some(bytes) => (
            ProgressBar::new(bytes),
            "  [{bar:30}] {bytes}, {bytes_per_sec}, {eta} left",
        ),
        None => (ProgressBar::new_spinner(), "  {spinner} {bytes}"),
    };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style.progress_chars("=> "));
    }
    bar.with_finish(ProgressFinish::AndClear)
}

fn is_listed(checksums: &str, name: &str, content: &str) -> bool {
    let checksum = data_encoding::HEXLOWER.encode(&Sha256::digest(content));
    let mut entries = checksums.lines().filter_map(|line| line.split_once(' '));
    entries.any(|(sum, file)| sum == checksum && file.trim_start_matches([' ', '*']) == name)
}

fn is_package_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._+~-".contains(&byte);
    let has_ending = [".deb", ".tar.gz"].iter().any(|end| name.ends_with(end));
    name.starts_with("coracle") && has_ending && name.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drive_letter_is_no_scheme() {
        let parse = |text: &str| text.parse::<Source>().ok();
        assert_eq!(
            parse(r"C:\dist"),
            Some(Source::Directory(r"C:\dist".into()))
        );
        assert_eq!(
            parse("https://example.org/v1"),
            Some(Source::Web("https://example.org/v1/".parse().unwrap()))
        );
        assert_eq!(parse("ftp://example.org"), None);
    }

    #[test]
    fn a_board_gets_only_packages() {
        assert!(is_package_name("coracle_0.4.0_armhf-armv6.deb"));
        assert!(is_package_name("coracle-0.4.0-x86_64.tar.gz"));
        for name in ["coracle/../../a.deb", r"coracle\..\a.deb", "coracle.toml"] {
            assert!(!is_package_name(name), "{name}");
        }
    }

    #[test]
    fn a_changed_script_is_not_listed() {
        let checksums =
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad *install.sh\r\n";
        assert!(is_listed(checksums, "install.sh", "abc"));
        assert!(!is_listed(checksums, "install.sh", "ab"));
        assert!(!is_listed(checksums, "other.sh", "abc"));
    }
}
