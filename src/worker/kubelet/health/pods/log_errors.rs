//! Finds containers that keep logging errors of the operating system. A finding never quotes the log.

use super::connections::PAUSE_CHECKS;
use super::uid;
use crate::Context;
use crate::health::findings::{Finding, LONG};
use crate::manager::PodView;
use coracle_node_health::HostCode::PodLogsErrors;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Of each container's new lines, at each check.
const TAIL_BYTES: u64 = 4096;
/// The words of glibc, musl, BusyBox, curl, Go, Node.js and Java.
const UNRESOLVED: [&str; 9] = [
    "name or service not known",
    "failure in name resolution",
    "name does not resolve",
    "bad address '",
    "could not resolve host",
    "no such host",
    "getaddrinfo enotfound",
    "getaddrinfo eai_again",
    "unknownhostexception",
];
const DENIED: [&str; 2] = ["permission denied", "read-only file system"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoggedError {
    /// The name is that of a Service, and the pod uses the host's resolvers.
    ClusterName,
    Name,
    Denial,
}

/// `is_hidden_service` takes a name and its namespace, if the text has one.
pub fn classify(
    text: &str,
    is_hidden_service: &dyn Fn(&str, Option<&str>) -> bool,
) -> BTreeSet<LoggedError> {
    let is_cluster_name = |word: &str| {
        let is_full = word.split('.').any(|label| label == "svc");
        let mut labels = word.split(".svc").next().unwrap_or(word).rsplit('.');
        match (labels.next(), labels.next()) {
            (Some(name), None) => is_hidden_service(name, None),
            (namespace, Some(name)) => {
                (is_full || labels.next().is_none()) && is_hidden_service(name, namespace)
            }
            _ => false,
        }
    };
    let of_line = |line: &str| {
        if !UNRESOLVED.iter().any(|words| line.contains(words)) {
            return DENIED
                .iter()
                .any(|words| line.contains(words))
                .then_some(LoggedError::Denial);
        }

        // A program's own name is often that of a Service too, so a word counts only in the place of a host.
        let mut hosts = [
            "address '",
            "host: ",
            "host='",
            "host name \"",
            "lookup ",
            "enotfound ",
            "eai_again ",
            "exception: ",
        ]
        .iter()
        .filter_map(|before| {
            line.rsplit_once(before)?
                .1
                .split([' ', ':', '\'', '"'])
                .next()
        });
        Some(if hosts.any(is_cluster_name) {
            LoggedError::ClusterName
        } else {
            LoggedError::Name
        })
    };
    text.to_ascii_lowercase()
        .lines()
        .filter_map(of_line)
        .collect()
}

/// Reads the end of what was written after `offset`, and advances that. The first call reads nothing.
fn read_new(path: &Path, offset: &mut Option<u64>) -> io::Result<String> {
    let mut file = match File::options()
        .read(true)
        .custom_flags(libc::O_NOATIME)
        .open(path)
    {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        opened => opened?,
    };
    let end = file.metadata()?.len();
    let start = match offset.replace(end).unwrap_or(end) {
        rotated if rotated > end => 0,
        start => start,
    };

    let mut bytes = Vec::new();
    let start = file.seek(SeekFrom::Start(start.max(end.saturating_sub(TAIL_BYTES))))?;
    file.take(end - start).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[derive(Default)]
pub struct History {
    /// By the container's name.
    offsets: BTreeMap<String, Option<u64>>,
    /// The checks for which each error still counts.
    recent: BTreeMap<LoggedError, u8>,
}

impl History {
    pub fn read(&mut self, ctx: &Context, view: &PodView) -> io::Result<()> {
        self.recent.retain(|_, checks| {
            *checks -= 1;
            *checks > 0
        });

        let uses_host_resolvers =
            view.pod
                .spec
                .as_ref()
                .is_some_and(|spec| match spec.dns_policy.as_deref() {
                    None | Some("ClusterFirst") => spec.host_network == Some(true),
                    Some(policy) => policy == "Default",
                });
        let is_hidden_service = |name: &str, namespace: Option<&str>| {
            let namespace = namespace
                .or(view.pod.metadata.namespace.as_deref())
                .unwrap_or_default();
            uses_host_resolvers && ctx.services.0.view().service(namespace, name).is_some()
        };

        for (name, container) in &view.containers {
            if let Some(attempt) = container.attempt.filter(|_| container.running) {
                let offset = self.offsets.entry(name.clone()).or_default();
                let text = read_new(&ctx.dirs.log(uid(view), name, attempt), offset)?;
                for error in classify(&text, &is_hidden_service) {
                    self.recent.insert(error, PAUSE_CHECKS + 1);
                }
            }
        }
        Ok(())
    }

    pub fn has_denials(&self) -> bool {
        self.recent.contains_key(&LoggedError::Denial)
    }

    pub fn findings(&self) -> impl Iterator<Item = Finding> {
        self.recent.keys().map(|error| {
            let finding = match error {
                LoggedError::ClusterName => Finding::new(
                    PodLogsErrors,
                    "cannot resolve the name of a Service, because it uses the host's resolvers",
                    "give it `dnsPolicy: ClusterFirstWithHostNet`",
                ),
                LoggedError::Name => Finding::new(
                    PodLogsErrors,
                    "keeps logging that a name cannot be resolved",
                    "find the name in its log; check its spelling, and the pod's dnsPolicy",
                ),
                LoggedError::Denial => Finding::new(
                    PodLogsErrors,
                    "keeps logging that it lacks a permission, or that a file system is read-only",
                    "find the file in its log, and compare its owner and its mount with the pod's securityContext",
                ),
            };
            finding.after(LONG).urgent_if(*error == LoggedError::ClusterName)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::LoggedError::{ClusterName, Denial, Name};
    use super::*;

    #[test]
    fn only_the_unresolved_host_counts_as_a_service() {
        for (line, want) in [
            ("wget: bad address 'db.shop:80'", Some(ClusterName)),
            (
                "dial tcp: lookup db-0.db.shop.svc.cluster.local on 192.0.2.1:53: no such host",
                Some(ClusterName),
            ),
            ("Error: getaddrinfo ENOTFOUND db", Some(ClusterName)),
            ("db: Could not resolve host: www.db.shop", Some(Name)),
            ("open /data/db: Permission denied", Some(Denial)),
            ("lookup db took 3 ms", None),
        ] {
            let mut found = classify(line, &|name, namespace| {
                name == "db" && matches!(namespace, None | Some("shop"))
            });
            assert_eq!(found.pop_first(), want, "{line}");
        }
    }

    #[test]
    fn each_line_is_read_once() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut offset = None;
        let read = ["old", "old new", "old new", "next"].map(|content| {
            std::fs::write(&file, content).unwrap();
            read_new(file.path(), &mut offset).unwrap()
        });
        assert_eq!(read, ["", " new", "", "next"]);
    }
}
