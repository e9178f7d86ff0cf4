//! Marks the places of a site's values in the objects of a Compose project.
//!
//! Compose has resolved `${NAME}` by its own rules, so what remains of that form is literal text, such as a mounted
//! script. The objects therefore have markers, which are valid in names and pass the translation unchanged.

use data_encoding::HEXLOWER;

pub const MARKER_START: &str = "coraclevalue";
const MARKER_END: char = 'x';

pub fn marker(name: &str) -> String {
    format!(
        "{MARKER_START}{}{MARKER_END}",
        HEXLOWER.encode(name.as_bytes())
    )
}

/// Splits the text after [`MARKER_START`] into the value's name and the rest.
pub fn split_name(text: &str) -> Option<(String, &str)> {
    let (digits, rest) =
        coracle_object::text::split_while(text, |digit: char| digit.is_ascii_hexdigit());
    let name = String::from_utf8(HEXLOWER.decode(digits.as_bytes()).ok()?).ok()?;
    Some((name, rest.strip_prefix(MARKER_END)?))
}
