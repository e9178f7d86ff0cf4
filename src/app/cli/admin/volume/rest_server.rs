//! The paths that restic's rest-server accepts for a repository.

const DEPTH_MAX: usize = 2;
/// It takes these for the folders inside a repository.
const RESERVED: [&str; 6] = ["config", "data", "index", "keys", "locks", "snapshots"];

/// A location for a claim's repository, if rest-server would refuse `BASE/NAMESPACE/CLAIM`. No name of Kubernetes has a `_`.
pub fn flat_location(base: &str, namespace: &str, claim: &str) -> Option<String> {
    let (_, address) = base.strip_prefix("rest:")?.split_once("://")?;
    let folders: Vec<&str> = address.split('/').skip(1).collect();
    let is_reserved = |name: &&str| RESERVED.contains(name);
    if folders.is_empty() && ![namespace, claim].iter().any(is_reserved) {
        return None;
    }

    // With --private-repos the first folder is the user's name, so it stays if it can.
    let has_room = folders.len() < DEPTH_MAX && !folders.iter().any(is_reserved);
    let separator = if has_room { '/' } else { '_' };
    Some(format!("{base}{separator}{namespace}_{claim}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_that_would_be_refused_are_flattened() {
        for (base, claim, expected) in [
            ("rest:http://h:8000", "files", None),
            ("rest:http://h:8000", "data", Some("/n_data")),
            ("rest:https://u:p@h/site", "files", Some("/n_files")),
            ("rest:http://h/user/site", "files", Some("_n_files")),
            ("rest:http://h/data", "files", Some("_n_files")),
            ("s3:https://h/bucket/site", "data", None),
        ] {
            let expected = expected.map(|end| format!("{base}{end}"));
            assert_eq!(flat_location(base, "n", claim), expected, "{base} {claim}");
        }
    }
}
