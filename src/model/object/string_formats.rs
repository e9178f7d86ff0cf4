//! Formats of strings that both schemas and CEL check, as upstream's `strfmt` does.

use super::text::split_while;
use jiff::civil::Date;

pub fn is_base64(text: &str) -> bool {
    let digits = text.trim_end_matches('=');
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    !text.is_empty()
        && text.len().is_multiple_of(4)
        && text.len() - digits.len() <= 2
        && digits.bytes().all(is_digit)
}

pub fn is_date(text: &str) -> bool {
    let is_digit = |at: usize| text.as_bytes().get(at).is_some_and(u8::is_ascii_digit);
    text.len() == 10
        && [0, 1, 2, 3, 5, 6, 8, 9].into_iter().all(is_digit)
        && text.parse::<Date>().is_ok()
}

/// RFC 3339 with any letter case. The time zone is required.
pub fn is_date_time(text: &str) -> bool {
    let text = text.to_lowercase();
    let mut parts = text.split('t');
    let (Some(date), Some(time)) = (parts.next(), parts.next()) else {
        return false;
    };
    let Some((clock, rest)) = time.split_at_checked(8) else {
        return false;
    };
    // Upstream accepts any character before the fraction.
    let mut chars = rest.chars();
    chars.next();
    let (fraction, after_fraction) = split_while(chars.as_str(), |c| c.is_ascii_digit());
    is_date(date)
        && is_clock(clock, &[23, 59, 59])
        && (is_zone(rest) || !fraction.is_empty() && is_zone(after_fraction))
}

fn is_zone(text: &str) -> bool {
    let offset = text.strip_prefix(['+', '-']);
    text == "z" || offset.is_some_and(|offset| is_clock(offset, &[99, 99]))
}

/// Numbers of two digits between colons, each at most its limit.
fn is_clock(text: &str, limits: &[u8]) -> bool {
    let fits = |(part, limit): (&str, &u8)| {
        part.len() == 2
            && !part.starts_with('+')
            && part.parse().is_ok_and(|number: u8| number <= *limit)
    };
    text.split(':').count() == limits.len() && text.split(':').zip(limits).all(fits)
}
