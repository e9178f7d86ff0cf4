//! What a build refuses to publish.

use super::projects::{build, project};
use super::*;
use data_encoding::BASE64;

const KUBECONFIG: &str = "current-context: a\nusers:\n- user:\n    token: abc\n";

fn declare(fixture: &mut Fixture, name: &str, default: Option<&str>, is_secret: bool) {
    fixture.contents.values.push(Declaration {
        name: name.to_owned(),
        default: default.map(str::to_owned),
        is_secret,
    });
}

fn new_key(fixture: &Fixture) -> String {
    let path = fixture.directory.path().join("other.key");
    SigningKey::create(&path).unwrap();
    fs::read_to_string(path).unwrap()
}

fn pem_key() -> String {
    let label = "RSA PRIVATE KEY";
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        "A".repeat(64)
    )
}

/// The least that it takes to publish.
#[derive(Debug, PartialEq)]
enum Needs {
    Nothing,
    Force,
    AnotherInput,
}

fn needs(result: Result<Built, PublishError>) -> Needs {
    match result {
        Ok(_) => Needs::Nothing,
        Err(PublishError::Checks(_)) => Needs::Force,
        Err(PublishError::Leaks(_)) => Needs::AnotherInput,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn each_entry_of_a_secret_is_sealed_or_declared_public() {
    let mut fixture = Fixture::new();
    declare(&mut fixture, "TOKEN", None, true);
    declare(&mut fixture, "USER", Some("admin"), false);

    for (entries, expected) in [
        (
            json!({"a": "db://u:${TOKEN}", "b": "${USER}", "c": ""}),
            Needs::Nothing,
        ),
        (json!({"a": "${TOKEN}", "b": "sesame"}), Needs::Force),
        (json!({"a": "${USER}:sesame"}), Needs::Force),
        (json!({"a": "${TOKEN} ${FORGOTTEN}"}), Needs::AnotherInput),
    ] {
        let secret = object("Secret", json!({"stringData": entries}));
        assert_eq!(needs(fixture.build(&[secret])), expected, "{entries}");
    }
    let encoded = object(
        "Secret",
        json!({"data": {"a": BASE64.encode(b"${FORGOTTEN}")}}),
    );
    assert_eq!(needs(fixture.build(&[encoded])), Needs::AnotherInput);
}

#[test]
fn no_object_carries_a_signing_key() {
    let mut fixture = Fixture::new();
    fixture.contents.force = true;
    let key = new_key(&fixture);
    let encoded = BASE64.encode(key.as_bytes());

    for (kind, fields) in [
        (
            "ConfigMap",
            json!({"data": {"a": json!({"key": key}).to_string()}}),
        ),
        ("ConfigMap", json!({"binaryData": {"a": encoded}})),
        (
            "Secret",
            json!({"data": {"a": BASE64.encode(format!("KEY={encoded}").as_bytes())}}),
        ),
        (
            "Namespace",
            json!({"metadata": {"annotations": {"a": key}}}),
        ),
    ] {
        assert_eq!(
            needs(fixture.build(&[object(kind, fields)])),
            Needs::AnotherInput,
            "{kind}"
        );
    }
    assert_eq!(fs::read_dir(fixture.root().join(BLOBS)).unwrap().count(), 0);
}

#[test]
fn a_trusted_key_is_known_in_any_form() {
    let mut fixture = Fixture::new();
    fixture.contents.force = true;
    fixture.build(&[object("ConfigMap", json!({}))]).unwrap();
    let key = new_key(&fixture);
    let spare = SigningKey::read(&fixture.directory.path().join("other.key")).unwrap();
    fixture.open().add_key(spare.public()).unwrap();

    let body = BASE64.encode(pem::parse(&key).unwrap().contents());
    let (start, end) = body.split_at(20);
    let der_in_base64 =
        BASE64.encode(&[b"x".as_slice(), &BASE64.decode(body.as_bytes()).unwrap()].concat());
    for fields in [
        json!({"data": {"a": format!("{start}\n{end}")}}),
        json!({"binaryData": {"a": der_in_base64}}),
    ] {
        let built = fixture.build(&[object("ConfigMap", fields)]);
        assert_eq!(needs(built), Needs::AnotherInput);
    }
}

#[test]
fn a_literal_password_needs_force_and_is_not_quoted() {
    let fixture = Fixture::new();
    let variable = json!({"name": "DB_PASSWORD", "value": "sesame"});
    let with_variable =
        json!({"template": {"spec": {"containers": [{"name": "a", "env": [variable]}]}}});
    for object in [
        object("ConfigMap", json!({"data": {"DB_PASSWORD": "sesame"}})),
        json!({"apiVersion": "example.com/v1", "kind": "App", "metadata": {"name": "a"}, "spec": with_variable}),
    ] {
        let error = fixture.build(&[object]).unwrap_err().to_string();
        assert!(
            error.contains("DB_PASSWORD") && !error.contains("sesame"),
            "{error}"
        );
    }

    for (lines, expected) in [
        ("    environment: {DB_PASSWORD: sesame}", Needs::Force),
        ("    environment: {'Db:Password': sesame}", Needs::Force),
        ("    command: login --password=sesame", Needs::Force),
        (
            "    environment: {DB_PASSWORD: $TOKEN, URL: 'db://a:$TOKEN@b'}",
            Needs::Nothing,
        ),
    ] {
        assert_eq!(needs(build(&project(), lines)), expected, "{lines}");
    }
}

#[test]
fn no_image_carries_the_key_of_its_channel() {
    let mut fixture = Fixture::new();
    let key = new_key(&fixture);
    // It lies across the end of the first chunk.
    let layer = " ".repeat((1 << 20) - 50) + &key;
    fixture.contents.images = vec![fixture.archive("amd64", layer.as_bytes())];
    assert_eq!(needs(fixture.build(&[pod("shop:1")])), Needs::Nothing);

    let spare = SigningKey::read(&fixture.directory.path().join("other.key")).unwrap();
    fixture.open().add_key(spare.public()).unwrap();
    assert_eq!(needs(fixture.build(&[pod("shop:1")])), Needs::AnotherInput);
}

#[test]
fn mounted_files_carry_no_credentials() {
    let key = new_key(&Fixture::new());
    let in_utf_16: String = key.chars().flat_map(|letter| [letter, '\0']).collect();
    for (name, content, expected) in [
        ("notes.txt", key.as_str(), Needs::AnotherInput),
        ("notes.txt", &in_utf_16, Needs::AnotherInput),
        ("config", KUBECONFIG, Needs::AnotherInput),
        (".env", "A=b", Needs::AnotherInput),
        ("a/.env.local", "A=b", Needs::Force),
        (".env~", "A=b", Needs::Force),
        ("db.env.bak", "A=b", Needs::Force),
        ("env.js", "A=b", Needs::Nothing),
        ("settings", "TOKEN=sesame", Needs::AnotherInput),
        ("tls.key", &pem_key(), Needs::Force),
        ("app.ini", "password = sesame", Needs::Force),
        (".git/HEAD", "main", Needs::Force),
        (".env.example", "A=b", Needs::Nothing),
    ] {
        for mode in ["ro", "rw"] {
            let fixture = project();
            let path = fixture.contents.manifests.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();

            let lines = format!(
                "    env_file: [{{path: settings, required: false}}]\n    volumes: ['.:/www:{mode}']"
            );
            assert_eq!(needs(build(&fixture, &lines)), expected, "{name} {mode}");
        }
    }
}

#[test]
fn each_variable_of_a_project_is_declared() {
    let fixture = project();
    let write = |name, text| fs::write(fixture.contents.manifests.join(name), text).unwrap();
    write(".env", "PASSWORD=sesame\nUNUSED=1");
    write("db.env", "PASSWORD=sesame");
    let with_secret = |source| format!("    secrets: [a]\nsecrets: {{a: {{{source}}}}}");

    for (lines, expected) in [
        ("    environment: {A: '${UNSET:-1} $TOKEN'}", Needs::Nothing),
        (
            "    environment: {A: '${PASSWORD:-1}'}",
            Needs::AnotherInput,
        ),
        ("    environment: {A: '$UNSET'}", Needs::AnotherInput),
        ("    environment: [PASSWORD]", Needs::AnotherInput),
        ("    command: login $PASSWORD", Needs::AnotherInput),
        ("    env_file: db.env", Needs::AnotherInput),
        (&with_secret("environment: PASSWORD"), Needs::AnotherInput),
        (&with_secret("environment: TOKEN"), Needs::Nothing),
        (&with_secret("file: compose.yaml"), Needs::Force),
    ] {
        assert_eq!(needs(build(&fixture, lines)), expected, "{lines}");
    }
}

#[tokio::test]
async fn a_declared_variable_replaces_that_of_a_file_or_is_resolved_where_it_must_be() {
    let mut fixture = project();
    fixture.contents.values.clear();
    declare(&mut fixture, "ZONE", Some("UTC"), false);
    declare(&mut fixture, "HOST", None, false);
    fs::write(fixture.contents.manifests.join(".env"), "HOST=till").unwrap();
    fs::write(fixture.contents.manifests.join("a.env"), "ZONE=private").unwrap();
    build(&fixture, "    env_file: a.env\n    hostname: $HOST").unwrap();

    let all = json!(fixture.render(None).await.unwrap()).to_string();
    assert!(
        all.contains(&BASE64.encode(b"UTC")) && all.contains("till"),
        "{all}"
    );
    assert!(!all.contains(&BASE64.encode(b"private")));
}
