//! Flags of verbs that store settings: an omitted one keeps the stored value, and an empty one clears it.

use anyhow::Context;
use coracle_kubectl::manifest::read_file;
use std::convert::Infallible;
use std::path::{Path, PathBuf};

/// A flag that was given. `None` clears its setting.
#[derive(Debug, Clone)]
pub struct Given<T>(pub Option<T>);

/// Makes a flag's parser accept the empty value.
pub fn or_empty<T, E>(
    parse: fn(&str) -> Result<T, E>,
) -> impl Fn(&str) -> Result<Given<T>, E> + Clone {
    move |text| {
        let value = (!text.is_empty()).then(|| parse(text));
        value.transpose().map(Given)
    }
}

impl<T: for<'a> From<&'a str>> std::str::FromStr for Given<T> {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Given<T>, Infallible> {
        Ok(Given((!text.is_empty()).then(|| text.into())))
    }
}

impl Given<PathBuf> {
    pub fn read<T>(
        self,
        read: impl FnOnce(&Path) -> Result<T, anyhow::Error>,
    ) -> Result<Given<T>, anyhow::Error> {
        self.0.as_deref().map(read).transpose().map(Given)
    }
}

/// Whether the flag was given with a value.
pub fn sets<T>(flag: Option<&Given<T>>) -> bool {
    matches!(flag, Some(Given(Some(_))))
}

pub fn merge<T>(flag: Option<Given<T>>, stored: Option<T>) -> Option<T> {
    flag.map_or(stored, |given| given.0)
}

/// For a flag that can be repeated. Its values replace the whole list.
pub fn merge_list<T>(flags: Vec<Given<T>>, stored: Vec<T>) -> Vec<T> {
    if flags.is_empty() {
        return stored;
    }
    flags.into_iter().filter_map(|given| given.0).collect()
}

/// Reads a configuration or a bundle of certificates.
pub fn read(path: &Path) -> anyhow::Result<String> {
    /// Enough for a bundle of all public authorities.
    const BYTES_MAX: u64 = 4 << 20;
    read_file(path, BYTES_MAX).with_context(|| format!("cannot read {}", path.display()))
}
