//! `/logs/`: the host's log files below `/var/log`. Symlinks that lead elsewhere are not followed.

use super::HttpError;
use ::http::{HeaderValue, Request, Response, StatusCode, header};
use axum::body::Body;
use axum::response::IntoResponse;
use coracle_client::encode_segment;
use std::fmt::Write;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use tokio_util::io::ReaderStream;

const ROOT: &str = "/var/log";

/// Maximum entries listed per directory.
const NAMES_MAX: usize = 5000;

#[derive(Debug)]
enum HostLog {
    File(File),
    /// Sorted entries; directories end with a slash.
    Directory(Vec<String>),
}

pub async fn serve(request: Request<Body>) -> Result<Response<Body>, HttpError> {
    let path = request.uri().path();
    let path = path.strip_prefix("/logs").unwrap_or(path);
    let path = percent_encoding::percent_decode_str(path)
        .decode_utf8_lossy()
        .into_owned();
    let requested = path.clone();
    let looking = coracle_containment::spawn_blocking(move || find(Path::new(ROOT), &requested));
    let found = looking.await.map_err(io::Error::other);
    match found.and_then(|found| found) {
        // Relative links in the page need the trailing slash.
        Ok(HostLog::Directory(_)) if !path.ends_with('/') => {
            let name = path.rsplit('/').next().unwrap_or_default();
            let location = format!("{}/", encode_segment(name));
            let headers = [(header::LOCATION, location)];
            Ok((StatusCode::MOVED_PERMANENTLY, headers).into_response())
        }
        Ok(HostLog::Directory(names)) => Ok(answer(page(&names), "text/html; charset=utf-8")),
        Ok(HostLog::File(file)) => {
            let stream = ReaderStream::new(tokio::fs::File::from_std(file));
            Ok(answer(Body::from_stream(stream), "text/plain"))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(HttpError::not_found("404 page not found".to_owned()))
        }
        Err(error) => Err(HttpError::internal(format!("{ROOT}{path}: {error}"))),
    }
}

fn answer(body: impl Into<Body>, media_type: &'static str) -> Response<Body> {
    let mut response = Response::new(body.into());
    let media_type = HeaderValue::from_static(media_type);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, media_type);
    response
}

fn find(root: &Path, path: &str) -> io::Result<HostLog> {
    let relative = path.trim_start_matches('/');
    // Non-blocking, because the file may be a named pipe.
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(libc::O_NONBLOCK | libc::O_CLOEXEC)
        .open(root.join(relative))?;
    // Check where the opened file really is: symlinks may have changed since.
    let real_path = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
    if !real_path.starts_with(fs::canonicalize(root)?) {
        return Err(io::ErrorKind::NotFound.into());
    }
    let kind = file.metadata()?.file_type();
    if kind.is_dir() {
        return names(real_path).map(HostLog::Directory);
    }
    if kind.is_file() {
        return Ok(HostLog::File(file));
    }
    Err(io::ErrorKind::NotFound.into())
}

fn names(directory: PathBuf) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)?.take(NAMES_MAX) {
        let entry = entry?;
        let slash = if entry.file_type()?.is_dir() { "/" } else { "" };
        names.push(format!("{}{slash}", entry.file_name().to_string_lossy()));
    }
    names.sort();
    Ok(names)
}

/// The same HTML as Go's file server.
fn page(names: &[String]) -> String {
    let mut page = String::from(
        "<!doctype html>\n<meta name=\"viewport\" content=\"width=device-width\">\n<pre>\n",
    );
    for name in names {
        let (bare, slash) = match name.strip_suffix('/') {
            Some(bare) => (bare, "/"),
            None => (name.as_str(), ""),
        };
        let text = name
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;");
        let _ = writeln!(
            page,
            "<a href=\"{}{slash}\">{text}</a>",
            encode_segment(bare)
        );
    }
    page + "</pre>\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::unix::fs::symlink;

    #[test]
    fn only_what_is_below_the_root_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("log");
        fs::create_dir_all(root.join("pods")).unwrap();
        fs::write(root.join("syslog"), "a line\n").unwrap();
        fs::write(directory.path().join("secret"), "no log\n").unwrap();
        symlink("../secret", root.join("out")).unwrap();
        symlink("syslog", root.join("newest")).unwrap();
        for path in ["/syslog", "/newest", "//pods/../syslog"] {
            let HostLog::File(mut file) = find(&root, path).unwrap() else {
                panic!("{path}")
            };
            let mut text = String::new();
            file.read_to_string(&mut text).unwrap();
            assert_eq!(text, "a line\n");
        }
        let HostLog::Directory(names) = find(&root, "/").unwrap() else {
            panic!("a directory")
        };
        assert_eq!(names, ["newest", "out", "pods/", "syslog"]);
        for path in ["/out", "/../secret", "/..", "/absent"] {
            let error = find(&root, path).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::NotFound, "{path}");
        }
    }

    #[test]
    fn names_are_links() {
        let page = page(&["a b&c".to_owned(), "pods/".to_owned()]);
        assert!(
            page.contains("<a href=\"a%20b%26c\">a b&amp;c</a>\n<a href=\"pods/\">pods/</a>\n")
        );
    }
}
