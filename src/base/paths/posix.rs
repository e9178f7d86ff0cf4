//! Paths in a container, in a claim or on a board. Only `/` separates their names.

use std::path::Path;

/// Removes `.`, `..` and extra slashes. A relative path keeps its leading `..`, and `.` becomes empty.
pub fn clean(path: &str) -> String {
    let root = if path.starts_with('/') { "/" } else { "" };
    let mut kept = Vec::new();
    for name in names(path) {
        match (name, kept.last()) {
            ("..", None) if !root.is_empty() => {}
            ("..", Some(last)) if *last != ".." => {
                kept.pop();
            }
            _ => kept.push(name),
        }
    }
    format!("{root}{}", kept.join("/"))
}

/// The clean form of `path`, which starts at `directory` unless it is absolute.
pub fn join(directory: &str, path: &str) -> String {
    if directory.is_empty() || path.starts_with('/') {
        clean(path)
    } else {
        clean(&format!("{directory}/{path}"))
    }
}

/// The rest of a `path` that is at or below `directory`.
pub fn strip_prefix(path: &str, directory: &str) -> Option<String> {
    if !directory.is_empty() && path.starts_with('/') != directory.starts_with('/') {
        return None;
    }

    let mut rest = names(path);
    names(directory)
        .all(|name| rest.next() == Some(name))
        .then(|| Vec::from_iter(rest).join("/"))
}

/// Whether `path` is at or below `directory`.
pub fn starts_with(path: &str, directory: &str) -> bool {
    strip_prefix(path, directory).is_some()
}

/// The last name of a clean path. The root has none.
pub fn file_name(path: &str) -> Option<&str> {
    names(path).next_back()
}

/// A relative path of this computer, with slashes. `None`: it is not UTF-8.
pub fn from_relative(path: &Path) -> Option<String> {
    let names: Option<Vec<&str>> = path.iter().map(|name| name.to_str()).collect();
    Some(names?.join("/"))
}

fn names(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.split('/').filter(|name| !matches!(*name, "" | "."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backslashes_and_colons_are_parts_of_names() {
        assert_eq!(join("/a", r"C:\b\..//c/."), r"/a/C:\b\../c");
        assert_eq!(file_name(r"/a/b\c"), Some(r"b\c"));
        assert!(!starts_with(r"/a\b", "/a"));
    }

    #[test]
    fn a_native_path_gets_slashes() {
        let path = Path::new("a").join("b");
        assert_eq!(from_relative(&path).as_deref(), Some("a/b"));
    }

    // Stored data is found by these paths, so they must equal the standard library's on Linux.
    #[cfg(unix)]
    proptest::proptest! {
        #[test]
        fn results_equal_those_of_a_unix_path(one in "[ab./]{0,10}", other in "[ab./]{0,6}") {
            let joined = crate::clean(&Path::new(&one).join(&other));
            assert_eq!(join(&one, &other), joined.to_str().unwrap());

            let (path, directory) = (clean(&one), clean(&other));
            if !directory.is_empty() {
                let rest = Path::new(&path).strip_prefix(&directory).ok().and_then(Path::to_str);
                assert_eq!(strip_prefix(&path, &directory).as_deref(), rest);
            }
        }
    }
}
