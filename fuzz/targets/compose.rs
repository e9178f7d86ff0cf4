//! A Compose project. Lines of `%%` separate its files.

use coracle_compose::{LoadOptions, Memory, load};
use std::path::Path;

const DIRECTORY: &str = "/app";
const NAMES: [&str; 3] = ["compose.yaml", ".env", "other.yaml"];

pub fn run(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let mut files = Memory::default();
    for (name, content) in NAMES.iter().zip(text.split("%%\n")) {
        files = files.with(Path::new(DIRECTORY).join(name), content);
    }

    let options = LoadOptions {
        working_directory: DIRECTORY.into(),
        ..LoadOptions::default()
    };
    match load(&options, &files) {
        Ok(project) => {
            assert!(serde_json::from_str::<serde_json::Value>(&project.to_json()).is_ok());
            assert!(project.to_yaml().starts_with("name: "));
        }
        Err(error) => assert!(error.key.is_empty() || error.location.is_some(), "{error}"),
    }
}
