//! Finds processes that are stopped, frozen or hung, and limits that a running container has reached.

use super::volumes;
use crate::inventory::PodView;
use crate::sync::context::Context;
use crate::sync::health::findings::{Finding, LONG};
use crate::sync::health::read_if_present;
use coracle_node_health::HostCode::{PodLimitReached, PodStalled};
use coracle_runtime::cgroups::Layout;
use procfs::FromRead;
use procfs::process::Stat;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// Of each container.
const PROCESSES_MAX: usize = 32;
/// An event recurs once this many checks have seen it, at most `GAP_MAX` checks apart.
const RECURRENCES: u32 = 3;
const GAP_MAX: u32 = 20;
/// It ends after twice its last gap, and at least this many checks.
const QUIET_MIN: u32 = 3;

/// Follows a counter of the kernel.
#[derive(Default)]
struct Recurrence {
    count: Option<u64>,
    rises: u32,
    gap: u32,
    quiet: u32,
}

impl Recurrence {
    fn recurs(&mut self, count: u64) -> bool {
        self.quiet = self.quiet.saturating_add(1);
        if self
            .count
            .replace(count)
            .is_some_and(|before| count > before)
        {
            self.gap = std::mem::take(&mut self.quiet);
            self.rises = if self.gap > GAP_MAX {
                1
            } else {
                self.rises.saturating_add(1)
            };
        }
        self.rises >= RECURRENCES && self.quiet < QUIET_MIN.max(2 * self.gap)
    }
}

#[derive(Default)]
struct Container {
    oom_kills: Recurrence,
    failed_forks: Recurrence,
    pids: Vec<String>,
}

/// By the container's ID.
#[derive(Default)]
pub struct History(BTreeMap<String, Container>);

impl History {
    /// A container's processes at the last check.
    pub fn pids(&self, container_id: &str) -> &[String] {
        self.0.get(container_id).map_or(&[], |known| &known.pids)
    }

    pub fn check(
        &mut self,
        ctx: &Context,
        layout: &Layout,
        view: &PodView,
        found: &mut Vec<Finding>,
    ) -> io::Result<()> {
        let pod = Cgroup {
            layout,
            path: ctx
                .runtime
                .cgroup(&crate::spec::resources::cgroup(&view.pod)),
        };
        let pids_max = pod.number("pids.max", "")?;
        let is_in_backup = ctx.pauses.is_paused(&view.pod);
        let mut before = std::mem::take(&mut self.0);

        // Without ephemeral containers, which are for debugging.
        for (_, spec) in crate::spec::containers(&view.pod) {
            let name = &spec.name;
            let Some(container) = view
                .containers
                .get(name)
                .filter(|container| container.running)
            else {
                continue;
            };
            let is_paused = is_in_backup || container.is_paused;
            let cgroup = Cgroup {
                layout,
                path: format!("{}/{}", pod.path, container.id),
            };
            let known = self
                .0
                .entry(container.id.clone())
                .or_insert(before.remove(&container.id).unwrap_or_default());

            if known.oom_kills.recurs(layout.oom_kills(&cgroup.path)) {
                let predicate =
                    format!("keeps losing processes of container {name:?} to the OOM killer");
                found.push(
                    Finding::new(
                        PodLimitReached,
                        predicate,
                        "raise its memory limit, or find the leak",
                    )
                    .after(1),
                );
            }

            if let Some(limit) = pids_max {
                // Kernels differ in which of the two counts a failure.
                let failures = pod
                    .number("pids.events", "max")?
                    .max(cgroup.number("pids.events", "max")?);
                let finding = || {
                    let predicate =
                        format!("has reached its limit of {limit} processes and threads");
                    Finding::new(
                        PodLimitReached,
                        predicate,
                        "find what starts so many, and delete the pod",
                    )
                };
                if known.failed_forks.recurs(failures.unwrap_or(0)) {
                    found.push(finding().after(1));
                } else if pod.number("pids.current", "")? >= pids_max {
                    found.push(finding());
                }
            }

            if !is_paused && cgroup.is_frozen()? {
                let predicate = format!("has a frozen container {name:?}");
                found.push(Finding::new(
                    PodStalled,
                    predicate,
                    "thaw its cgroup, or delete the pod",
                ));
            }

            let listed = cgroup.read("pids", "cgroup.procs")?;
            known.pids = listed
                .lines()
                .take(PROCESSES_MAX)
                .map(str::to_owned)
                .collect();
            for pid in &known.pids {
                found.extend(check_state(pid, name)?.filter(|_| !is_paused));
                found.extend(check_descriptors(pid, name)?);
            }
            if let Some(pid) = listed.lines().next() {
                found.extend(volumes::check_shared_memory(pid));
            }
        }
        Ok(())
    }
}

struct Cgroup<'a> {
    layout: &'a Layout,
    path: String,
}

impl Cgroup<'_> {
    /// Empty if the kernel lacks the controller, or the container has ended.
    fn read(&self, controller: &str, file: &str) -> io::Result<String> {
        let mut root = PathBuf::new();
        if self
            .layout
            .push_controller_root(controller, &mut root)
            .is_none()
        {
            return Ok(String::new());
        }
        Ok(read_if_present(root.join(&self.path).join(file))?.unwrap_or_default())
    }

    /// From a file of the controller `pids`.
    fn number(&self, file: &str, label: &str) -> io::Result<Option<u64>> {
        Ok(number_after(&self.read("pids", file)?, label))
    }

    fn is_frozen(&self) -> io::Result<bool> {
        Ok(match self.layout {
            Layout::Unified => self.read("freezer", "cgroup.events")?.contains("frozen 1"),
            Layout::Legacy(_) => matches!(
                self.read("freezer", "freezer.state")?.trim(),
                "FROZEN" | "FREEZING"
            ),
        })
    }
}

pub fn number_after(text: &str, label: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// Empty if the process has ended.
pub fn read(pid: &str, file: &str) -> io::Result<String> {
    Ok(read_if_present(format!("/proc/{pid}/{file}"))?.unwrap_or_default())
}

fn stall(stat: &Stat, container: &str) -> Option<Finding> {
    let program = &stat.comm;
    // Ctrl-Z in a shell: the process has a terminal, and another group is in the foreground.
    let is_suspended_job = stat.tty_nr != 0 && stat.pgrp != stat.tpgid;
    let finding = |state: &str, remedy: &str| {
        Finding::new(
            PodStalled,
            format!("has a process {program:?} in container {container:?} that {state}"),
            remedy,
        )
    };

    match stat.state {
        'T' if !is_suspended_job => Some(finding(
            "is stopped by a signal",
            "send it SIGCONT, or delete the pod",
        )),
        'D' => Some(
            finding(
                "hangs in the kernel (state D)",
                "check its disks, devices and file servers, and `dmesg`",
            )
            .after(LONG),
        ),
        _ => None,
    }
}

fn check_state(pid: &str, container: &str) -> io::Result<Option<Finding>> {
    let text = read(pid, "stat")?;
    if text.is_empty() {
        return Ok(None);
    }
    let stat = Stat::from_read(text.as_bytes()).map_err(io::Error::other)?;
    let Some(finding) = stall(&stat, container) else {
        return Ok(None);
    };

    // A process that is only slow or throttled runs between two checks.
    let switches = number_after(&read(pid, "status")?, "voluntary_ctxt_switches:");
    Ok(switches.map(|switches| finding.with_evidence(format!("{pid} {switches}"))))
}

fn check_descriptors(pid: &str, container: &str) -> io::Result<Option<Finding>> {
    /// Sandboxes such as OpenSSH's set a lower limit to forbid new files.
    const LIMIT_MIN: u64 = 8;
    /// The kernel hands out the lowest free number, so the highest ones show a full table.
    const HIGHEST: u64 = 3;

    let limit = number_after(&read(pid, "limits")?, "Max open files");
    let is_open = |number| Path::new(&format!("/proc/{pid}/fd/{number}")).is_symlink();
    let reached =
        limit.filter(|limit| *limit >= LIMIT_MIN && (limit - HIGHEST..*limit).all(is_open));
    Ok(reached.map(|limit| {
        let predicate =
            format!("has reached its limit of {limit} open files in container {container:?}");
        Finding::new(
            PodLimitReached,
            predicate,
            "find the leak or raise the limit, and delete the pod",
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recurring_at(counts: impl IntoIterator<Item = u64>) -> Vec<usize> {
        let mut counter = Recurrence::default();
        counts
            .into_iter()
            .enumerate()
            .filter_map(|(check, count)| counter.recurs(count).then_some(check))
            .collect()
    }

    #[test]
    fn only_repeated_events_count() {
        assert_eq!(recurring_at([0, 1, 2, 3, 3, 3, 3, 3]), [3, 4, 5]);
        assert_eq!(
            recurring_at((0..30).map(|check| check / 5)),
            (15..30).collect::<Vec<_>>()
        );
        assert!(recurring_at([9, 50, 60, 60]).is_empty());
        assert!(recurring_at((0..200).map(|check| check / 30)).is_empty());
    }

    #[test]
    fn a_stopped_or_hanging_process_is_stalled_unless_a_shell_has_suspended_it() {
        let mut stat = Stat::from_file("/proc/self/stat").unwrap();
        stat.pgrp = 7;
        for (state, terminal, foreground, is_stalled) in [
            ('T', 0, -1, true),
            ('T', 34816, 7, true),
            ('D', 0, -1, true),
            ('T', 34816, 5, false),
            ('S', 0, -1, false),
        ] {
            (stat.state, stat.tty_nr, stat.tpgid) = (state, terminal, foreground);
            assert_eq!(
                stall(&stat, "c").is_some(),
                is_stalled,
                "{state} {foreground}"
            );
        }
    }
}
