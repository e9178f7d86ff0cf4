//! The memory that this process may use.

use std::fs;
use std::path::Path;

/// The board's memory in bytes, or the lowest limit of this process's cgroup and its parents if that is less. `None` if
/// neither can be read. A limit can change at any time, and each call reads it again.
pub fn memory_limit() -> Option<u64> {
    limit_below(Path::new("/"))
}

fn limit_below(root: &Path) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let board = read(&root.join("proc/meminfo")).and_then(|text| {
        let line = text
            .lines()
            .find_map(|line| line.strip_prefix("MemTotal:"))?;
        let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
        kib.checked_mul(1024)
    });
    let cgroups = read(&root.join("proc/self/cgroup")).unwrap_or_default();
    let limits = cgroups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (mount, file) = match controllers {
            "" => ("sys/fs/cgroup", "memory.max"),
            "memory" => ("sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        let files = groups.map(|group| root.join(mount).join(group).join(file));
        // Without a limit the file says `max`.
        files
            .filter_map(|file| read(&file)?.trim().parse().ok())
            .min()
    });
    limits.chain(board).min()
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
            let common = [
                ("proc/meminfo", "MemTotal:  4 kB\n"),
                ("proc/self/cgroup", cgroup),
            ];
            for (path, text) in common.iter().chain(files) {
                let path = root.path().join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            assert_eq!(limit_below(root.path()), Some(expected), "{cgroup}");
        }
    }
}
