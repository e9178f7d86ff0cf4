//! Releases of Compose projects.

use super::*;
use data_encoding::BASE64;

const SHOP: &str = "services:\n  web:\n    image: shop:1\n";

pub fn project() -> Fixture {
    let mut fixture = Fixture::new();
    fs::create_dir(&fixture.contents.manifests).unwrap();
    fixture.contents.images = vec![fixture.archive("amd64", b"layer")];
    fixture.contents.values = ["TOWN", "TOKEN"]
        .map(|name| Declaration {
            name: name.to_owned(),
            default: None,
            is_secret: name == "TOKEN",
        })
        .to_vec();
    fixture
}

pub fn build(fixture: &Fixture, lines: &str) -> Result<Built, PublishError> {
    let file = fixture.directory.path().join("manifests/compose.yaml");
    fs::write(file, format!("{SHOP}{lines}")).unwrap();
    fixture.open().build(&fixture.contents)
}

#[tokio::test]
async fn values_stay_text_and_literal_placeholders_stay_literal() {
    let fixture = project();
    fs::write(fixture.contents.manifests.join("run.sh"), "echo ${TOWN}").unwrap();
    let lines = "    command: [greet, $TOWN, $$HOME, -p$TOKEN]
    environment: {A: '$$${TOWN}', B: '$TOKEN'}
    volumes: ['./run.sh:/run.sh:ro']";
    let built = build(&fixture, lines).unwrap();
    assert!(
        built
            .warnings
            .concat()
            .contains("can read the Compose file and the mounted files")
    );

    let key = SiteKey::generate();
    for change in [
        SiteChange::Add(key.public()),
        SiteChange::Set(
            [
                ("TOWN".to_owned(), "a' $(B)".to_owned()),
                ("SIZE".to_owned(), "1".to_owned()),
            ]
            .into(),
        ),
        SiteChange::Seal {
            name: "TOKEN".to_owned(),
            secret: b"s$$".to_vec(),
        },
    ] {
        fixture.open().change_site("one", change).unwrap();
    }
    let mut objects = fixture.render(Some(&key)).await.unwrap();
    objects
        .iter_mut()
        .for_each(coracle_channel::values::encode_string_data);

    let container = objects
        .iter()
        .find_map(|object| object.pointer("/spec/template/spec/containers/0"))
        .unwrap();
    assert_eq!(
        container["args"],
        json!(["greet", "$(CORACLE_WORD_0)", "$$HOME", "$(CORACLE_WORD_1)"])
    );
    assert!(container["image"].as_str().unwrap().contains("@sha256:"));
    let all = json!(objects).to_string();
    for content in ["$a' $(B)", "s$$", "a' $(B)", "-ps$$", "echo ${TOWN}"] {
        assert!(
            all.contains(&format!("\"{}\"", BASE64.encode(content.as_bytes()))),
            "{content}"
        );
    }

    for (lines, words) in [
        (
            "    hostname: $TOWN",
            "compose.yaml:4: services.web.hostname",
        ),
        ("    command: greet ${SIZE:-2}", "add --value SIZE"),
    ] {
        let error = build(&fixture, lines).unwrap_err().to_string();
        assert!(error.contains(words), "{lines}: {error}");
    }
}

#[test]
fn a_release_needs_at_least_the_oldest_supported_version() {
    let mut fixture = project();
    fixture.contents.manifests.push("compose.yaml");
    let oldest = coracle_records::skew::OLDEST_PEER.to_string();
    for (given, expected) in [
        (None, oldest.as_str()),
        (Some("0.0.1"), &oldest),
        (Some("0.10.0"), "0.10.0"),
    ] {
        fixture.contents.min_version = given.map(str::to_owned);
        let release = build(&fixture, "").unwrap().release;
        assert_eq!(release.min_version.as_deref(), Some(expected));
    }
}

#[test]
fn only_a_loss_is_reported_after_the_first_release() {
    let mut fixture = project();
    let with = |volume: &str, value: u8| {
        format!(
            "    environment: {{A: '{value}', B: '$TOWN $TOKEN'}}\n    volumes: ['{volume}:/db']\nvolumes: {{{volume}: {{}}}}"
        )
    };
    build(&fixture, &with("old", 1)).unwrap();
    assert_eq!(build(&fixture, &with("old", 2)).unwrap().warnings, [""; 0]);

    fixture.contents.confirm_losses = Some(|losses| anyhow::bail!("{}", losses.concat()));
    let refusal = build(&fixture, &with("new", 2)).unwrap_err();
    assert!(refusal.to_string().contains("volumes/old"), "{refusal}");

    fixture.contents.confirm_losses = None;
    let built = build(&fixture, &with("new", 2)).unwrap();
    assert_eq!((built.release.number, built.warnings.len()), (3, 1));
}

#[test]
fn replicating_a_released_project_warns_of_existing_claims() {
    let fixture = project();
    build(&fixture, "").unwrap();
    let built = build(&fixture, "x-coracle: {replicated: 2Gi, node: '${TOWN}'}").unwrap();
    assert!(built.warnings.concat().contains("coracle volume replicate"));
}
