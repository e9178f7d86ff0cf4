//! An image of Debian's `busybox-static`, so that tests need no network.

#![allow(dead_code, clippy::unwrap_used)]

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::path::Path;

/// The image's name after the import.
pub const IMAGE: &str = "test.local/busybox:1";

/// The commands that tests use, each a link to busybox.
const APPLETS: &[&str] = &[
    "sh",
    "sleep",
    "echo",
    "cat",
    "true",
    "false",
    "wget",
    "httpd",
    "id",
    "hostname",
    "ls",
    "ps",
    "env",
    "kill",
    "seq",
    "date",
    "head",
    "tail",
    "dd",
    "stty",
    "nc",
    "ip",
    "mkdir",
    "touch",
    "rm",
    "yes",
    "tr",
    "printf",
    "test",
    "wc",
    "grep",
    "awk",
    "tar",
    "stat",
    "find",
    "readlink",
    "ln",
    "chmod",
    "sha256sum",
    "cp",
    "mkfifo",
    "nslookup",
    "tee",
    "sed",
    "tty",
    "sync",
    "timeout",
];

/// Writes the image to `path` as a docker archive (the format of `docker save`).
pub fn write_archive(path: &Path) {
    write_archive_marked(path, "the usual one");
}

/// Like [`write_archive`], with `mark` as the content of `/etc/mark`, which makes the layer's digest unique.
pub fn write_archive_marked(path: &Path, mark: &str) {
    write_archive_sized(path, mark, 0);
}

/// Like [`write_archive_marked`], with an additional file of `ballast_bytes`.
pub fn write_archive_sized(path: &Path, mark: &str, ballast_bytes: usize) {
    write_archive_named(path, IMAGE, mark, ballast_bytes);
}

/// Like [`write_archive_sized`], under another image name.
pub fn write_archive_named(path: &Path, name: &str, mark: &str, ballast_bytes: usize) {
    write(
        path,
        name,
        &json!({}),
        layer(mark, ballast_bytes, &[], None),
    );
}

/// An image that declares `volumes` and has symbolic `links` (path and target).
pub fn write_archive_with_volumes(
    path: &Path,
    name: &str,
    volumes: &[&str],
    links: &[(&str, &str)],
) {
    let volumes: Value = volumes.iter().map(|path| (*path, json!({}))).collect();
    write(
        path,
        name,
        &json!({"Volumes": volumes}),
        layer(name, 0, links, None),
    );
}

/// An image that also has a program of the host.
pub fn write_archive_with_program(path: &Path, name: &str, program: &Path) {
    write(path, name, &json!({}), layer(name, 0, &[], Some(program)));
}

/// An image with more fields in its configuration, such as `Entrypoint`.
pub fn write_archive_with_config(path: &Path, name: &str, config: &Value) {
    write(path, name, config, layer(name, 0, &[], None));
}

fn write(path: &Path, name: &str, more_config: &Value, layer: Vec<u8>) {
    let diff_id = format!("sha256:{}", hex(&layer));
    let mut config = json!({
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "os": "linux",
        "config": {
            "Env": ["PATH=/bin", "FROM_IMAGE=yes"],
            "Cmd": ["/bin/sh", "-c", "echo started by the image; exec sleep 3600"],
            "WorkingDir": "/",
            "Volumes": {},
        },
        "rootfs": { "type": "layers", "diff_ids": [diff_id] },
    });
    json_patch::merge(&mut config, &json!({"config": more_config}));
    let config = config.to_string().into_bytes();
    let config_name = format!("{}.json", hex(&config));
    let manifest = json!([{
        "Config": config_name,
        "RepoTags": [name],
        "Layers": ["layer.tar"],
    }])
    .to_string()
    .into_bytes();

    let mut archive = tar::Builder::new(std::fs::File::create(path).unwrap());
    for (name, bytes) in [
        (config_name.as_str(), &config),
        ("layer.tar", &layer),
        ("manifest.json", &manifest),
    ] {
        append(&mut archive, name, 0o644, bytes);
    }
    archive.finish().unwrap();
}

fn layer(
    mark: &str,
    ballast_bytes: usize,
    links: &[(&str, &str)],
    program: Option<&Path>,
) -> Vec<u8> {
    let busybox = std::fs::read(super::host::busybox_program()).unwrap();
    let mut layer = tar::Builder::new(Vec::new());
    for directory in ["bin/", "tmp/", "etc/", "root/"] {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Directory);
        header.set_size(0);
        header.set_mode(if directory == "tmp/" { 0o1777 } else { 0o755 });
        header.set_mtime(1_700_000_000);
        header.set_uid(0);
        header.set_gid(0);
        layer
            .append_data(&mut header, directory, std::io::empty())
            .unwrap();
    }
    append(&mut layer, "bin/busybox", 0o755, &busybox);
    if let Some(program) = program {
        let name = program.file_name().unwrap().to_str().unwrap();
        let content = std::fs::read(program).unwrap();
        append(&mut layer, &format!("bin/{name}"), 0o755, &content);
        let libraries = std::process::Command::new("ldd")
            .arg(program)
            .output()
            .unwrap();
        for word in String::from_utf8_lossy(&libraries.stdout).split_whitespace() {
            if let Some(path) = word.strip_prefix('/') {
                append(&mut layer, path, 0o755, &std::fs::read(word).unwrap());
            }
        }
    }
    let applets = APPLETS
        .iter()
        .map(|name| (format!("bin/{name}"), "busybox"));
    let links = links
        .iter()
        .map(|(path, target)| ((*path).to_owned(), *target));
    for (path, target) in applets.chain(links) {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        header.set_mode(0o777);
        header.set_mtime(1_700_000_000);
        header.set_uid(0);
        header.set_gid(0);
        layer.append_link(&mut header, path, target).unwrap();
    }
    append(
        &mut layer,
        "etc/passwd",
        0o644,
        b"root:x:0:0:root:/root:/bin/sh\nsailor:x:1000:1000::/:/bin/sh\n",
    );
    append(&mut layer, "etc/mark", 0o644, mark.as_bytes());
    if ballast_bytes > 0 {
        append(&mut layer, "ballast", 0o644, &vec![b'b'; ballast_bytes]);
    }
    append(
        &mut layer,
        "etc/group",
        0o644,
        b"root:x:0:\nsailor:x:1000:\ncrew:x:3000:sailor\n",
    );
    layer.into_inner().unwrap()
}

fn append(archive: &mut tar::Builder<impl std::io::Write>, name: &str, mode: u32, bytes: &[u8]) {
    let mut header = tar::Header::new_gnu();
    header.set_size(bytes.len() as u64);
    header.set_mode(mode);
    header.set_mtime(1_700_000_000);
    header.set_uid(0);
    header.set_gid(0);
    archive.append_data(&mut header, name, bytes).unwrap();
}

fn hex(bytes: &[u8]) -> String {
    Sha256::digest(bytes)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}
