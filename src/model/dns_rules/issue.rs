//! The parts of the ConfigMap that are not obeyed, and why.

use crate::limits::KEY_BYTES_MAX;
use coracle_object::excerpt::excerpt;
use std::fmt;

const QUOTED_CHARS_MAX: usize = 48;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("{0} is not supported")]
    Unsupported(Quoted),
    #[error("{0} has no effect")]
    NoEffect(Quoted),
    #[error("expected {0}, found {1}")]
    Expected(&'static str, Quoted),
    #[error("a brace or a quote has no partner; braces need spaces around them")]
    Unbalanced,
    #[error("blocks are nested too deep")]
    TooDeep,
    #[error("{0} is larger than {max} KiB", max = KEY_BYTES_MAX >> 10)]
    TooLarge(Quoted),
    #[error("there are more than {0} {1}")]
    TooMany(usize, &'static str),
    #[error("encrypted DNS is not supported")]
    Encrypted,
    #[error("{0} is CoreDNS itself on k3s; name the resolver's address in the LAN")]
    OwnAddress(Quoted),
    #[error("the zone {0} already has a block")]
    RepeatedZone(Quoted),
    #[error("the zone {0} is built in; use a key that ends in .override")]
    BuiltInZone(Quoted),
    #[error("{0} is outside the block's zones and has no effect")]
    OutsideZones(Quoted),
    #[error("the file {0} is not a key of this ConfigMap below /etc/coredns/custom/")]
    MissingFile(Quoted),
    #[error("without `fallthrough`, `hosts` would make all other names fail")]
    HidesAllNames,
    #[error(
        "the key has no effect: it must end in .server or .override, or be the file of a `hosts`"
    )]
    UnusedKey,
    #[error("binaryData is not read; save the file as UTF-8")]
    Binary,
}

impl Reason {
    pub fn at(self, line: usize) -> LineError {
        LineError { line, reason: self }
    }
}

/// The start of a user's text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quoted(String);

impl From<&str> for Quoted {
    fn from(text: &str) -> Quoted {
        Quoted(excerpt(text, QUOTED_CHARS_MAX).replace(char::is_control, " "))
    }
}

impl fmt::Display for Quoted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "`{}`", self.0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LineError {
    /// From 1; 0 stands for the whole key.
    pub line: usize,
    pub reason: Reason,
}

/// The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// The text is skipped, and the names that it was meant to answer get no answer.
    NamesFail,
    KeySkipped,
    /// A server block, or a directive of an `.override` key.
    BlockSkipped,
    /// Everything else in the block is applied.
    SettingIgnored,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issue {
    pub key: String,
    pub effect: Effect,
    pub(crate) error: LineError,
}

impl fmt::Display for Issue {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.key)?;
        if self.error.line > 0 {
            write!(formatter, ", line {}", self.error.line)?;
        }

        let effect = match self.effect {
            Effect::NamesFail => ". Its names fail, so that no other resolver gets them",
            Effect::KeySkipped => ". The whole key is skipped",
            Effect::BlockSkipped => ". It is skipped",
            Effect::SettingIgnored => "",
        };
        write!(formatter, ": {}{effect}", self.error.reason)
    }
}
