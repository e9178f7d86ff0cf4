//! Gets the files of a release, within a rate and a time of day. What has arrived is kept, also over a power cut.

use crate::channel::{Blob, File};
use crate::files;
use crate::source::Visit;
use anyhow::ensure;
use coracle_containment::spawn_blocking;
use coracle_host::pacing::AsyncPacedFile;
use futures::TryStreamExt;
use jiff::civil::Time;
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep, sleep_until};

/// What a release leaves free, so that it does not make its node evict pods.
const SPARE_BYTES: u64 = 256 << 20;
/// For a link that drops: a download that has made progress goes on after this time.
const RETRY: Duration = Duration::from_secs(2);

/// In the board's time zone. It may span midnight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window(Time, Time);

impl std::str::FromStr for Window {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Window, &'static str> {
        let window = text
            .split_once('-')
            .and_then(|(from, to)| Some(Window(from.parse().ok()?, to.parse().ok()?)));
        window
            .filter(|Window(from, to)| from != to)
            .ok_or("it must be like 22:00-05:00")
    }
}

impl Window {
    fn contains(self, time: Time) -> bool {
        (self.0 <= time) ^ (self.1 <= time) ^ (self.1 < self.0)
    }
}

pub struct Download<'a> {
    pub visit: &'a Visit<'a>,
    pub directory: &'a Path,
    pub bytes_per_second: Option<u64>,
    pub window: Option<Window>,
}

impl Download<'_> {
    fn is_allowed(&self) -> bool {
        self.window.is_none_or(|window| {
            window.contains(
                coracle_object::clock::now()
                    .to_zoned(jiff::tz::TimeZone::system())
                    .time(),
            )
        })
    }

    pub async fn await_window(&self) {
        while !self.is_allowed() {
            sleep(Duration::from_secs(30)).await;
        }
    }

    async fn is_intact(&self, blob: &Blob) -> Result<bool, anyhow::Error> {
        let (directory, blob) = (self.directory.to_owned(), blob.clone());
        Ok(spawn_blocking(move || files::is_intact(&directory, &blob)).await?)
    }

    /// Takes the smallest encoding whose base is here and intact.
    pub async fn ensure(&self, file: &File) -> Result<(), anyhow::Error> {
        if self.is_intact(&file.content).await? {
            return Ok(());
        }
        for encoding in &file.encodings {
            if let Some(base) = &encoding.base
                && !self.is_intact(base).await?
            {
                continue;
            }
            let disk = nix::sys::statvfs::statvfs(self.directory)?;
            #[allow(clippy::useless_conversion)] // They are narrower on some architectures.
            let free = u64::from(disk.blocks_available()) * disk.fragment_size() as u64;
            // An image is also unpacked.
            let needed = encoding.blob.bytes + 2 * file.content.bytes + SPARE_BYTES;
            ensure!(
                needed <= free,
                "it needs {} MiB, and the disk has {} MiB",
                needed >> 20,
                free >> 20
            );
            self.fetch(&encoding.blob).await?;
            let (directory, blob) = (
                self.directory.to_owned(),
                self.directory.join(encoding.blob.name()),
            );
            let base = encoding
                .base
                .as_ref()
                .map(|base| self.directory.join(base.name()));
            let decoding = spawn_blocking(move || {
                let content =
                    files::store(&directory, |out| files::decode(&blob, base.as_deref(), out))?;
                std::fs::remove_file(blob).map(|()| content)
            });
            if decoding.await?? == file.content {
                return Ok(());
            }
        }
        anyhow::bail!("a file is not the one that was signed")
    }

    async fn fetch(&self, blob: &Blob) -> Result<(), anyhow::Error> {
        let path = self.directory.join(blob.name());
        let file = tokio::fs::File::options()
            .create(true)
            .append(true)
            .open(&path)
            .await?;
        let mut have = file.metadata().await?.len();
        let mut out = AsyncPacedFile::new(file.into_std().await)?;
        while have < blob.bytes {
            self.await_window().await;
            let result = self.append(blob, have, &mut out).await;
            out.file.sync_all().await?;
            if std::mem::replace(&mut have, out.file.metadata().await?.len()) >= have {
                result?;
                ensure!(!self.is_allowed(), "a file ends too early");
            } else if result.is_err() {
                sleep(RETRY).await;
            }
        }
        if !self.is_intact(blob).await? {
            std::fs::remove_file(path)?;
            anyhow::bail!("a file is not the one that was signed");
        }
        Ok(())
    }

    async fn append(
        &self,
        blob: &Blob,
        have: u64,
        file: &mut AsyncPacedFile,
    ) -> Result<(), anyhow::Error> {
        let ((mut at, mut chunks), mut next) = (self.visit.blob(blob, have).await?, Instant::now());
        while at < blob.bytes
            && self.is_allowed()
            && let Some(chunk) = chunks.try_next().await?
        {
            let within = |offset: u64| offset.saturating_sub(at).min(chunk.len() as u64) as usize;
            file.write_all(&chunk.slice(within(have)..within(blob.bytes)))
                .await?;
            at += chunk.len() as u64;
            if let Some(rate) = self.bytes_per_second {
                next = next.max(Instant::now())
                    + Duration::from_secs_f64(chunk.len() as f64 / rate as f64);
                sleep_until(next).await;
            }
        }
        Ok(file.flush().await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn windows_may_span_midnight() {
        let inside = |window: &str| {
            [0, 1, 4, 5, 22].map(|hour| {
                window
                    .parse::<Window>()
                    .unwrap()
                    .contains(Time::constant(hour, 0, 0, 0))
            })
        };
        assert_eq!(inside("01:00-05:00"), [false, true, true, false, false]);
        assert_eq!(inside("22:00-01:00"), [true, false, false, false, true]);
        assert!("1-5".parse::<Window>().is_err());
    }

    #[tokio::test]
    async fn a_download_resumes_and_avoids_what_is_damaged() {
        let (channel, site) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (root, blobs) = (
            channel.path().to_owned(),
            channel.path().join(crate::channel::BLOBS),
        );
        std::fs::create_dir_all(&blobs).unwrap();
        let text = |end: u32| {
            (0..end)
                .map(|number| number.to_string())
                .collect::<String>()
        };
        let [old, content] = [9000, 9999]
            .map(|end| files::store(&root, |file| file.write_all(text(end).as_bytes())).unwrap());
        let encodings = [Some(old.clone()), None].map(|base| {
            let path = base.as_ref().map(|base| root.join(base.name()));
            crate::channel::Encoding {
                base,
                blob: files::store(&blobs, |out| {
                    files::encode(&root.join(content.name()), path.as_deref(), out)
                })
                .unwrap(),
            }
        });
        let (whole, file) = (
            encodings[1].blob.name(),
            File {
                role: crate::channel::Role::Objects,
                content,
                encodings: encodings.to_vec(),
            },
        );
        let download = Download {
            visit: &Visit::Directory(&root),
            directory: site.path(),
            bytes_per_second: Some(50_000),
            window: None,
        };

        std::fs::write(site.path().join(old.name()), "damaged").unwrap();
        std::fs::write(site.path().join(&whole), "damaged").unwrap();
        assert!(download.ensure(&file).await.is_err());
        // Only the site has the start of the file.
        let mut bytes = std::fs::read(blobs.join(&whole)).unwrap();
        std::fs::write(site.path().join(&whole), &bytes[..100]).unwrap();
        bytes[..100].fill(0);
        std::fs::write(blobs.join(&whole), bytes).unwrap();
        let began = Instant::now();
        download.ensure(&file).await.unwrap();
        assert!(began.elapsed().as_secs_f64() >= (encodings[1].blob.bytes - 100) as f64 / 50_000.0);

        std::fs::remove_file(site.path().join(file.content.name())).unwrap();
        std::fs::write(site.path().join(old.name()), text(9000)).unwrap();
        download.ensure(&file).await.unwrap();
    }
}
