//! The ends of the node's log and of the kernel's. Logs of pods are never read.

use super::source::{self, Host, ReadError};

const LINES_MAX: usize = 200;
/// The service's log under OpenRC.
const LOG_FILE: &str = "var/log/coracle.log";
/// Beginnings of the kernel's messages about disks, memory, power and heat. Others name Wi-Fi networks, or repeat the
/// kernel's command line.
const KERNEL_TOPICS: &str = "mmc|sdhost|nvme|EXT4-fs|F2FS-fs|I/O error|Buffer I/O error|overlayfs|Out of memory|\
    Memory cgroup out of memory|INFO: task|hwmon|Under-voltage|thermal|watchdog|cgroup:";

pub fn node(host: &Host) -> String {
    let count = format!("--lines={LINES_MAX}");
    let journal = host.output(
        "journalctl",
        &["--unit=coracle", "--output=cat", "--quiet", &count],
    );
    let journal = journal.and_then(|text| {
        (!text.is_empty())
            .then_some(text)
            .ok_or(ReadError::EmptyJournal)
    });
    let text = match journal {
        Ok(text) => text,
        Err(cause) => match source::read_end(&host.root.join(LOG_FILE)) {
            Ok(text) => text,
            Err(error) => {
                return format!("journal: {}\n/{LOG_FILE}: {}", cause.line(), error.line());
            }
        },
    };

    // Libraries print requests at these levels.
    last_lines(&text, |line| {
        !line.contains(" DEBUG ") && !line.contains(" TRACE ")
    })
}

pub fn kernel(host: &Host) -> Result<String, ReadError> {
    Ok(last_lines(&host.output("dmesg", &[])?, has_kernel_topic))
}

pub fn has_kernel_topic(line: &str) -> bool {
    let stamped = line
        .strip_prefix('[')
        .and_then(|line| line.split_once("] "));
    let message = stamped.map_or(line, |(_, message)| message);
    let is_routine =
        message.contains(": mounted filesystem") || message.contains(": unmounting filesystem");
    !is_routine
        && KERNEL_TOPICS
            .split('|')
            .any(|topic| message.starts_with(topic))
}

fn last_lines(text: &str, is_shown: fn(&str) -> bool) -> String {
    let mut lines: Vec<&str> = text
        .lines()
        .rev()
        .filter(|line| is_shown(line))
        .take(LINES_MAX)
        .collect();
    if lines.is_empty() {
        return "no relevant lines".to_owned();
    }

    lines.reverse();
    lines.join("\n")
}
