//! The requests that belong to a closed route. A broader route often leads to the same application, so this includes other
//! spellings of its path.

use percent_encoding::percent_decode_str;

const REGEX_SIGNS: &[char] = &['(', ')', '[', '{', '*', '+', '?', '|', '^', '$', '\\'];

/// The path as a lenient application reads it: decoded, in lower case, and without parameters, empty segments, `.` and
/// `..`. It has no trailing slash, so the root is empty.
pub fn normalize(path: &str) -> String {
    let decoded = percent_decode_str(path).decode_utf8_lossy().to_lowercase();

    let mut segments = Vec::new();
    for segment in decoded.split(['/', '\\']) {
        match segment.split(';').next().unwrap_or_default() {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    segments.into_iter().flat_map(|name| ["/", name]).collect()
}

/// The text with which all matches of a regular expression begin. `None`: the path does not look like one.
pub fn literal_start(pattern: &str) -> Option<&str> {
    if !pattern.contains(REGEX_SIGNS) {
        return None;
    }
    if has_outer_alternative(pattern) {
        return Some("");
    }

    let end = pattern.find(|sign| sign == '.' || REGEX_SIGNS.contains(&sign))?;
    let (start, rest) = pattern.split_at(end);
    let mut start = start.chars();
    // These make the character before them optional.
    if rest.starts_with(['*', '?', '{']) {
        start.next_back();
    }
    Some(start.as_str())
}

fn has_outer_alternative(pattern: &str) -> bool {
    let mut depth = 0;
    pattern.chars().any(|sign| {
        depth += i32::from(sign == '(') - i32::from(sign == ')');
        sign == '|' && depth <= 0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn detours_do_not_change_a_path(name in "[a-z]{1,8}", detour in "(/|/\\.|/%2e|/x/\\.\\.|/x%2F%2E\\.|/;a){0,6}") {
            let path = format!("{detour}/{}{detour}", name.to_uppercase());
            proptest::prop_assert_eq!(normalize(&path), format!("/{name}"));
        }

        #[test]
        fn a_literal_start_has_no_signs(pattern in "\\PC{0,12}") {
            let start = literal_start(&pattern).unwrap_or_default();
            proptest::prop_assert!(pattern.starts_with(start) && !start.contains(REGEX_SIGNS));
        }
    }
}
