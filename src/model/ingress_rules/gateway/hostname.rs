//! The hostnames of listeners and routes. `*.` stands for one label or more, and an empty name for all hosts.

/// Whether `pattern` has all hosts of `name`, which may be a wildcard too.
pub fn contains(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(suffix) => name.len() > suffix.len() && name.ends_with(suffix),
        None => pattern.is_empty() || pattern == name,
    }
}

/// The hosts that both have.
pub fn intersection<'a>(one: &'a str, other: &'a str) -> Option<&'a str> {
    if contains(one, other) {
        Some(other)
    } else {
        contains(other, one).then_some(one)
    }
}

/// The names under which a listener serves a route. None of them: the route does not attach.
pub fn served<'a>(listener: &'a str, route: &'a [String]) -> Vec<&'a str> {
    if route.is_empty() {
        return vec![listener];
    }
    let mut names: Vec<&str> = route
        .iter()
        .filter_map(|name| intersection(listener, name))
        .collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Of two names that match a host, the one with the greater value has it.
pub fn specificity(name: &str) -> (bool, usize) {
    (!name.is_empty() && !name.starts_with('*'), name.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_wildcard_has_any_number_of_labels_but_not_none() {
        for (one, other, expected) in [
            ("*.a.org", "x.y.a.org", Some("x.y.a.org")),
            ("*.a.org", "*.y.a.org", Some("*.y.a.org")),
            ("*.a.org", "a.org", None),
            ("*.a.org", "xa.org", None),
            ("", "*.a.org", Some("*.a.org")),
            ("a.org", "b.org", None),
        ] {
            assert_eq!(intersection(one, other), expected, "{one} {other}");
            assert_eq!(intersection(other, one), expected, "{other} {one}");
        }
    }

    proptest! {
        #[test]
        fn an_intersection_has_exactly_the_hosts_of_both(one in r"((\*\.)?([ab]\.){0,2}c)?", other in r"((\*\.)?([ab]\.){0,2}c)?", host in r"([ab]\.){0,3}c") {
            let is_in_both = contains(&one, &host) && contains(&other, &host);
            prop_assert_eq!(intersection(&one, &other).is_some_and(|name| contains(name, &host)), is_in_both);
        }
    }
}
