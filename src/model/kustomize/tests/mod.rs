//! Compares builds with recorded results of `kubectl kustomize`.
//!
//! A file in `cases` holds the files of a kustomization, which is in the first one's directory, and kubectl's output as
//! `expected`. After a change of the cases, record the output of the installed kubectl:
//! `CORACLE_RECORD=1 cargo test -p coracle-kustomize`, and again without the variable.

mod limits;
mod refusals;

use crate::{Found, build, read_from_disk};
use coracle_object::decode;
use coracle_object::documents;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cases");
const EXPECTED: &str = "expected";

/// Files in memory.
#[derive(Debug, Default)]
struct Files {
    /// The directory of the first file.
    top: PathBuf,
    files: BTreeMap<PathBuf, Vec<u8>>,
}

impl Files {
    /// Reads a text in which `== NAME` starts each file. The content of a `.bin` file is written as `%` and hex digits.
    fn parse(text: &str) -> Files {
        let mut files = Files::default();
        for part in format!("\n{text}").split("\n== ").skip(1) {
            let (name, content) = part.split_once('\n').unwrap_or((part, ""));
            let path = Path::new("/").join(name);
            if files.files.is_empty() {
                files.top = path.parent().unwrap().to_owned();
            }
            let content = match content.trim_end().strip_prefix('%') {
                Some(digits) if path.extension().is_some_and(|end| end == "bin") => (0..digits
                    .len())
                    .step_by(2)
                    .map(|at| u8::from_str_radix(digits.get(at..at + 2).unwrap(), 16).unwrap())
                    .collect(),
                _ => format!("{content}\n").into_bytes(),
            };
            files.files.insert(path, content);
        }
        files
    }

    fn read(&self, path: &Path) -> io::Result<Found> {
        let mut real = PathBuf::from("/");
        for component in path.components() {
            match component {
                Component::Normal(name) => real.push(name),
                Component::ParentDir => drop(real.pop()),
                _ => {}
            }
        }
        if let Some(content) = self.files.get(&real) {
            Ok(Found::File(real, content.clone()))
        } else if self.files.keys().any(|file| file.starts_with(&real)) {
            Ok(Found::Directory(real))
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    fn build(&self) -> Result<Vec<Value>, anyhow::Error> {
        build(&self.top, &|path| self.read(path))
    }
}

fn cases() -> Vec<PathBuf> {
    let entries = fs::read_dir(CASES).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn results_are_those_of_kubectl() {
    let cases = cases();
    assert!(cases.len() > 5);
    if std::env::var_os("CORACLE_RECORD").is_some() {
        record();
    }
    let mut differences = Vec::new();
    for case in cases {
        let name = case.file_name().unwrap().display();
        let files = Files::parse(&fs::read_to_string(&case).unwrap());
        let expected = files.files[&Path::new("/").join(EXPECTED)].clone();
        let expected = String::from_utf8(expected).unwrap();
        let expected = documents::read(&expected, decode::strict_yaml).unwrap();
        let expected: Vec<Value> = expected.into_iter().map(|read| read.value).collect();
        match files.build() {
            Err(error) => differences.push(format!("{name}: {error:#}")),
            Ok(built) if built.len() != expected.len() => {
                differences.push(format!(
                    "{name}: {} objects, not {}",
                    built.len(),
                    expected.len()
                ));
            }
            Ok(built) => {
                let pairs = built.iter().zip(&expected).enumerate();
                differences.extend(
                    pairs.filter(|(_, (ours, theirs))| ours != theirs).map(
                        |(at, (ours, theirs))| format!("{name}, object {at}:\n{ours}\n{theirs}"),
                    ),
                );
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Writes the expected results with `kubectl kustomize`.
fn record() {
    for case in cases() {
        let text = fs::read_to_string(&case).unwrap();
        let source = text.split("\n== expected\n").next().unwrap().trim_end();
        let directory = tempfile::tempdir().unwrap();
        let files = Files::parse(source);
        for (path, content) in &files.files {
            let path = directory.path().join(path.strip_prefix("/").unwrap());
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        let top = directory.path().join(files.top.strip_prefix("/").unwrap());
        assert_eq!(
            build(&top, &read_from_disk).unwrap(),
            files.build().unwrap()
        );
        let output = Command::new("kubectl")
            .arg("kustomize")
            .arg(top)
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}: {errors}", case.display());
        let result = String::from_utf8(output.stdout).unwrap();
        fs::write(&case, format!("{source}\n== {EXPECTED}\n{result}")).unwrap();
    }
}
