//! `coracle-status.txt` beside the configuration file: whether the node has started and joined, or why not. On a boot
//! partition, any computer can read it.
//!
//! A node that cannot start is restarted within a second. To spare the SD card, the file is written only when its text
//! changes, and its last line counts the writes since the boot, so that one limit holds for all those processes.

use coracle_node::Node;
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, Report};
use procfs::{Current, Uptime};
use std::convert::Infallible;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const NAME: &str = "coracle-status.txt";
/// The writes that are allowed right after a boot. Each hour adds one.
const WRITE_BURST: u64 = 20;
const OUTDATED: &str = "The state changes often, so this file may be up to two hours behind.\r\n";
const FOREIGN_TOKEN: &str = "in the cluster of its first start.\n\n\
    The token is for another cluster, or older than this cluster's authority. To move the board,\n\
    write its card again or run `coracle reset`. Both delete its data.";
const SEPARATOR: &str = "\r\n--\r\n";

/// Longer than an attempt to join, so that the file does not alternate between its error and "starting".
const SLOW_START: Duration = Duration::from_mins(2);
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// After a write has failed.
const RETRY_PAUSE: Duration = Duration::from_hours(1);
/// Asking whether the node is Ready may use a metered link.
const READY_PAUSE_MAX: Duration = Duration::from_hours(1);

#[derive(Debug, Clone)]
pub struct StatusFile {
    path: PathBuf,
}

struct Status {
    text: String,
    has_joined: bool,
}

struct Boot {
    id: String,
    uptime_hours: u64,
}

impl StatusFile {
    pub fn beside(config_file: &Path) -> StatusFile {
        StatusFile {
            path: config_file.with_file_name(NAME),
        }
    }

    pub fn report_failure(&self, error: &str) {
        let status = Status {
            text: format!("The node cannot start.\n\n{}\n", error.trim_end()),
            has_joined: false,
        };
        if let Err(error) = Boot::read().and_then(|boot| self.write(&status, &boot)) {
            eprintln!("warning: cannot write {}: {error}", self.path.display());
        }
    }

    /// Reports a start that takes long.
    pub async fn follow_start(&self, name: &str) -> Infallible {
        sleep(SLOW_START).await;
        let headline = format!(
            "Node {name} is still starting. A server waits until it reaches most of the other servers."
        );
        self.follow(|| headline.clone(), false).await
    }

    /// Reports on a node that has started.
    pub async fn follow_node(&self, node: &Node, name: &str) -> Infallible {
        let started = || format!("Node {name} has started at {}", node.address());
        let not_ready = async {
            sleep(READY_TIMEOUT).await;
            let headline = || {
                format!(
                    "{}, but is not Ready. Check that it can reach its servers.",
                    started()
                )
            };
            self.follow(headline, false).await;
        };
        tokio::select! {
            () = await_ready(node) => {}
            () = not_ready => {}
        }

        let outcome = if node.has_foreign_token {
            FOREIGN_TOKEN
        } else {
            "and joined its cluster."
        };
        self.follow(|| format!("{} {outcome}", started()), true)
            .await
    }

    async fn follow(&self, headline: impl Fn() -> String, has_joined: bool) -> Infallible {
        let mut has_warned = false;
        loop {
            let text = format!("{}\n{}", headline(), problems(&host_problems::report()));
            let file = self.clone();
            let writing = tokio::task::spawn_blocking(move || {
                file.write(&Status { text, has_joined }, &Boot::read()?)
            });

            let mut pause = POLL_INTERVAL;
            if let Ok(Err(error)) = writing.await {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!("cannot write {}: {error}", self.path.display());
                }
                pause = RETRY_PAUSE;
            }
            sleep(pause).await;
        }
    }

    fn write(&self, status: &Status, boot: &Boot) -> io::Result<()> {
        let stored = match fs::read(&self.path) {
            Ok(stored) => stored,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        let Some(content) = next_content(&String::from_utf8_lossy(&stored), status, boot) else {
            return Ok(());
        };

        // On a full partition, each attempt would still write the directory.
        let directory = self.path.with_file_name(".");
        let space = nix::sys::statvfs::statvfs(&directory)?;
        if space.blocks() > 0 && space.blocks_free() == 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        // An error may quote the configuration, which has the token.
        coracle_host::replace_private(&self.path, content.as_bytes())
    }
}

impl Boot {
    fn read() -> io::Result<Boot> {
        let uptime = Uptime::current().map_err(io::Error::other)?;
        Ok(Boot {
            id: procfs::sys::kernel::random::boot_id().map_err(io::Error::other)?,
            uptime_hours: uptime.uptime_duration().as_secs() / 3600,
        })
    }
}

async fn await_ready(node: &Node) {
    let mut pause = Duration::from_secs(1);
    while timeout(READY_TIMEOUT, node.ready()).await.is_err() {
        sleep(pause).await;
        pause = (pause * 2).min(READY_PAUSE_MAX);
    }
}

/// The urgent problems, and those that keep a site from its hub.
fn problems(report: &Report) -> String {
    let is_hub_link = |code: &str| HostCode::HUB_LINK.iter().any(|link| link.as_str() == code);
    report
        .iter()
        .filter(|(key, problem)| problem.is_urgent || is_hub_link(host_problems::code_of(key)))
        .map(|(_, problem)| format!("\nIt {}.\nFix: {}\n", problem.predicate, problem.remedy))
        .collect()
}

/// The file's new content, with the line ends of Windows. `None`: it is current, or has been written too often.
fn next_content(stored: &str, status: &Status, boot: &Boot) -> Option<String> {
    let text: String = status
        .text
        .lines()
        .flat_map(|line| [line, "\r\n"])
        .collect();
    let (stored_text, footer) = stored.rsplit_once(SEPARATOR).unwrap_or_default();
    if stored_text == text {
        return None;
    }

    let counter = format!("Boot {}, update ", boot.id);
    let writes = footer
        .split_once(&counter)
        .and_then(|(_, count)| count.trim().parse().ok());
    let writes: u64 = writes.unwrap_or_default();
    let limit = WRITE_BURST + boot.uptime_hours;
    // One write is reserved for the success that ends a series of failures.
    if writes >= limit + u64::from(status.has_joined) {
        return None;
    }

    let writes = writes + 1;
    let warning = if writes >= limit { OUTDATED } else { "" };
    Some(format!("{text}{SEPARATOR}{warning}{counter}{writes}\r\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_node_health::host_problems::HostProblem;

    fn status(text: &str, has_joined: bool) -> Status {
        Status {
            text: text.to_owned(),
            has_joined,
        }
    }

    fn boot(id: &str, uptime_hours: u64) -> Boot {
        Boot {
            id: id.to_owned(),
            uptime_hours,
        }
    }

    #[test]
    fn the_same_text_is_written_once() {
        let failure = status("no\nanswer\n", false);
        let stored = next_content("damaged", &failure, &boot("a", 0)).unwrap();
        assert!(stored.starts_with("no\r\nanswer\r\n"), "{stored}");
        assert_eq!(next_content(&stored, &failure, &boot("a", 9)), None);
        assert_eq!(next_content(&stored, &failure, &boot("b", 0)), None);
    }

    #[test]
    fn a_day_of_changing_errors_writes_little() {
        let mut stored = String::new();
        let mut writes = 0;
        for minute in 0..24 * 60 {
            let failure = status(&format!("error {minute}"), false);
            if let Some(content) = next_content(&stored, &failure, &boot("a", minute / 60)) {
                stored = content;
                writes += 1;
            }
        }
        assert_eq!(writes, WRITE_BURST + 23);
        assert!(stored.contains(OUTDATED));

        assert!(next_content(&stored, &status("joined", true), &boot("a", 23)).is_some());
        assert!(next_content(&stored, &status("other", false), &boot("b", 0)).is_some());
    }

    #[test]
    fn a_missing_hub_is_reported_although_it_is_not_urgent() {
        let problem = |code: &str, is_urgent| {
            let problem = HostProblem {
                predicate: format!("has {code}"),
                remedy: "act".to_owned(),
                is_urgent,
            };
            (code.to_owned(), problem)
        };
        let report = Report::from([
            problem("HubRefused", false),
            problem("MeshOverTcp", false),
            problem("NodeRemoved", true),
        ]);
        assert_eq!(
            problems(&report),
            "\nIt has HubRefused.\nFix: act\n\nIt has NodeRemoved.\nFix: act\n"
        );
    }
}
