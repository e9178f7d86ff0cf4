//! Compresses the pages, and lists them for `include!`.

use flate2::Compression;
use flate2::write::GzEncoder;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::PathBuf;
use std::{env, fs, io};

/// Stands for the version in the first page.
const PLACEHOLDER: &str = "VERSION";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=pages");
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    let mut files: Vec<(String, String)> = Vec::new();
    for entry in fs::read_dir("pages")? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        files.push((name, fs::read_to_string(entry.path())?));
    }
    files.sort();
    let mut hasher = crc32fast::Hasher::new();
    for (_, content) in &files {
        hasher.update(content.as_bytes());
    }
    let version = format!("{:08x}", hasher.finalize());
    let mut pages = format!("Pages {{ version: {version:?}, files: &[\n");
    for (name, content) in &files {
        let content = content.replace(PLACEHOLDER, &version);
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(content.as_bytes())?;
        let compressed = format!("{name}.gz");
        fs::write(out.join(&compressed), encoder.finish()?)?;
        // Writing into a String cannot fail.
        let _ = writeln!(
            pages,
            "File {{ name: {name:?}, gzip: include_bytes!({compressed:?}) }},"
        );
    }
    fs::write(out.join("pages.rs"), pages + "] }\n")
}
