use super::*;
use proptest::prelude::*;

#[test]
fn matches_like_go() {
    for (pattern, yes, no) in [
        ("^[a-z]+$", "abc", "a1"),
        ("b", "abc", "ac"),
        (r"^\d\w\s\S$", "1_\tä", "١_\tä"),
        (r"^[\w\s:/.\\-]+$", "a b:/.\\-", "ä"),
        (r"^[0-9a-zA-Z-.]+$", "a-.", "_"),
        (r"^[A-Za-z0-9!#$%&'*+\-.^_\x60|~]+$", "`^", "\""),
        (r"^a{2,3}$", "aaa", "a"),
        (r"^a{,3}$", "a{,3}", "aa"),
        (r"^a{01}$", "a{01}", "a"),
        (r"^{$", "{", "}"),
        (r"^\Qa.b*\E+$", "a.b***", "aab*"),
        (r"^[]a]$", "]", "b"),
        (r"^[^]a]$", "b", "]"),
        (r"^[[:alpha:][:^ascii:]]+$", "aä", "1"),
        (r"^(?i)straße K$", "STRAßE \u{212a}", "STRASSE K"),
        (r"^(?i:a)b$", "Ab", "AB"),
        (r"^(?i)a(?-i)b$", "Ab", "AB"),
        (r"(?m)^b$", "a\nb", "ab"),
        (r"^a$", "a", "a\n"),
        (r"^.$", "ä", "\n"),
        (r"(?s)^.$", "\n", ""),
        (r"\bfoo\B", "a food", "a foo"),
        (r"^\x{e4}\141\012$", "äa\n", "ä"),
        (r"^(?P<x>a)(?<y>b)(|c)$", "ab", "a"),
        (r"^(a*?)+?$", "aa", "b"),
        (r"^[\-a]\_\-$", "-_-", "b_-"),
        (r"^\p{L}+\pN$", "aä1", "a11"),
        (r"^\p{Greek}\P{Greek}$", "αa", "aα"),
        (
            r"^(\*\.)?[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$",
            "*.a.b",
            "*a",
        ),
        ("", "", "\0"),
    ] {
        let compiled = get(pattern).unwrap();
        assert!(compiled.is_match(yes), "{pattern} {yes:?}");
        assert!(no == "\0" || !compiled.is_match(no), "{pattern} {no:?}");
        assert_eq!(check(pattern), Ok(()), "{pattern}");
    }
}

#[test]
fn refuses_like_go() {
    for (pattern, want) in [
        ("[a-z", "missing closing ]: `[a-z`"),
        ("x[", "missing closing ]: `[`"),
        ("(a", "missing closing ): `(a`"),
        ("a)b", "unexpected ): `a)b`"),
        ("a**", "invalid nested repetition operator: `**`"),
        ("a*?{2}b", "invalid nested repetition operator: `*?{2}`"),
        ("*a", "missing argument to repetition operator: `*`"),
        ("a|+?", "missing argument to repetition operator: `+?`"),
        ("a{1001}", "invalid repeat count: `{1001}`"),
        ("a{3,2}", "invalid repeat count: `{3,2}`"),
        ("(a{100}){11}", "invalid repeat count: `{11}`"),
        ("(?!a)", "invalid or unsupported Perl syntax: `(?!`"),
        ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        ("(?i-)", "invalid or unsupported Perl syntax: `(?i-)`"),
        ("(?<!a)", "invalid named capture: `(?<!a)`"),
        ("(?P<a-b>c)", "invalid named capture: `(?P<a-b>`"),
        (r"\q", r"invalid escape sequence: `\q`"),
        (r"\1", r"invalid escape sequence: `\1`"),
        (r"\Z", r"invalid escape sequence: `\Z`"),
        (r"\x{zz}", r"invalid escape sequence: `\x{zz}`"),
        ("a\\", "trailing backslash at end of expression: ``"),
        ("[z-a]", "invalid character class range: `z-a`"),
        ("[[:foo:]]", "invalid character class range: `[:foo:]`"),
    ] {
        let want = format!("error parsing regexp: {want}");
        assert_eq!(check(pattern), Err(want), "{pattern}");
    }
}

fn check(source: &str) -> Result<(), String> {
    super::check(source, &CompileBudget::default())
}

#[test]
fn costly_patterns_are_refused() {
    let large = "(.{500}){2}".repeat(100);
    assert!(check(&large).is_err());
    assert!(check(&"(".repeat(100_000)).is_err());
    assert!(check(&"|".repeat(100_000)).is_err());
    assert!(check(&format!("(?i)[{}]", "!-\u{400}".repeat(100))).is_err());
    let nested = "(a|b".repeat(150) + &")*".repeat(150);
    assert_eq!(
        check(&nested),
        Err("expression nests too deeply".to_owned())
    );
    assert!(check(&"(?i)[a-z]{1000}".repeat(3)).is_ok());
}

proptest! {
    #[test]
    fn what_is_accepted_compiles(pattern in r"([a-c.^$|()*+?{}\[\]\\0-9,:i-]|\\[a-zA-Z]|\(\?|ä|\PC){0,12}") {
        if check(&pattern).is_ok() {
            let compiled = get(&pattern);
            prop_assert!(compiled.is_ok(), "{compiled:?}");
        }
    }
}
