//! The syntax of Windows's paths.

use crate::posix;

const RESERVED_CHARACTERS: &str = r#"<>:"\|?*"#;

/// Whether the path begins like `C:\` or `C:/`.
pub fn has_drive(path: &str) -> bool {
    matches!(path.as_bytes(), [letter, b':', b'/' | b'\\', ..] if letter.is_ascii_alphabetic())
}

/// Splits off the drive or the network share, which may be missing. The rest has only slashes.
fn split_volume(path: &str) -> (String, String) {
    let path = path.replace('\\', "/");
    // `canonicalize` returns these two verbatim forms.
    let path = match (path.strip_prefix("//?/UNC/"), path.strip_prefix("//?/")) {
        (Some(share), _) => format!("//{share}"),
        (None, drive) => drive.unwrap_or(&path).to_owned(),
    };

    if let Some(network) = path.strip_prefix("//") {
        let mut parts = network.splitn(3, '/');
        let [server, share, rest] = [(); 3].map(|()| parts.next().unwrap_or_default());
        return (format!(r"\\{server}\{share}"), format!("/{rest}"));
    }
    match path.split_at_checked(2) {
        Some((drive, rest)) if has_drive(&format!("{path}/")) => {
            (drive.to_ascii_uppercase(), format!("/{rest}"))
        }
        _ => (String::new(), path),
    }
}

/// Returns `C:/a/b` or `\\server\share/a/b`, both of which Windows opens. Only a path without a volume starts with `/`.
pub fn resolve(directory: &str, path: &str) -> String {
    let (own_volume, rest) = split_volume(path);
    if !own_volume.is_empty() || path.starts_with('/') {
        return own_volume + &posix::clean(&rest);
    }

    let (volume, start) = split_volume(directory);
    volume + &posix::join(&start, &rest)
}

/// Whether a file can have this name. Windows would drop a final dot, and take `a:b` for a stream of the file `a`.
pub fn is_valid_name(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or_default();
    let is_device = matches!(
        stem.trim_end().to_ascii_uppercase().as_bytes(),
        b"CON"
            | b"PRN"
            | b"AUX"
            | b"NUL"
            | b"CONIN$"
            | b"CONOUT$"
            | [b'C', b'O', b'M', b'1'..=b'9']
            | [b'L', b'P', b'T', b'1'..=b'9']
    );

    !is_device
        && !name.ends_with(['.', ' '])
        && !name.contains(|character| character < ' ' || RESERVED_CHARACTERS.contains(character))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_gives_one_path() {
        for (directory, path, expected) in [
            (r"C:\app", r".\conf\a", "C:/app/conf/a"),
            (r"c:\app\", "./conf/", "C:/app/conf"),
            (r"C:\app", r"..\..\..\a", "C:/a"),
            (r"C:\", "a", "C:/a"),
            (r"C:\app", r"d:\a\..\b", "D:/b"),
            (r"C:\app", r"\a", "C:/a"),
            (r"C:\app", "/data/../srv", "/srv"),
            (r"\\?\C:\app", ".", "C:/app"),
            (r"\\wsl$\Debian\app", "../../a", r"\\wsl$\Debian/a"),
            (r"\\?\UNC\nas\files\app", "a", r"\\nas\files/app/a"),
            ("", "//nas/files/a", r"\\nas\files/a"),
            ("", r"..\ä\b", "../ä/b"),
        ] {
            assert_eq!(resolve(directory, path), expected, "{path}");
            assert_eq!(resolve("", expected), expected);
        }
    }
}
