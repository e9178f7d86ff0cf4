//! The normal form of a request's path, and the other ways in which applications read it.

use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// Decodes unreserved characters, resolves `.` and `..` (RFC 3986, section 6.2.2), and merges slashes. Other escapes
/// such as `%2F` stay, because applications use them inside names.
pub fn normalize(path: &str) -> Cow<'_, str> {
    let mut previous = 0;
    let is_plain = path.bytes().all(|byte| {
        let starts_segment = std::mem::replace(&mut previous, byte) == b'/';
        !(matches!(byte, b'%' | b'\\') || starts_segment && matches!(byte, b'/' | b'.'))
    });
    if is_plain {
        return Cow::Borrowed(path);
    }
    Cow::Owned(resolve(decode_unreserved(path).split('/')))
}

fn decode_unreserved(path: &str) -> String {
    let mut pieces = path.split('%');
    let mut decoded = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let digits = piece.get(..2).filter(|digits| !digits.starts_with('+'));
        match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) => {
                decoded.push(byte.into());
                decoded.extend(piece.get(2..));
            }
            Some(_) => decoded.extend(["%", piece]),
            // A stray percent sign could form a new escape with decoded characters.
            None => decoded.extend(["%25", piece]),
        }
    }
    decoded.replace('\\', "%5C")
}

fn resolve<'a>(segments: impl Iterator<Item = &'a str>) -> String {
    let mut path = String::new();
    let mut is_directory = true;
    for segment in segments {
        is_directory = matches!(segment, "" | "." | "..");
        if segment == ".." {
            path.truncate(path.rfind('/').unwrap_or(0));
        } else if !is_directory {
            path.extend(["/", segment]);
        }
    }

    if is_directory {
        path.push('/');
    }
    path
}

fn without_parameters(segment: &str) -> &str {
    segment.split(';').next().unwrap_or_default()
}

/// Whether an application may find a `..` segment, as in `..%2F` or `..;`, or cut the path short at a NUL byte.
pub fn may_traverse(path: &str) -> bool {
    if !path.bytes().any(|byte| matches!(byte, b'.' | b'%')) {
        return false;
    }

    let decoded = percent_decode_str(path).decode_utf8_lossy();
    decoded.contains('\0')
        || decoded
            .split(['/', '\\'])
            .any(|segment| without_parameters(segment) == "..")
}

/// The path fully decoded and in lower case, with backslashes as separators.
pub fn fold(path: &str) -> String {
    resolve(
        percent_decode_str(path)
            .decode_utf8_lossy()
            .to_lowercase()
            .split(['/', '\\']),
    )
}

/// The paths that applications may read in a normalized path: they drop `;parameters` never, before or after decoding.
/// Empty if all of them equal the path, apart from ASCII case.
pub fn other_readings(path: &str) -> Vec<String> {
    if path
        .bytes()
        .all(|byte| byte.is_ascii() && !matches!(byte, b'%' | b';'))
    {
        return Vec::new();
    }

    let strip = |path: &str| resolve(path.split('/').map(without_parameters));
    let folded = fold(path);
    let mut readings = vec![fold(&strip(path)), strip(&folded), folded];
    readings.dedup();
    readings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_names_survive() {
        for (path, normal) in [
            ("/a//b/./c/../", "/a/b/"),
            ("/%2e%2E/%61/b/..", "/a/"),
            (
                "/@scope%2fname/a%20b%3F%25;v=1",
                "/@scope%2fname/a%20b%3F%25;v=1",
            ),
            ("/.well-known/...", "/.well-known/..."),
            ("/a\\b", "/a%5Cb"),
            ("/%%32%65/%+1", "/%252e/%25+1"),
            ("*", "*"),
        ] {
            assert_eq!(normalize(path), normal);
        }
    }

    proptest::proptest! {
        #[test]
        fn the_normal_form_is_stable(path in "/(/|\\.|%2e|%2F|%|%32|2|e|;|\\\\|é){0,12}") {
            let normal = normalize(&path);
            proptest::prop_assert_eq!(&normalize(&normal), &normal);
            proptest::prop_assert!(normal.starts_with('/') && !normal.contains("//"));
            proptest::prop_assert!(normal.split('/').all(|segment| !matches!(segment, "." | "..")));
        }

        #[test]
        fn hidden_parents_are_found(path in "/a(/|%2f|%5C|\\\\)(\\.|%2e){2}(%2F|%5c|;x/|%3B/)b") {
            proptest::prop_assert!(may_traverse(&normalize(&path)));
        }
    }
}
