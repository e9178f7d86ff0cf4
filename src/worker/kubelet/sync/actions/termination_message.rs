//! Reads a container's termination message, from its file or its log.
//! <https://kubernetes.io/docs/tasks/debug/debug-application/determine-reason-pod-failure/>

use crate::pod::record::Run;
use crate::spec::containers;
use crate::spec::ephemeral;
use crate::sync::worker::Worker;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

/// Upstream's `MaxContainerTerminationMessageLength`.
const MESSAGE_BYTES_MAX: u64 = 4096;
/// All containers of a pod share this equally (upstream's `MaxPodTerminationMessageLogLength`).
const POD_BYTES_MAX: usize = 12 * 1024;
/// Upstream's limits for a message taken from the log.
const LOG_BYTES_MAX: u64 = 2048;
const LOG_LINES_MAX: usize = 80;

impl Worker {
    /// Adds the termination message to runs that just ended.
    pub(crate) fn collect_termination_messages(&mut self) {
        let pod = self.pod.clone();
        let all = containers(&pod)
            .map(|(_, c)| c.clone())
            .chain(ephemeral::list(&pod).map(ephemeral::as_container));
        let share = POD_BYTES_MAX / self.state.containers.len().max(1);
        for container in all {
            let Some(record) = self.state.containers.get_mut(&container.name) else {
                continue;
            };
            let Run::Ended(ended) = &mut record.run else {
                continue;
            };
            if ended.message.is_some() || !record.in_current_sandbox {
                continue;
            }
            let file = self
                .ctx
                .dirs
                .termination_message(&self.uid, &container.name, ended.attempt);
            let mut message = tail(&file, MESSAGE_BYTES_MAX).unwrap_or_default();
            let from_log =
                container.termination_message_policy.as_deref() == Some("FallbackToLogsOnError");
            if message.is_empty() && from_log && ended.exit.code != 0 {
                let log = self.ctx.dirs.log(&self.uid, &container.name, ended.attempt);
                message = log_tail(&log, LOG_BYTES_MAX).unwrap_or_default();
                message =
                    crate::containers::redact::redact(&self.ctx.runtime, &self.uid, &[], &message);
            }
            message.truncate(message.floor_char_boundary(share));
            message.shrink_to_fit();
            if !message.is_empty() {
                ended.message = Some(message);
            }
        }
    }
}

/// Removes the files of a container's runs before the previous one from its pod's `directory`.
pub fn remove_old_files(directory: &Path, container: &str, attempt: u32) -> std::io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let run = path
            .extension()
            .and_then(|number| number.to_str()?.parse::<u32>().ok());
        let is_old = run.is_some_and(|run| run.saturating_add(1) < attempt);

        if is_old && path.file_stem().is_some_and(|name| name == container) {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// What a container has printed, as far as the last `bytes_max` bytes of its log have it.
pub fn log_tail(log: &Path, bytes_max: u64) -> std::io::Result<String> {
    Ok(log_text(&tail(log, bytes_max)?))
}

/// The last `bytes_max` bytes of a file as text.
fn tail(path: &Path, bytes_max: u64) -> std::io::Result<String> {
    let mut file = File::open(path)?;
    let size = file.metadata()?.len();
    file.seek(SeekFrom::Start(size.saturating_sub(bytes_max)))?;
    let mut bytes = Vec::new();
    file.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The text of CRI log lines (`time stream tag text`), without a first line that `tail` cut off. Tag `P` marks a
/// partial line, which has no newline.
fn log_text(lines: &str) -> String {
    let texts: Vec<String> = lines
        .lines()
        .filter_map(|line| {
            let mut parts = line.splitn(4, ' ');
            let stamp = parts.next()?;
            let stream = parts.next()?;
            let tag = parts.next()?;
            let end = if tag.starts_with('P') { "" } else { "\n" };
            (stamp.contains('T') && matches!(stream, "stdout" | "stderr"))
                .then(|| format!("{}{end}", parts.next().unwrap_or_default()))
        })
        .collect();
    let older = texts.len().saturating_sub(LOG_LINES_MAX);
    texts.into_iter().skip(older).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_two_runs_and_other_containers_keep_their_files() {
        let directory = tempfile::tempdir().unwrap();
        let names = ["main.0", "main.8", "main.9", "main.10", "main-2.0"];
        let files = names.map(|name| directory.path().join(name));
        for file in &files {
            File::create(file).unwrap();
        }

        remove_old_files(directory.path(), "main", 10).unwrap();

        let left = files.map(|file| file.exists());
        assert_eq!(left, [false, false, true, true, true]);
    }

    #[test]
    fn text_of_a_log() {
        let log = "12Z stdout F cut\n2025-01-01T00:00:00.1Z stderr F bad thing\n2025-01-01T00:00:00.2Z stdout F \n";
        assert_eq!(log_text(log), "bad thing\n\n");
        assert_eq!(log_text("2025-01-01T00:00:00.1Z stdout P DONE\n"), "DONE");
        assert_eq!(log_text(""), "");
    }
}
