//! The keyword `format`, for strings.
//! <https://github.com/kubernetes/kube-openapi/tree/master/pkg/validation/strfmt>

mod internet;

use coracle_cel::pattern;
use coracle_object::string_formats::{is_base64, is_date, is_date_time};
use coracle_object::{duration, url};

enum Check {
    /// A regular expression that decides.
    Pattern(&'static str),
    Function(fn(&str) -> bool),
}

/// Formats by name without dashes: `date-time` and `datetime` are the same.
const FORMATS: &[(&str, Check)] = &[
    ("bsonobjectid", Check::Pattern("^[0-9a-fA-F]{24}$")),
    ("byte", Check::Function(is_base64)),
    ("cidr", Check::Function(internet::is_cidr)),
    ("creditcard", Check::Function(is_credit_card)),
    ("date", Check::Function(is_date)),
    ("datetime", Check::Function(is_date_time)),
    (
        "duration",
        Check::Function(|text| duration::parse_schema_ns(text).is_some()),
    ),
    ("email", Check::Function(internet::is_email)),
    (
        "hexcolor",
        Check::Pattern("^#?([0-9a-fA-F]{3}|[0-9a-fA-F]{6})$"),
    ),
    ("hostname", Check::Function(internet::is_hostname)),
    ("ipv4", Check::Function(internet::is_ipv4)),
    ("ipv6", Check::Function(internet::is_ipv6)),
    (
        "isbn",
        Check::Function(|text| is_isbn10(text) || is_isbn13(text)),
    ),
    ("isbn10", Check::Function(is_isbn10)),
    ("isbn13", Check::Function(is_isbn13)),
    (
        "k8slongname",
        Check::Function(|text| {
            let label = |part: &str| coracle_object::names::check_path_segment(part).is_ok();
            text.len() <= 253 && label(text) && text.split('.').all(is_short_name)
        }),
    ),
    (
        "k8sshortname",
        Check::Function(|text| text.len() <= 63 && is_short_name(text)),
    ),
    ("mac", Check::Function(internet::is_mac)),
    ("password", Check::Function(|_| true)),
    (
        "rgbcolor",
        Check::Pattern(
            r"^rgb\(\s*(0|[1-9]\d?|1\d\d?|2[0-4]\d|25[0-5])(\s*,\s*(0|[1-9]\d?|1\d\d?|2[0-4]\d|25[0-5])){2}\s*\)$",
        ),
    ),
    ("ssn", Check::Pattern("^[0-9]{3}[- ][0-9]{2}[- ][0-9]{4}$")),
    ("uri", Check::Function(url::is_request_uri)),
    (
        "uuid",
        Check::Pattern("(?i)^[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}$"),
    ),
    (
        "uuid3",
        Check::Pattern("(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?3[0-9a-f]{3}-?[0-9a-f]{4}-?[0-9a-f]{12}$"),
    ),
    (
        "uuid4",
        Check::Pattern(
            "(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?4[0-9a-f]{3}-?[89ab][0-9a-f]{3}-?[0-9a-f]{12}$",
        ),
    ),
    (
        "uuid5",
        Check::Pattern(
            "(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?5[0-9a-f]{3}-?[89ab][0-9a-f]{3}-?[0-9a-f]{12}$",
        ),
    ),
];

fn find(format: &str) -> Option<&'static Check> {
    let name = format.replace('-', "");
    let found = FORMATS.iter().find(|(known, _)| *known == name);
    found.map(|(_, check)| check)
}

/// Whether a format restricts strings. Others, like `int32`, are only documentation.
pub fn is_known(format: &str) -> bool {
    !format.is_empty() && find(format).is_some()
}

/// Whether a string has a format.
pub fn is_valid(format: &str, text: &str) -> bool {
    match find(format) {
        Some(Check::Function(check)) => check(text),
        Some(Check::Pattern(source)) => {
            pattern::get(source).is_ok_and(|found| found.is_match(text))
        }
        None => true,
    }
}

fn is_short_name(name: &str) -> bool {
    let is_inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    !name.is_empty() && name.bytes().all(is_inner) && !name.starts_with('-') && !name.ends_with('-')
}

fn digits(text: &str) -> Vec<u32> {
    text.chars().filter_map(|c| c.to_digit(10)).collect()
}

fn is_credit_card(text: &str) -> bool {
    let number = digits(text);
    let written: String = number
        .iter()
        .filter_map(|digit| char::from_digit(*digit, 10))
        .collect();
    let form = "^(4[0-9]{12}([0-9]{3})?|5[1-5][0-9]{14}|6(011|5[0-9][0-9])[0-9]{12}|3[47][0-9]{13}|3(0[0-5]|[68][0-9])[0-9]{11}|(2131|1800|35[0-9]{3})[0-9]{11})$";
    // The Luhn algorithm.
    let sum = number.iter().rev().enumerate().map(|(index, digit)| {
        let doubled = digit * 2;
        if index % 2 == 0 {
            *digit
        } else {
            doubled / 10 + doubled % 10
        }
    });
    sum.sum::<u32>() % 10 == 0 && pattern::get(form).is_ok_and(|form| form.is_match(&written))
}

fn without_separators(text: &str) -> String {
    text.replace(['-', ' ', '\t', '\n', '\r', '\u{c}'], "")
}

fn is_isbn10(text: &str) -> bool {
    let text = without_separators(text);
    let (body, check) = text.split_at_checked(9).unwrap_or_default();
    let check = match check {
        "X" => Some(10),
        _ => check.parse::<u32>().ok().filter(|_| check.len() == 1),
    };
    let body = Some(digits(body)).filter(|digits| digits.len() == 9);
    let weighted = |body: Vec<u32>| {
        body.iter()
            .zip(1..)
            .map(|(digit, at)| digit * at)
            .sum::<u32>()
    };
    body.zip(check)
        .is_some_and(|(body, check)| (weighted(body) + 10 * check) % 11 == 0)
}

fn is_isbn13(text: &str) -> bool {
    let text = without_separators(text);
    let number = digits(&text);
    let weighted = number
        .iter()
        .enumerate()
        .map(|(at, digit)| if at % 2 == 0 { *digit } else { digit * 3 });
    text.len() == 13 && number.len() == 13 && weighted.sum::<u32>() % 10 == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_formats() {
        for (format, valid, invalid) in [
            (
                "byte",
                &["YQ==", "YWI=", "YWJj"][..],
                &["", "YQ=", "Y===", "a_b="][..],
            ),
            ("date", &["2024-02-29"], &["2023-02-29", "2024-2-29", ""]),
            (
                "date-time",
                &["2024-02-29T12:00:00+01:00", "2024-02-29t12:00:00.5z"],
                &[
                    "yesterday",
                    "2024-02-29T24:00:00Z",
                    "2024-02-29T12:00:00",
                    "2024-02-29",
                ],
            ),
            (
                "duration",
                &["1h30m", "0", "1.5h", "22 ns", "2 Days", "5µs"],
                &["", "1", "h", "5x"],
            ),
            (
                "creditcard",
                &["4111 1111 1111 1111"],
                &["4111111111111112", ""],
            ),
            (
                "isbn",
                &["0321751043", "978-0321751041"],
                &["0321751044", "x"],
            ),
            ("hexcolor", &["#FFFFFF", "abc"], &["#ffff"]),
            (
                "rgbcolor",
                &["rgb(1, 255,0)"],
                &["rgb(256,0,0)", "rgb(1,2)"],
            ),
            ("ssn", &["111-22-3333"], &["111223333"]),
            (
                "uuid4",
                &["00000000-0000-4000-8000-00000000000A"],
                &["00000000-0000-3000-8000-00000000000a"],
            ),
            ("k8s-short-name", &["a-1"], &["a.b", "-a", "A"]),
            ("k8s-long-name", &["a.b"], &["a..b", ""]),
            ("password", &[""], &[]),
        ] {
            assert!(is_known(format), "{format}");
            for text in valid {
                assert!(is_valid(format, text), "{format} {text:?}");
            }
            for text in invalid {
                assert!(!is_valid(format, text), "{format} {text:?}");
            }
        }
        assert!(!is_known("int32") && !is_known(""));
    }

    proptest::proptest! {
    #[test]
    fn any_text_has_a_format_or_not(text in r"(\PC|[0-9a-fTXhs:/@.%<>\[\]= -]|é|2024-01-01|a://){0,14}") {
        for (format, _) in FORMATS {
            is_valid(format, &text);
        }
    }
    }
}
