//! Reads manifests from files, directories, standard input and kustomizations. Each object keeps its source for error
//! messages.

use anyhow::Context;
use coracle_kustomize::Budget;
use coracle_manifests::documents::parse_within;
use coracle_object::decode::YamlError;
use coracle_object::footprint::Footprint;
use coracle_object::{documents, text};
use serde_json::Value;
use std::io::Read;
use std::path::{Path, PathBuf};

pub use coracle_manifests::documents::Document;
#[cfg(test)]
pub use coracle_manifests::documents::parse;

/// Largest file. Kubernetes accepts objects of up to 3 MiB, and a file may hold many.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Most text in one object. No server accepts that much, and verbs make several copies of an object before they send it.
const OBJECT_TEXT_BYTES_MAX: u64 = 8 << 20;
/// Most objects of one command; bounds memory, far above any chart.
const OBJECTS_MAX: usize = 100_000;
/// Deepest directory level with -R.
const DEPTH_MAX: usize = 64;

/// Flags that select manifests.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct FileArgs {
    /// File or directory with manifests; `-` reads standard input. May be repeated.
    #[arg(
        short = 'f',
        long = "filename",
        value_name = "FILE",
        value_delimiter = ','
    )]
    pub filename: Vec<PathBuf>,
    /// Also read subdirectories.
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// Directory with a kustomization.yaml, whose objects are built first.
    #[arg(
        short = 'k',
        long,
        value_name = "DIR",
        conflicts_with_all = ["filename", "recursive"]
    )]
    pub kustomize: Option<PathBuf>,
}

impl FileArgs {
    pub fn is_empty(&self) -> bool {
        self.filename.is_empty() && self.kustomize.is_none()
    }

    /// Reads all files before anything is sent, so that a mistake in the last file prevents a partial change.
    pub fn read(&self) -> Result<Vec<Document>, anyhow::Error> {
        if let Some(directory) = &self.kustomize {
            return build_kustomization(directory);
        }
        let (mut documents, budget) = (Vec::new(), Budget::for_command());
        let bytes_max = FILE_BYTES_MAX.min(budget.bytes_max() as u64);
        for path in &self.filename {
            if path.as_os_str() == "-" {
                let text =
                    read_text(&mut std::io::stdin().lock(), bytes_max).context("standard input")?;
                documents.extend(parse_file("STDIN", &text, &budget)?);
                continue;
            }
            for file in files(path, self.recursive)? {
                let name = file.display().to_string();
                let text = read_file(&file, bytes_max)?;
                documents.extend(parse_file(&name, &text, &budget)?);
            }
            anyhow::ensure!(
                documents.len() <= OBJECTS_MAX,
                "more than {OBJECTS_MAX} objects: use several commands"
            );
        }
        anyhow::ensure!(
            !documents.is_empty(),
            "no objects found in the files given with -f"
        );
        Ok(documents)
    }
}

/// Refuses a huge value before its copies can exhaust the memory.
fn parse_file(source: &str, text: &str, budget: &Budget) -> Result<Vec<Document>, anyhow::Error> {
    // The budget counts a YAML document only when it is decoded, and the parser copies a long value several times.
    let bytes_max = budget.bytes_max() / 2;
    if text.len() > bytes_max && !documents::is_json(text) {
        let check_length = |document: &str| {
            if document.len() <= bytes_max {
                return Ok(Value::Null);
            }
            let problem = format!(
                "larger than {bytes_max} bytes, which is too much for this machine's memory: split the document"
            );
            Err(YamlError { line: 1, problem })
        };
        documents::read(text, check_length)
            .with_context(|| format!("error parsing \"{source}\""))?;
    }

    let documents = parse_within(source, text, budget)?;
    for document in &documents {
        anyhow::ensure!(
            Footprint::of_value(&document.object).text <= OBJECT_TEXT_BYTES_MAX,
            "error validating {}: the object is larger than {OBJECT_TEXT_BYTES_MAX} bytes, which no server accepts: \
             keep large data in a volume or an image",
            document.location()
        );
    }
    Ok(documents)
}

fn build_kustomization(directory: &Path) -> Result<Vec<Document>, anyhow::Error> {
    let objects = coracle_kustomize::build(directory, &coracle_kustomize::read_from_disk)?;
    anyhow::ensure!(
        !objects.is_empty(),
        "the kustomization {:?} has no objects",
        directory.display()
    );
    let mut documents = Vec::new();
    for (object, number) in objects.into_iter().zip(1..) {
        let document = Document {
            source: directory.display().to_string(),
            number,
            line: 0,
            item: String::new(),
            object,
        };
        documents.extend(document.flatten()?);
    }
    Ok(documents)
}

/// Reads a text file in any encoding that an editor may have saved.
pub fn read_file(path: &Path, bytes_max: u64) -> Result<String, anyhow::Error> {
    let name = path.display();
    let mut file = std::fs::File::open(path).with_context(|| format!("cannot open \"{name}\""))?;
    read_text(&mut file, bytes_max).with_context(|| name.to_string())
}

fn read_text(reader: &mut dyn Read, bytes_max: u64) -> Result<String, anyhow::Error> {
    let mut bytes = Vec::new();
    reader.take(bytes_max + 1).read_to_end(&mut bytes)?;
    anyhow::ensure!(
        bytes.len() as u64 <= bytes_max,
        "larger than {bytes_max} bytes: split the file"
    );
    Ok(text::decode(bytes)?)
}

/// The file itself, or a directory's manifests sorted by name.
fn files(path: &Path, recursive: bool) -> Result<Vec<PathBuf>, anyhow::Error> {
    let metadata =
        std::fs::metadata(path).with_context(|| format!("the path {:?}", path.display()))?;
    if !metadata.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    let found = manifests_in(path, recursive)
        .with_context(|| format!("the directory {:?}", path.display()))?;
    anyhow::ensure!(
        !found.is_empty(),
        "no .yaml, .yml or .json files in {:?}{}",
        path.display(),
        if recursive {
            ""
        } else {
            " (-R also reads subdirectories)"
        }
    );
    Ok(found)
}

fn manifests_in(directory: &Path, recursive: bool) -> Result<Vec<PathBuf>, anyhow::Error> {
    let entries = walkdir::WalkDir::new(directory)
        .max_depth(if recursive { DEPTH_MAX } else { 1 })
        .follow_links(recursive)
        .sort_by_file_name();

    let mut found = Vec::new();
    for entry in entries {
        let path = match entry {
            Ok(entry) => {
                let is_too_deep = entry.depth() == DEPTH_MAX && entry.file_type().is_dir();
                anyhow::ensure!(!is_too_deep, "nested too deep");
                entry.into_path()
            }
            // A dangling link matters only if it is named like a manifest.
            Err(error) => match error.path() {
                Some(path) if path.is_symlink() && !path.exists() => path.to_owned(),
                _ => return Err(error.into()),
            },
        };

        let end = path.extension().unwrap_or_default();
        if (end == "yaml" || end == "yml" || end == "json") && !path.is_dir() {
            found.push(path);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
