//! Reads /proc/<pid>/mountinfo (proc(5)).

use std::path::Path;

/// Decodes escaped bytes, which are three octal digits: `\040` is a space.
pub fn unescape(field: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((first, tail)) = rest.split_first() {
        let octal = tail
            .split_at_checked(3)
            .filter(|_| *first == b'\\')
            .and_then(|(digits, after)| {
                Some((
                    u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok()?,
                    after,
                ))
            });
        if let Some((byte, after)) = octal {
            bytes.push(byte);
            rest = after;
        } else {
            bytes.push(*first);
            rest = tail;
        }
    }
    bytes
}

/// The mount point of `path` and its optional fields (proc_pid_mountinfo(5)). If several mounts have the same mount
/// point, the last one.
pub fn find_mount<'a>(table: &'a str, path: &Path) -> Option<(&'a str, &'a str)> {
    table
        .lines()
        .filter_map(|line| {
            let (head, _) = line.split_once(" - ")?;
            let mut fields = head.splitn(7, ' ');
            let point = fields.nth(4)?;
            Some((point, fields.nth(1).unwrap_or_default()))
        })
        .filter(|(point, _)| path.starts_with(point))
        .max_by_key(|(point, _)| point.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mount_of_a_path() {
        let table = "27 1 8:1 / / rw,relatime - ext4 /dev/a rw\n\
                     30 27 0:5 / /mnt rw shared:7 master:2 - tmpfs none rw\n\
                     31 30 0:6 / /mnt/x rw master:3 - tmpfs none rw\n";
        for (path, want) in [
            ("/etc", ("/", "")),
            ("/mnt/y", ("/mnt", "shared:7 master:2")),
            ("/mnt/x/z", ("/mnt/x", "master:3")),
            ("/mntx", ("/", "")),
        ] {
            assert_eq!(find_mount(table, Path::new(path)), Some(want), "{path}");
        }
    }
}
