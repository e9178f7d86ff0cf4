//! Recognises passwords that are written out, by the name of their setting or their place in a URL. No I/O.
//!
//! A false alarm teaches people to use `--force`, so whatever may be a reference, a path or a program does not count.

use crate::compose::MARKER_START;
use coracle_object::json_fields::{list, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// A name counts if it ends with one of these, without its separators. So `PASSWORD_FILE` and `TOKEN_URL` do not.
const NAME_ENDS: [&str; 16] = [
    "accesskey",
    "apikey",
    "appkey",
    "authkey",
    "encryptionkey",
    "masterkey",
    "passphrase",
    "passwd",
    "password",
    "presharedkey",
    "privatekey",
    "requirepass",
    "secret",
    "secretkey",
    "secretkeybase",
    "token",
];
/// These count only as a word of their own after another, as in `DB_PASS`.
const LAST_WORDS: [&str; 3] = ["pass", "psk", "pwd"];
/// These name a Secret of the cluster, or a server of nginx.
const REFERENCE_ENDS: [&str; 9] = [
    "certificatesecret",
    "certsecret",
    "existingsecret",
    "fastcgipass",
    "grpcpass",
    "proxypass",
    "pullsecret",
    "tlssecret",
    "uwsgipass",
];
const SWITCHES: [&str; 12] = [
    "0", "1", "disabled", "enabled", "false", "no", "none", "null", "off", "on", "true", "yes",
];
/// Paths, and the references of shells, templates, YAML and Home Assistant.
const REFERENCE_STARTS: [&str; 14] = [
    "/", "./", "../", "~", "file:", "$", "%", "{", "[", "<", "!", "*", "|", ">",
];
const REFERENCE_PARTS: [&str; 5] = ["${", "$(", "{{", "os.environ", MARKER_START];
/// In these files, a word without quotes is a variable.
const PROGRAM_EXTENSIONS: [&str; 12] = [
    "c", "cjs", "go", "html", "java", "js", "lua", "mjs", "php", "py", "rb", "ts",
];
/// Stands for the name of a password in a URL.
const URL: &str = "a URL";
/// A longer name is rather the rest of a line, which may have a value.
const NAME_BYTES_MAX: usize = 80;

/// The names of the settings that have a password. It never has their values.
#[derive(Debug, Default)]
pub(super) struct Passwords(pub BTreeSet<String>);

impl Passwords {
    /// A variable, or a key with its value.
    pub fn search_setting(&mut self, name: &str, value: &str) {
        if !value.trim().contains('\n') {
            self.check(name, value.trim());
        }
        self.search_file(name, value);
    }

    pub fn search_file(&mut self, path: &str, content: &str) {
        if let Ok(document @ (Value::Object(_) | Value::Array(_))) = serde_json::from_str(content) {
            return self.search_json("", &document);
        }

        let extension = path.rsplit_once('.').map(|(_, extension)| extension);
        let is_program = extension.is_some_and(|extension| PROGRAM_EXTENSIONS.contains(&extension));
        for line in content.lines().map(str::trim) {
            if ["#", ";", "//", "*", "/*"]
                .iter()
                .any(|mark| line.starts_with(mark))
            {
                continue;
            }
            if let Some((name, value)) = assignment(line, is_program)
                && !(is_program && is_label(name, value))
            {
                self.check(name, value);
            }
            self.search_words(line, is_program);
        }
    }

    /// The `env`, `command` and `args` of all containers in an object. The parsers of manifests bound the depth.
    pub fn search_containers(&mut self, value: &Value) {
        for variable in list(value, "/env") {
            self.search_setting(text(variable, "/name"), text(variable, "/value"));
        }
        for word in [list(value, "/command"), list(value, "/args")]
            .into_iter()
            .flatten()
        {
            self.search_words(text(word, ""), false);
        }

        match value {
            Value::Array(items) => items.iter().for_each(|item| self.search_containers(item)),
            Value::Object(fields) => fields
                .values()
                .for_each(|field| self.search_containers(field)),
            _ => {}
        }
    }

    fn search_json(&mut self, name: &str, value: &Value) {
        match value {
            Value::String(text) => {
                if !is_label(name, text) {
                    self.check(name, text);
                }
                self.search_words(text, false);
            }
            Value::Array(items) => items.iter().for_each(|item| self.search_json("", item)),
            Value::Object(fields) => fields
                .iter()
                .for_each(|(key, field)| self.search_json(key, field)),
            _ => {}
        }
    }

    /// Finds `scheme://user:X@host`, `--password=X`, `?token=X` and `Password=X;`.
    fn search_words(&mut self, line: &str, is_program: bool) {
        for word in line.split(|letter: char| letter.is_whitespace() || "\"'`;&?".contains(letter))
        {
            if word
                .split("://")
                .skip(1)
                .filter_map(url_password)
                .any(is_literal)
            {
                self.0.insert(URL.to_owned());
            }
            if let Some((name, value)) = word.split_once('=').filter(|_| !is_program) {
                self.check(name, value);
            }
        }
    }

    fn check(&mut self, name: &str, value: &str) {
        if names_credential(name) && is_literal(value) {
            self.0.insert(name.to_owned());
        }
    }
}

fn is_name_character(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "_-.".contains(letter)
}

fn names_credential(name: &str) -> bool {
    if name.len() > NAME_BYTES_MAX
        || !name
            .chars()
            .all(|letter| is_name_character(letter) || letter == ':')
    {
        return false;
    }

    let name = name.to_ascii_lowercase();
    let words: Vec<&str> = name
        .split(['_', '-', '.', ':'])
        .filter(|word| !word.is_empty())
        .collect();
    let joined = words.concat();
    let ends_with_any = |ends: &[&str]| ends.iter().any(|end| joined.ends_with(end));
    let has_last_word = matches!(words.as_slice(), [_, .., last] if LAST_WORDS.contains(last));
    (has_last_word || ends_with_any(&NAME_ENDS)) && !ends_with_any(&REFERENCE_ENDS)
}

/// A program's texts for people have spaces, or repeat their key.
fn is_label(name: &str, text: &str) -> bool {
    text.contains(' ') || name.to_lowercase().ends_with(&text.to_lowercase())
}

fn is_literal(value: &str) -> bool {
    value.contains(char::is_alphanumeric)
        && !SWITCHES.iter().any(|word| value.eq_ignore_ascii_case(word))
        && !REFERENCE_STARTS
            .iter()
            .any(|start| value.starts_with(start))
        && !REFERENCE_PARTS.iter().any(|part| value.contains(part))
}

/// `rest` follows the `://` of a URL.
fn url_password(rest: &str) -> Option<&str> {
    let authority = rest.split(['/', ',']).next()?;
    let (login, _) = authority.rsplit_once('@')?;
    Some(login.split_once(':')?.1)
}

/// Reads `name: value`, `name = "value"` and `name value`. The value is one word.
fn assignment(line: &str, needs_quotes: bool) -> Option<(&str, &str)> {
    const QUOTES: [char; 2] = ['"', '\''];

    let line = line
        .strip_prefix("- ")
        .unwrap_or(line)
        .trim_start_matches(QUOTES);
    let (name, rest) = coracle_object::text::split_while(line, is_name_character);
    let rest = rest.trim_start_matches(QUOTES);
    let value = rest
        .trim_start()
        .trim_start_matches([':', '='])
        .trim_start();
    if value.len() == rest.len() {
        return None;
    }

    let value = match value.strip_prefix(QUOTES) {
        Some(quoted) => quoted.split(QUOTES).next()?,
        None if needs_quotes => return None,
        None => value.split(" #").next()?.trim_end(),
    };
    (!value.contains([' ', '('])).then_some((name, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(name: &str, value: &str) -> String {
        let mut passwords = Passwords::default();
        passwords.search_setting(name, value);
        Vec::from_iter(passwords.0).join(",")
    }

    #[test]
    fn only_a_literal_credential_counts() {
        #[rustfmt::skip]
        let table = [
            ("PGPASSWORD", "open sesame", "PGPASSWORD"),
            ("DB_PASS", "pa$$", "DB_PASS"),
            ("Auth:ApiKey", "sesame", "Auth:ApiKey"),
            ("DATABASE", "postgres://app:sesame@db/app", URL),
            ("DATABASE", "Host=db;Password=sesame", "Password"),
            ("a.yaml", "mqtt:\n  password: 'sesame' # ours\n", "password"),
            ("redis.conf", "port 1\nrequirepass sesame", "requirepass"),
            ("a.json", r#"{"db": {"clientSecret": "sesame"}}"#, "clientSecret"),
            ("a.py", "SECRET_KEY = 'sesame'", "SECRET_KEY"),
            ("PASSWORD", "", ""),
            ("PASSWORD", "${PASSWORD}", ""),
            ("PASSWORD", &crate::compose::marker("A"), ""),
            ("PASSWORD", "/run/secrets/a", ""),
            ("PASSWORD_FILE", "a", ""),
            ("ALLOW_EMPTY_PASSWORD", "yes", ""),
            ("BYPASS", "all", ""),
            ("DATABASE", "postgres://app:$(PASSWORD)@db:5432/a@b http://db:80/a@b", ""),
            ("a.yaml", "password: !secret db\n# token: sesame\nexistingSecret: db", ""),
            ("nginx.conf", "proxy_pass http://web;\nfastcgi_pass php:9000;", ""),
            ("a.py", "token = other\nlogin(password=given, token=given)", ""),
            ("en.json", r#"{"password": "Password", "badToken": "Try again"}"#, ""),
        ];
        for (name, value, expected) in table {
            assert_eq!(found(name, value), expected, "{name}: {value}");
        }
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..Default::default()
        })]

        #[test]
        fn a_password_is_found_among_any_lines_and_not_quoted(noise in "[ -~ü\n]{0,60}") {
            let names = found("file", &format!("{noise}\ndb.password = sesame\n{noise}"));
            proptest::prop_assert!(names.contains("db.password") && !names.contains("sesame"));
        }
    }
}
