//! Gets the files of a release, within a rate and a time of day. What has arrived is kept, also over a power cut.

use crate::damage::{DamageMark, MARKED_BYTES_MIN};
use crate::source::Visit;
use coracle_channel::channel::File;
use coracle_channel::space::{SpaceError, ensure_space, spare_bytes};
use coracle_channel::{Blob, files};
use coracle_containment::spawn_blocking;
use coracle_host::pacing::AsyncPacedFile;
use futures::TryStreamExt;
use jiff::civil::Time;
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep, sleep_until};

/// For a link that drops: a download that has made progress goes on after this time.
const RETRY: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    #[error(transparent)]
    Space(#[from] SpaceError),
    #[error("the file {0} is not the one that was signed; copy it to the channel again")]
    Damaged(String),
    #[error("{0:#}")]
    Source(anyhow::Error),
    #[error(transparent)]
    Disk(#[from] std::io::Error),
    #[error(transparent)]
    Aborted(#[from] tokio::task::JoinError),
}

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

fn is_allowed(window: Option<Window>) -> bool {
    window.is_none_or(|window| {
        window.contains(
            coracle_object::clock::now()
                .to_zoned(coracle_object::cron::local_time_zone::host_time_zone())
                .time(),
        )
    })
}

pub async fn await_window(window: Option<Window>) {
    while !is_allowed(window) {
        sleep(Duration::from_secs(30)).await;
    }
}

/// The free space for a file and its encoding. An image is also unpacked.
fn needed_bytes(encoded: u64, content: u64) -> u64 {
    encoded + 2 * content + spare_bytes(content)
}

pub struct Download<'a> {
    pub visit: &'a Visit,
    pub directory: &'a Path,
    pub bytes_per_second: Option<u64>,
    pub window: Option<Window>,
}

impl Download<'_> {
    async fn is_intact(&self, blob: &Blob) -> Result<bool, DownloadError> {
        let (directory, blob) = (self.directory.to_owned(), blob.clone());
        Ok(spawn_blocking(move || files::is_intact(&directory, &blob)).await?)
    }

    /// An interrupted download already has the space for its first part.
    fn missing_bytes(&self, blob: &Blob) -> Result<u64, std::io::Error> {
        match std::fs::metadata(self.directory.join(blob.name())) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(blob.bytes),
            partial => Ok(blob.bytes.saturating_sub(partial?.len())),
        }
    }

    /// Takes the smallest encoding whose base is here and intact.
    pub async fn ensure(&self, file: &File) -> Result<(), DownloadError> {
        if self.is_intact(&file.content).await? {
            return Ok(());
        }
        for encoding in &file.encodings {
            if let Some(base) = &encoding.base
                && !self.is_intact(base).await?
            {
                continue;
            }
            let needed = needed_bytes(self.missing_bytes(&encoding.blob)?, file.content.bytes);
            ensure_space(self.directory, needed)?;

            self.fetch_unless_damaged(&encoding.blob).await?;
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
        Err(DownloadError::Damaged(file.content.name()))
    }

    async fn fetch_unless_damaged(&self, blob: &Blob) -> Result<(), DownloadError> {
        let path = self.directory.join(format!("{}.damaged", blob.name()));
        let now = || coracle_object::clock::now().as_second();
        let mark = DamageMark::read(&path)?;

        // It is read before the download, during which the file may be replaced.
        let validator = match mark {
            Some(_) => self
                .visit
                .validator(blob)
                .await
                .map_err(DownloadError::Source)?,
            None => String::new(),
        };
        if mark
            .as_ref()
            .is_some_and(|mark| mark.validator == validator && mark.is_paused(now()))
        {
            return Err(DownloadError::Damaged(blob.name()));
        }

        let result = self.fetch(blob).await;
        match &result {
            Ok(()) => coracle_host::remove_if_present(path)?,
            Err(DownloadError::Damaged(_)) if blob.bytes >= MARKED_BYTES_MIN => {
                let failures = mark
                    .filter(|mark| mark.validator == validator || mark.validator.is_empty())
                    .map_or(1, |mark| mark.failures.saturating_add(1));
                DamageMark {
                    validator,
                    failures,
                    failed_at: now(),
                }
                .write(&path)?;
            }
            Err(_) => {}
        }
        result
    }

    async fn fetch(&self, blob: &Blob) -> Result<(), DownloadError> {
        let path = self.directory.join(blob.name());
        let file = tokio::fs::File::options()
            .create(true)
            .append(true)
            .open(&path)
            .await?;
        let mut have = file.metadata().await?.len();
        let mut out = AsyncPacedFile::new(file.into_std().await)?;
        while have < blob.bytes {
            await_window(self.window).await;
            let result = self.append(blob, have, &mut out).await;
            out.file.sync_all().await?;
            if std::mem::replace(&mut have, out.file.metadata().await?.len()) >= have {
                result.map_err(DownloadError::Source)?;
                if is_allowed(self.window) {
                    return Err(DownloadError::Damaged(blob.name()));
                }
            } else if result.is_err() {
                sleep(RETRY).await;
            }
        }
        if !self.is_intact(blob).await? {
            std::fs::remove_file(path)?;
            return Err(DownloadError::Damaged(blob.name()));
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
            && is_allowed(self.window)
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
    fn only_large_files_need_the_reserve() {
        assert_eq!(needed_bytes(100, 1000), 2100);
        assert!(needed_bytes(100, 2 << 20) > spare_bytes(u64::MAX));
    }

    #[tokio::test]
    async fn a_partial_file_needs_space_only_for_its_rest() {
        let site = tempfile::tempdir().unwrap();
        let blob = Blob {
            bytes: 1 << 60,
            ..Blob::of(b"huge")
        };
        std::fs::write(site.path().join(blob.name()), [0; 1000]).unwrap();

        let download = Download {
            visit: &Visit::Directory(site.path().to_owned()),
            directory: site.path(),
            bytes_per_second: None,
            window: None,
        };
        let file = File {
            role: coracle_channel::channel::Role::Objects,
            content: Blob::of(b""),
            encodings: vec![coracle_channel::channel::Encoding { base: None, blob }],
            architecture: None,
        };
        let error = download.ensure(&file).await.unwrap_err();
        assert!(
            matches!(error, DownloadError::Space(SpaceError::Full { needed, .. }) if needed == (1 << 60) - 1000)
        );
    }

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

    #[tokio::test(start_paused = true)]
    async fn a_damaged_file_is_fetched_twice_and_then_when_it_changes() {
        let channel = tempfile::tempdir().unwrap();
        let site = tempfile::tempdir().unwrap();
        let root = channel.path().to_owned();
        let content = vec![1; 100_000];
        let blob = Blob::of(&content);
        let path = root.join(coracle_channel::channel::BLOBS).join(blob.name());
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, vec![2; 100_001]).unwrap();

        // At this rate, each download takes one second of the paused clock.
        let download = Download {
            visit: &Visit::Directory(root.clone()),
            directory: site.path(),
            bytes_per_second: Some(100_000),
            window: None,
        };
        let began = Instant::now();
        for _ in 0..6 {
            assert!(download.fetch_unless_damaged(&blob).await.is_err());
        }
        assert_eq!(began.elapsed().as_secs(), 2);

        std::fs::write(&path, content).unwrap();
        download.fetch_unless_damaged(&blob).await.unwrap();
    }

    #[tokio::test]
    async fn a_download_resumes_and_avoids_what_is_damaged() {
        let (channel, site) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (root, blobs) = (
            channel.path().to_owned(),
            channel.path().join(coracle_channel::channel::BLOBS),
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
            coracle_channel::channel::Encoding {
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
                role: coracle_channel::channel::Role::Objects,
                content,
                encodings: encodings.to_vec(),
                architecture: None,
            },
        );
        let download = Download {
            visit: &Visit::Directory(root.clone()),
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
