//! Mistakes, cycles and limits.

use super::*;
use crate::ErrorKind;

#[test]
fn errors_name_file_line_and_key() {
    let table = r#"
        enviroment: {} => enviroment: unknown key; did you mean `environment`?
        image: other => image: is already set in line 3
        user: 1000 => user: must be a string
        user: ${UNSET:?needed} => user: the required variable UNSET has no value: needed
        user: ${SET => user: invalid variable
        container_name: $UNSET => container_name: "" is not a name
        tty: maybe => tty: "maybe" is not true or false
        mem_limit: 1Gi => mem_limit: "1Gi" is not a size
        healthcheck: {interval: 5} => healthcheck.interval: "5" is not a duration
        healthcheck: {test: [curl]} => healthcheck.test: must start with CMD
        ports: 80 => ports: must be a list
        ports: [80, 65536] => ports.1: "65536" is not a port
        ports: ["1-2:1-3"] => ports.0: "1-2:1-3" is not a port
        ports: [{published: 80}] => ports.0: needs the key `target`
        environment: [A: b] => environment: must be NAME=VALUE
        volumes: ["$UNSET:/data"] => volumes.0: ":/data" is not complete
        volumes: ["data:/data"] => volumes: "data" is not defined
        command: echo "a => command: has an unclosed quote
        env_file: missing => env_file: cannot read /srv/app/missing
        depends_on: [db] => depends_on.db: no such service
        depends_on: [web] => depends_on: cycle: web -> web
        extends: db => extends: "db" is not a service
        extends: web => extends: cycle:
        extends: {file: compose.yaml, service: web} => extends: cycle:
        dns: &own [*own] => dns: cycle:
    "#;
    for [line, expected] in rows(table) {
        let error = load_text(&with_key(line)).unwrap_err().to_string();
        let expected = format!("compose.yaml:4: services.web.{expected}");
        assert!(error.starts_with(&expected), "{error}");
    }
}

#[test]
fn errors_name_the_other_file() {
    let env_file = with_key("env_file: other");
    for (main, other, expected) in [
        (
            "include: [other]",
            "\ninclude: [compose.yaml]",
            "other:2: include: cycle: compose.yaml -> other -> compose.yaml",
        ),
        (
            "include: [other]",
            "services:\n  db: {}",
            "other:2: services.db: needs an `image`",
        ),
        (
            &env_file,
            "A='1\n2'\n\nB='secret",
            "other:4: B: the closing quote is missing",
        ),
    ] {
        let result = load_with(&options(), &[("compose.yaml", main), ("other", other)]);
        assert_eq!(result.unwrap_err().to_string(), expected);
    }
}

#[test]
fn a_non_breaking_space_is_pointed_out() {
    let error = load_text("\nname:\u{a0}app").unwrap_err();
    assert!(error.message.ends_with("(line 2 has a non-breaking space)"));
}

#[test]
fn growth_is_limited() {
    let lines = |count, line: fn(usize, usize) -> String| -> String {
        (0..count)
            .map(|index| line(index + 1, index) + "\n")
            .collect()
    };
    let aliases = lines(25, |own, last| {
        format!("x-{own}: &a{own} [*a{last}, *a{last}]")
    });
    let nested_aliases = lines(40, |own, last| format!("x-{own}: &a{own} [*a{last}]"));
    let extends = lines(40, |own, last| format!(" s{last}: {{extends: s{own}}}"));
    let services = lines(501, |own, _| format!(" s{own}: {{image: a}}"));
    let doubling = format!("A=a\n{}", "A=$A$A\n".repeat(60));

    for text in [
        format!("x-0: &a0 a\n{aliases}"),
        format!("x-0: &a0 a\n{nested_aliases}"),
        format!("services:\n{extends}"),
        format!("services:\n{services}"),
        format!("x-a: {}{}", "[".repeat(40), "]".repeat(40)),
        format!("x-a: {}{}", "${A:-".repeat(40), "}".repeat(40)),
        "---\n".repeat(3000),
        "#".repeat(2 << 20),
        with_key("ports: [1-65535]"),
        with_key("env_file: doubling"),
    ] {
        let error = load_with(
            &options(),
            &[("compose.yaml", &text), ("doubling", &doubling)],
        )
        .unwrap_err();
        assert_eq!(error.kind, ErrorKind::TooLarge, "{error}");
    }
}

#[test]
fn placeholders_work_only_in_the_environment_and_commands() {
    let mut options = options();
    options.placeholders.insert("SITE".into(), "MARKER".into());
    let load = |line| {
        load_with(
            &options,
            &[
                ("compose.yaml", &with_key(line)),
                (".env", "SITE=a\nURL=b.$SITE"),
            ],
        )
    };

    for line in [
        "environment: [SITE]",
        "env_file: .env",
        "command: a $URL",
        "healthcheck: {test: '${SITE:-a}'}",
    ] {
        assert!(load(line).unwrap().to_json().contains("MARKER"), "{line}");
    }
    for line in [
        "user: $URL",
        "ports: [$SITE]",
        "environment: [$SITE=a]",
        "command: ${URL:+a}",
    ] {
        let error = load(line).unwrap_err();
        assert!(error.message.contains("at each site"), "{error}");
    }
}
