//! Divides requests between a route and its canary.

use crate::routes::Entry;
use coracle_ingress_rules::route::Canary;
use http::{HeaderMap, header};

pub fn choose<'a>(main: &'a Entry, headers: &HeaderMap) -> &'a Entry {
    let takes_request = |rule: &Canary| {
        let choice = by_header(rule, headers).or_else(|| by_cookie(rule, headers));
        choice.unwrap_or_else(|| rand::random_range(0..rule.weight_total) < rule.weight)
    };
    main.canary
        .as_deref()
        .filter(|canary| {
            canary
                .route
                .policy
                .canary
                .as_ref()
                .is_some_and(takes_request)
        })
        .unwrap_or(main)
}

fn by_header(rule: &Canary, headers: &HeaderMap) -> Option<bool> {
    let value = headers.get(rule.header.as_ref()?)?.as_bytes();
    match &rule.header_pattern {
        Some(pattern) => pattern.is_match(value).then_some(true),
        None => choice(value),
    }
}

fn by_cookie(rule: &Canary, headers: &HeaderMap) -> Option<bool> {
    let name = rule.cookie.as_ref()?.as_bytes();
    let mut cookies = headers
        .get(header::COOKIE)?
        .as_bytes()
        .split(|byte| *byte == b';');
    choice(cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(name)?.strip_prefix(b"="))?)
}

fn choice(value: &[u8]) -> Option<bool> {
    match value {
        b"always" => Some(true),
        b"never" => Some(false),
        _ => None,
    }
}
