//! Puts Helm charts that lie beside a HelmChart into it: `chart: ./web-1.2.tgz`, or `chart: ./web` for a directory.

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_kustomize::Found;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_object::sha256;
use coracle_paths::System;
use flate2::bufread::MultiGzDecoder;
use flate2::{Compression, GzBuilder};
use serde_json::Value;
use std::io::{self, Read as _};
use std::path::Path;

/// The file that makes a directory a chart.
pub const CHART_FILE: &str = "Chart.yaml";
/// Most bytes of an archive. It has to fit into a ConfigMap.
const ARCHIVE_BYTES_MAX: usize = 1 << 20;
/// Most bytes of the files of a chart.
const CHART_BYTES_MAX: usize = 16 << 20;
const DEPTH_MAX: usize = 16;
/// The overhead of a file or directory in an archive. Links can lead to the same directories again and again.
const HEADER_BYTES: usize = 512;

type Read<'a> = &'a dyn Fn(&Path) -> io::Result<Found>;

/// `directory`: where the manifest is.
pub fn embed(object: &mut Value, directory: &Path, read: Read<'_>) -> Result<(), anyhow::Error> {
    if !is_chart(object) {
        return Ok(());
    }
    let chart = object.field(["spec", "chart"]).as_str().unwrap_or_default();
    let Some(path) = chart.strip_prefix("./") else {
        return Ok(());
    };
    let path = directory.join(path);
    let archive = archive(&path, read).with_context(|| format!("the chart {}", path.display()))?;
    ensure!(
        archive.len() <= ARCHIVE_BYTES_MAX,
        "the chart {} is larger than {ARCHIVE_BYTES_MAX} bytes: serve it from a repository or registry",
        path.display()
    );
    object.set(["spec", "chartContent"], STANDARD.encode(archive));
    Ok(())
}

fn is_chart(object: &Value) -> bool {
    object["kind"] == "HelmChart" && text(object, "/apiVersion").starts_with("helm.cattle.io/")
}

pub fn has_archive(object: &Value) -> bool {
    is_chart(object) && !text(object, "/spec/chartContent").is_empty()
}

/// Gives `chart` the archive of `stored` if only their compression differs, because other bytes would run Helm again.
pub fn keep_stored_archive(chart: &mut Value, stored: &Value) {
    let new = text(chart, "/spec/chartContent");
    let old = text(stored, "/spec/chartContent");
    if new != old && content_hash(old).is_some_and(|hash| Some(hash) == content_hash(new)) {
        chart.set(["spec", "chartContent"], old);
    }
}

/// The hash of the uncompressed archive. `None`: it is invalid, or larger than any that [`embed`] packs.
fn content_hash(encoded: &str) -> Option<[u8; 32]> {
    let archive = STANDARD.decode(encoded).ok()?;
    // Files are padded to whole blocks.
    let mut content = MultiGzDecoder::new(archive.as_slice()).take(2 * CHART_BYTES_MAX as u64);
    let hash = sha256::of_reader(&mut content).ok()?;
    (content.limit() > 0).then_some(hash)
}

fn archive(path: &Path, read: Read<'_>) -> Result<Vec<u8>, anyhow::Error> {
    if let Found::File(_, content) = read(path)? {
        return Ok(content);
    }
    ensure!(
        path.join(CHART_FILE).is_file(),
        "there is no {CHART_FILE} in it"
    );
    // The same files always give the same archive, so that nothing is installed again.
    let compressed = GzBuilder::new().write(Vec::new(), Compression::default());
    let mut tar = tar::Builder::new(compressed);
    let name = Path::new(path.file_name().unwrap_or_default());
    pack(&mut tar, path, name, (DEPTH_MAX, &mut 0), read)?;
    Ok(tar.into_inner()?.finish()?)
}

fn pack<W: io::Write>(
    tar: &mut tar::Builder<W>,
    directory: &Path,
    name: &Path,
    (depth, bytes): (usize, &mut usize),
    read: Read<'_>,
) -> Result<(), anyhow::Error> {
    if depth == 0 {
        bail!("directories are nested too deep");
    }
    let entries = std::fs::read_dir(directory)?.collect::<Result<Vec<_>, _>>()?;
    let mut names: Vec<_> = entries.into_iter().map(|entry| entry.file_name()).collect();
    names.retain(|name| !System::CURRENT.is_file_manager_file(&name.to_string_lossy()));
    names.sort();
    for file in names {
        let (path, name) = (directory.join(&file), name.join(&file));
        let found = read(&path)?;
        *bytes += HEADER_BYTES;
        if let Found::File(_, content) = &found {
            *bytes += content.len();
        }
        ensure!(
            *bytes <= CHART_BYTES_MAX,
            "its files are larger than {CHART_BYTES_MAX} bytes"
        );
        match found {
            Found::Directory(_) => pack(tar, &path, &name, (depth - 1, bytes), read)?,
            Found::File(_, content) => {
                let mut header = tar::Header::new_gnu();
                header.set_size(content.len() as u64);
                header.set_mode(0o644);
                tar.append_data(&mut header, &name, content.as_slice())?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::fs;

    fn chart(source: &str) -> Value {
        json!({"apiVersion": "helm.cattle.io/v1", "kind": "HelmChart", "spec": {"chart": source}})
    }

    #[test]
    fn another_compression_of_the_same_files_is_no_change() {
        let packed = |content: &[u8], level| {
            let mut archive = Vec::new();
            let mut encoder = GzBuilder::new().read(content, Compression::new(level));
            encoder.read_to_end(&mut archive).unwrap();
            let mut object = chart("./web");
            object.set(["spec", "chartContent"], STANDARD.encode(archive));
            object
        };
        let applied = |mut new: Value, stored: &Value| {
            assert!(has_archive(&new));
            keep_stored_archive(&mut new, stored);
            new
        };

        let stored = packed(b"files", 0);
        assert_ne!(packed(b"files", 6), stored);
        assert_eq!(applied(packed(b"files", 6), &stored), stored);
        assert_eq!(applied(packed(b"other", 6), &stored), packed(b"other", 6));
        assert_eq!(applied(packed(b"", 6), &chart("web")), packed(b"", 6));
    }

    #[test]
    fn a_chart_beside_the_manifest_travels_with_it() {
        let dir = tempfile::tempdir().unwrap();
        let read: Read<'_> = &|path| coracle_kustomize::read_from_disk(path);
        let embedded = |source: &str| {
            let mut object = chart(source);
            embed(&mut object, dir.path(), read).map(|()| object["spec"]["chartContent"].clone())
        };
        assert_eq!(embedded("traefik").unwrap(), Value::Null);
        assert!(embedded("./web").is_err(), "nothing is there");
        fs::create_dir_all(dir.path().join("web/templates")).unwrap();
        fs::write(dir.path().join("web/templates/a.yaml"), "{{ .Values.a }}").unwrap();
        assert!(format!("{:#}", embedded("./web").unwrap_err()).contains(CHART_FILE));
        fs::write(dir.path().join("web/Chart.yaml"), "name: web").unwrap();
        let packed = embedded("./web").unwrap();
        assert_eq!(embedded("./web").unwrap(), packed);
        let bytes = STANDARD.decode(packed.as_str().unwrap()).unwrap();
        let mut tar = tar::Archive::new(flate2::read::GzDecoder::new(bytes.as_slice()));
        let names = tar
            .entries()
            .unwrap()
            .map(|entry| entry.unwrap().path().unwrap().display().to_string());
        assert_eq!(
            names.collect::<Vec<_>>(),
            ["web/Chart.yaml", "web/templates/a.yaml"]
        );
        // An archive is taken as it is.
        fs::write(dir.path().join("web.tgz"), &bytes).unwrap();
        assert_eq!(embedded("./web.tgz").unwrap(), packed);
    }
}
