//! The memory that this process may use.

use crate::NodeMemory;
use std::fs;
use std::path::{Path, PathBuf};

/// The board's memory in bytes, or the lowest limit of this process's cgroup and its parents if that is less. `None` if
/// neither can be read. A limit can change at any time, and each call reads it again.
pub fn memory_limit() -> Option<u64> {
    let total = NodeMemory::read().ok().map(|board| board.total);
    limit_below(Path::new("/"), total)
}

/// The memory that this process can still take without swapping: what the board has available, or what is left in its
/// cgroups if that is less.
pub fn memory_available() -> Option<u64> {
    let board = NodeMemory::read().ok();
    available_below(Path::new("/"), board.map(|board| board.available))
}

fn available_below(root: &Path, of_board: Option<u64>) -> Option<u64> {
    let left = limited_cgroups(root).into_iter().map(|(group, limit)| {
        // The kernel can reclaim the page cache, so only anonymous memory counts: by its name in v2, or in v1.
        let stat = fs::read_to_string(group.join("memory.stat")).unwrap_or_default();
        let used = stat.lines().find_map(|line| {
            let bytes = line
                .strip_prefix("anon ")
                .or(line.strip_prefix("total_rss "));
            bytes?.parse().ok()
        });
        limit.saturating_sub(used.unwrap_or(0))
    });
    left.chain(of_board).min()
}

fn limit_below(root: &Path, of_board: Option<u64>) -> Option<u64> {
    let limits = limited_cgroups(root).into_iter().map(|(_, limit)| limit);
    limits.chain(of_board).min()
}

/// The directories of this process's cgroup and its parents that have a limit, each with that limit.
fn limited_cgroups(root: &Path) -> Vec<(PathBuf, u64)> {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let cgroups = read(&root.join("proc/self/cgroup")).unwrap_or_default();
    let limits = cgroups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (mount, file) = match controllers {
            "" => ("sys/fs/cgroup", "memory.max"),
            "memory" => ("sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        Some(groups.filter_map(move |group| {
            let group = root.join(mount).join(group);
            // Without a limit the file says `max`.
            let limit = read(&group.join(file))?.trim().parse().ok()?;
            Some((group, limit))
        }))
    });
    limits.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_counts() {
        let v1 = "sys/fs/cgroup/memory/a/b/memory.limit_in_bytes";
        for (cgroup, files, expected) in [
            (
                "0::/a/b",
                &[("sys/fs/cgroup/a/b/memory.max", "max")][..],
                4096,
            ),
            (
                "0::/a/b",
                &[
                    ("sys/fs/cgroup/a/b/memory.max", "3000\n"),
                    ("sys/fs/cgroup/a/memory.max", "2000\n"),
                ],
                2000,
            ),
            ("4:cpu:/x\n3:memory:/a/b\n0::/", &[(v1, "1000\n")], 1000),
            ("3:memory:/a/b", &[(v1, "9223372036854771712\n")], 4096),
        ] {
            let root = tempfile::tempdir().unwrap();
            let common = [("proc/self/cgroup", cgroup)];
            for (path, text) in common.iter().chain(files) {
                let path = root.path().join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            assert_eq!(
                limit_below(root.path(), Some(4096)),
                Some(expected),
                "{cgroup}"
            );
        }
    }

    #[test]
    fn this_host_has_memory() {
        assert!(memory_available().unwrap() <= memory_limit().unwrap());
    }

    #[test]
    fn a_limit_lowers_what_is_available() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let available = || available_below(root.path(), Some(4000 * 1024));
        write(
            "sys/fs/cgroup/node/memory.stat",
            "file 500000\nanon 102400\n",
        );
        write("proc/self/cgroup", "0::/node\n");
        assert_eq!(available(), Some(4000 * 1024));
        write("sys/fs/cgroup/node/memory.max", "1024000\n");
        assert_eq!(available(), Some(900 * 1024));
    }
}
