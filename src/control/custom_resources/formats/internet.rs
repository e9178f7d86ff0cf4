//! Names and addresses of the Internet.

use std::net::Ipv6Addr;

/// An IPv4 address. Leading zeros are decimal, as in old releases of Go.
fn parse_ipv4(text: &str) -> bool {
    let is_octet = |part: &str| {
        let value = part.trim_start_matches('0');
        !part.is_empty()
            && part.bytes().all(|byte| byte.is_ascii_digit())
            && value.len() <= 3
            && value.parse::<u16>().unwrap_or_default() <= 255
    };
    text.split('.').count() == 4 && text.split('.').all(is_octet)
}

pub fn is_ipv4(text: &str) -> bool {
    parse_ipv4(text) || text.contains('.') && text.parse::<Ipv6Addr>().is_ok()
}

pub fn is_ipv6(text: &str) -> bool {
    text.parse::<Ipv6Addr>().is_ok()
}

pub fn is_cidr(text: &str) -> bool {
    let Some((address, length)) = text.split_once('/') else {
        return false;
    };
    let max = if parse_ipv4(address) { 32 } else { 128 };
    let is_length = !length.is_empty() && length.bytes().all(|byte| byte.is_ascii_digit());
    is_length
        && length.parse::<u32>().is_ok_and(|length| length <= max)
        && (max == 32 || is_ipv6(address))
}

/// 6, 8 or 20 bytes: `01:23:45:67:89:ab`, `01-23-…` or `0123.4567.89ab`.
pub fn is_mac(text: &str) -> bool {
    let (separator, digits) = match text.as_bytes().get(2) {
        Some(b':') => (':', 2),
        Some(b'-') => ('-', 2),
        _ => ('.', 4),
    };
    let is_hex = |part: &str| part.len() == digits && part.bytes().all(|b| b.is_ascii_hexdigit());
    let bytes = text.split(separator).count() * digits / 2;
    matches!(bytes, 6 | 8 | 20) && text.split(separator).all(is_hex)
}

/// Letters, digits and symbols, also those outside of ASCII.
fn is_name_character(c: char) -> bool {
    if c.is_ascii() {
        return c.is_ascii_alphanumeric()
            || matches!(c, '$' | '+' | '<'..='>' | '^' | '`' | '|' | '~');
    }
    !c.is_numeric() && !c.is_whitespace() && !c.is_control()
}

/// By upstream's expression, in which a name without dots may only have a dash after its first letter.
pub fn is_hostname(text: &str) -> bool {
    if text.len() > 255 || text.split('.').any(|label| label.len() > 63) {
        return false;
    }
    let Some((labels, top)) = text.rsplit_once('.') else {
        let mut chars = text.chars();
        let starts = chars.next().is_some_and(is_name_character);
        let rest = chars.as_str();
        return starts
            && rest
                .strip_prefix('-')
                .unwrap_or(rest)
                .chars()
                .all(is_name_character);
    };
    let is_label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.chars().all(|c| c == '-' || is_name_character(c))
    };
    let is_top = |c: char| c.is_ascii_alphabetic() || !c.is_ascii() && c.is_alphabetic();
    labels.split('.').all(is_label) && top.chars().count() >= 2 && top.chars().all(is_top)
}

/// An address as in mail headers: `a@example.com` or `Name <a@example.com>`.
pub fn is_email(text: &str) -> bool {
    let text = text.trim();
    let address = match text.strip_suffix('>') {
        Some(text) => match text.rsplit_once('<') {
            Some((name, address)) if is_display_name(name.trim()) => address,
            _ => return false,
        },
        None => text,
    };
    let Some((local, domain)) = address.rsplit_once('@') else {
        return false;
    };
    let is_literal = domain.starts_with('[') && domain.ends_with(']') && domain.len() > 2;
    (is_dot_atom(local) || is_quoted(local)) && (is_dot_atom(domain) || is_literal)
}

fn is_atom_character(c: char) -> bool {
    !c.is_ascii() && !c.is_control()
        || c.is_ascii_alphanumeric()
        || "!#$%&'*+-/=?^_`{|}~".contains(c)
}

fn is_dot_atom(text: &str) -> bool {
    text.split('.')
        .all(|atom| !atom.is_empty() && atom.chars().all(is_atom_character))
}

fn is_quoted(text: &str) -> bool {
    let inside = text
        .strip_prefix('"')
        .and_then(|text| text.strip_suffix('"'));
    inside.is_some_and(|inside| {
        !inside
            .replace("\\\\", "")
            .replace("\\\"", "")
            .contains(['"', '\n', '\r'])
    })
}

fn is_display_name(name: &str) -> bool {
    let is_word = |word: &str| word.chars().all(|c| is_atom_character(c) || c == '.');
    is_quoted(name) || name.split_whitespace().all(is_word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        for (check, valid, invalid) in [
            (
                is_ipv4 as fn(&str) -> bool,
                &["1.2.3.4", "010.0.0.1"][..],
                &["1.2.3", "1.2.3.256", "::1"][..],
            ),
            (is_ipv6, &["::1", "fe80::1"], &["1.2.3.4", "fe80::1%eth0"]),
            (
                is_cidr,
                &["10.0.0.0/8", "::/0"],
                &["10.0.0.0", "10.0.0.0/33", "::/129", "::/"],
            ),
            (
                is_mac,
                &["01:23:45:67:89:ab", "0123.4567.89ab"],
                &["01:23:45:67:89", "01:23-45:67:89:ab"],
            ),
            (
                is_hostname,
                &["a", "my-host.example.com", "a-b"],
                &["", "my-host", "a..b", "a.b1", "-a.com"],
            ),
            (
                is_email,
                &["a@b.c", "Ann <a@b.c>", "\"a b\"@c"],
                &["a", "a@", "@b", "a b@c", "a@b>"],
            ),
            (
                coracle_object::url::is_request_uri,
                &["http://a.b:80/c?d", "/a", "mailto:a", "https://[::1]/", "*"],
                &["", "a", "http://a b", "http://a:x/", ":a", "/%zz", "?a"],
            ),
        ] {
            for text in valid {
                assert!(check(text), "{text:?}");
            }
            for text in invalid {
                assert!(!check(text), "{text:?}");
            }
        }
    }
}
