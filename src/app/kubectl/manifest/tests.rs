use super::*;
use serde_json::json;
use std::fmt::Write;

const POD: &str = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: ";

#[test]
fn documents_have_source_and_line() {
    let text = format!("# first\n{POD}a\n---\n---\n# second\n{POD}b\n--- # third\n{POD}c\n");
    let documents = parse("f.yaml", &text).unwrap();
    let found: Vec<_> = documents
        .iter()
        .map(|document| (document.name(), document.number, document.line))
        .collect();
    assert_eq!(found, [("a", 1, 2), ("b", 2, 9), ("c", 3, 14)]);
    assert_eq!(documents[1].location(), "\"f.yaml\" (document 2, line 9)");
}

#[test]
fn a_walk_follows_links_and_skips_dangling_ones() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    std::fs::create_dir(at("a")).unwrap();
    std::fs::write(at("a/x.yaml"), "").unwrap();
    std::fs::write(at("c.json"), "").unwrap();
    std::os::unix::fs::symlink("a", at("b.yaml")).unwrap();
    std::os::unix::fs::symlink("gone", at("result")).unwrap();

    assert_eq!(files(dir.path(), false).unwrap(), [at("c.json")]);
    let all = ["a/x.yaml", "b.yaml/x.yaml", "c.json"].map(at);
    assert_eq!(files(dir.path(), true).unwrap(), all);

    std::os::unix::fs::symlink("..", at("a/loop")).unwrap();
    assert!(files(dir.path(), true).is_err());
}

#[test]
fn files_are_read_as_people_save_them() {
    let dir = tempfile::tempdir().unwrap();
    let text = format!("{POD}a\n--- \n---\n\n--- # next\n{POD}b\n---\n");
    let dos = text.replace('\n', "\r\n");
    let utf16: Vec<u8> = format!("\u{feff}{dos}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let joined = format!("\u{feff}{POD}a\n---\n\u{feff}{POD}b\n");
    let with_marks = format!("\u{feff}---\n{POD}a\n\u{feff}---\n{POD}b\n");
    for (name, bytes) in [
        ("plain", text.into_bytes()),
        ("dos", dos.into_bytes()),
        ("utf16", utf16),
        ("joined", joined.into_bytes()),
        ("marks", with_marks.into_bytes()),
    ] {
        let path = dir.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        let args = FileArgs {
            filename: vec![path],
            ..FileArgs::default()
        };
        let found = args
            .read()
            .unwrap_or_else(|error| panic!("{name}: {error:#}"));
        let names: Vec<_> = found.iter().map(Document::name).collect();
        assert_eq!(names, ["a", "b"], "{name}");
    }
}

#[test]
fn errors_name_file_document_and_line() {
    for (text, expected) in [
        (
            format!("{POD}a\n---\n{POD}b\n  bad: [\n"),
            "(document 2, line ",
        ),
        (format!("{POD}a\n---\na: 1\na: 2\n"), "(document 2, line 7)"),
        ("just text".to_owned(), "not a text"),
        ("- a\n- b\n".to_owned(), "not a list"),
        ("kind: Pod\n".to_owned(), "apiVersion not set"),
        ("apiVersion: v1\nkind: 5\n".to_owned(), "kind not set"),
        (
            "{\"apiVersion\": \"v1\",\n \"kind\": }".to_owned(),
            "(document 1, line 2)",
        ),
        (
            "apiVersion: v1\nmetadata:\n\tname: a\n".to_owned(),
            "(document 1, line 3): indented with a tab",
        ),
    ] {
        let error = parse("f.yaml", &text).unwrap_err().to_string();
        assert!(
            error.contains("\"f.yaml\"") && error.contains(expected),
            "{error}"
        );
    }
}

#[test]
fn lists_json_and_octal_numbers() {
    let list = format!(
        "apiVersion: v1\nkind: List\nitems:\n- {{apiVersion: v1, kind: Pod, metadata: {{name: a}}}}\n- apiVersion: v1\n  kind: Secret\n---\n{POD}z\n"
    );
    let names: Vec<_> = parse("f", &list)
        .unwrap()
        .iter()
        .map(|document| document.kind().to_owned())
        .collect();
    assert_eq!(names, ["Pod", "Secret", "Pod"]);
    let typed = parse(
        "f",
        "apiVersion: v1\nkind: PodList\nitems: [{metadata: {name: a}}]",
    )
    .unwrap();
    assert_eq!((typed[0].kind(), typed[0].api_version()), ("Pod", "v1"));
    let json = parse(
        "f",
        "{\"apiVersion\":\"v1\",\"kind\":\"Pod\"}\n{\"apiVersion\":\"v1\",\"kind\":\"Secret\"}",
    )
    .unwrap();
    assert_eq!((json.len(), json[1].line), (2, 2));
    let octal = parse(
        "f",
        "apiVersion: v1\nkind: Pod\nmode: 0644\ntext: '0644'\n80: x\n",
    )
    .unwrap();
    assert_eq!(octal[0].object["mode"], json!(420));
    assert_eq!(octal[0].object["text"], json!("0644"));
    assert_eq!(octal[0].object["80"], json!("x"));
}

#[test]
fn alias_bombs_are_refused() {
    let mut text = "a0: &a0 [x,x,x,x,x,x,x,x,x,x]\n".to_owned();
    for level in 1..10 {
        let previous = level - 1;
        let references = vec![format!("*a{previous}"); 10].join(",");
        writeln!(text, "a{level}: &a{level} [{references}]").unwrap();
    }
    assert!(parse("f", &text).is_err());
    let deep = "[".repeat(100_000);
    assert!(parse("f", &format!("a: {deep}")).is_err());
    assert!(parse("f", &format!("{{\"a\": {deep}")).is_err());
}

#[test]
fn directories_are_read_in_order() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("sub")).unwrap();
    for (file, name) in [
        ("b.yml", "b"),
        ("a.yaml", "a"),
        ("sub/c.json.yaml", "c"),
        ("note.txt", "x"),
    ] {
        std::fs::write(dir.path().join(file), format!("{POD}{name}\n")).unwrap();
    }
    for (recursive, expected) in [(false, "a b"), (true, "a b c")] {
        let args = FileArgs {
            filename: vec![dir.path().to_owned()],
            recursive,
            ..FileArgs::default()
        };
        let names: Vec<_> = args
            .read()
            .unwrap()
            .iter()
            .map(|document| document.name().to_owned())
            .collect();
        assert_eq!(names.join(" "), expected);
    }
    let absent = FileArgs {
        filename: vec![dir.path().join("absent.yaml")],
        ..FileArgs::default()
    };
    assert!(
        absent
            .read()
            .unwrap_err()
            .to_string()
            .contains("absent.yaml")
    );
}

#[test]
fn kustomizations_are_built() {
    let dir = tempfile::tempdir().unwrap();
    let args = FileArgs {
        kustomize: Some(dir.path().to_owned()),
        ..FileArgs::default()
    };
    let error = format!("{:#}", args.read().unwrap_err());
    assert!(error.contains("unable to find one of"), "{error}");
    let text = "resources: [pod.yaml]\nnamePrefix: my-\n";
    std::fs::write(dir.path().join("kustomization.yaml"), text).unwrap();
    std::fs::write(
        dir.path().join("pod.yaml"),
        format!("{POD}a\n---\n{POD}b\n"),
    )
    .unwrap();
    let documents = args.read().unwrap();
    let names: Vec<_> = documents.iter().map(Document::name).collect();
    assert_eq!(names, ["my-a", "my-b"]);
    assert!(documents[1].location().ends_with("\" (document 2)"));
}

#[test]
fn a_long_document_is_refused_before_it_is_decoded() {
    let parse = |text: &str| parse_file("f.yaml", text, &Budget::new(20_000));
    let comment = format!("# {}\n", "a".repeat(6000));
    let short_ones = format!("{POD}a\n{comment}---\n{POD}b\n{comment}");
    assert_eq!(parse(&short_ones).unwrap().len(), 2);

    // The decoder would complain about the bracket.
    let error = parse(&format!("{POD}a\n---\n{POD}[\n{comment}{comment}")).unwrap_err();
    let error = format!("{error:#}");
    assert!(
        error.contains("document 2, line 5: larger than 10000 bytes"),
        "{error}"
    );
}

#[test]
fn an_object_that_no_server_accepts_is_refused() {
    let value = "a".repeat(OBJECT_TEXT_BYTES_MAX as usize);
    let text =
        format!(r#"{{"apiVersion": "v1", "kind": "ConfigMap", "data": {{"a": "{value}"}}}}"#);
    let error = parse_file("f.json", &text, &Budget::new(usize::MAX))
        .err()
        .unwrap()
        .to_string();
    assert!(
        error.contains("(document 1, line 1): the object is larger"),
        "{error}"
    );
}
