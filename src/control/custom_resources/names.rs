//! Rules for the names in definitions.

/// RFC 1035, section 2.3.1.
const LABEL_LENGTH_MAX: usize = 63;

/// An RFC 1035 label: unlike one of RFC 1123, it begins with a letter.
pub fn check_label(name: &str) -> Result<(), String> {
    let mut problems = Vec::new();
    if name.len() > LABEL_LENGTH_MAX {
        problems.push(format!(
            "must be no more than {LABEL_LENGTH_MAX} characters"
        ));
    }
    let is_inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_label = name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.bytes().all(is_inner)
        && !name.ends_with('-');
    if !is_label {
        problems.push("a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')".into());
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(problems.join(","))
    }
}
