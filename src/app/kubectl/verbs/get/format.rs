//! The formats of `get -o`.

use super::columns::CustomColumns;
use crate::print::object_format::{FormatError, ObjectFormat};

/// The value of `-o`.
#[derive(Debug, Clone)]
pub struct Output {
    pub typed: String,
    pub format: Format,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Format {
    Wide,
    Columns(CustomColumns),
    Object(ObjectFormat),
}

const ALLOWED: &str = "custom-columns,custom-columns-file,json,jsonpath,jsonpath-as-json,jsonpath-file,name,wide,yaml";

impl Output {
    pub fn is_wide(&self) -> bool {
        self.format == Format::Wide
    }

    pub fn parse(typed: &str) -> Result<Output, FormatError> {
        let (name, rest) = typed.split_once('=').unwrap_or((typed, ""));
        let format = match name {
            "wide" => Format::Wide,
            "custom-columns" => Format::Columns(CustomColumns::parse(rest)?),
            "custom-columns-file" => Format::Columns(CustomColumns::read(rest)?),
            _ => Format::Object(ObjectFormat::parse(typed).map_err(|error| match error {
                FormatError::Unknown(typed, _) => FormatError::Unknown(typed, ALLOWED),
                other => other,
            })?),
        };
        Ok(Output {
            typed: typed.to_owned(),
            format,
        })
    }
}
