//! Parses files of environment variables written by an earlier container (`fileKeyRef`).
//! <https://kubernetes.io/docs/tasks/inject-data-application/define-environment-variable-via-file/#env-file-syntax>

use std::collections::BTreeMap;

/// Parses `NAME='value'` entries; a value may span lines. An error names the line.
pub fn parse(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut variables = BTreeMap::new();
    let mut rest = text;
    let mut line = 1;
    while !rest.is_empty() {
        let (now, after) = rest.split_once('\n').unwrap_or((rest, ""));
        let plain = now.trim_start();
        if plain.trim_end().is_empty() || plain.starts_with('#') {
            rest = after;
            line += 1;
            continue;
        }
        let wrong = |why: &str| format!("line {line}: {why}");
        let (name, _) = plain
            .split_once('=')
            .ok_or_else(|| wrong("expected NAME='value'"))?;
        let name = name.trim_end();
        if !is_name(name) {
            return Err(wrong(&format!("{name:?} is not a valid variable name")));
        }
        // `rest` starts at this line, so its first `=` is this line's.
        let value = rest.split_once('=').map_or("", |(_, value)| value);
        let quoted = value
            .trim_start_matches([' ', '\t'])
            .strip_prefix('\'')
            .ok_or_else(|| wrong("the value must be in single quotes"))?;
        let (value, behind) = quoted
            .split_once('\'')
            .ok_or_else(|| wrong("the value has no closing quote"))?;
        let (tail, after) = behind.split_once('\n').unwrap_or((behind, ""));
        if !tail.trim().is_empty() {
            return Err(wrong("nothing may follow the closing quote"));
        }
        line += 1 + value.matches('\n').count();
        variables.insert(name.to_string(), value.to_string());
        rest = after;
    }
    Ok(variables)
}

fn is_name(name: &str) -> bool {
    let mut letters = name.bytes();
    letters
        .next()
        .is_some_and(|b| b.is_ascii_alphabetic() || b == b'_')
        && letters.all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_what_shells_accept() {
        let text = "# a comment\n\n  A='1'\nB = 'x # y'  \nLONG='one\ntwo'\nEMPTY=''\nA='2'";
        let variables = parse(text).unwrap();
        let list: Vec<String> = variables.iter().map(|(n, v)| format!("{n}={v}")).collect();
        assert_eq!(list, ["A=2", "B=x # y", "EMPTY=", "LONG=one\ntwo"]);
        assert!(parse("").unwrap().is_empty());
    }

    #[test]
    fn rejects_other_syntax() {
        for (text, expected) in [
            ("A=1", "line 1: the value must be in single quotes"),
            ("\nA=\"1\"", "line 2: the value must be"),
            ("L='a\nb'\nA='1''2'", "line 3: nothing may follow"),
            ("A='1'$B", "nothing may follow"),
            ("A='1", "no closing quote"),
            ("A", "NAME='value'"),
            ("1A='1'", "not a valid variable name"),
            ("A B='1'", "not a valid variable name"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn anything_is_read_or_refused(text in "([A-Z='#\\n ]|A='|\\PC){0,40}") {
            let _ = parse(&text);
        }
    }
}
