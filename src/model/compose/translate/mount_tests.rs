//! The options and placements of mounts are obeyed or refused.

use super::*;
use crate::{LoadOptions, Memory};
use coracle_records::compose_volumes::{VOLUME_NAMES, VOLUMES_FROM};

/// `text` has the keys of the service `web`. Further lines have more services or top-level keys.
fn attempt(text: &str) -> Result<Translation, Refusals> {
    let (keys, rest) = text.split_once('\n').unwrap_or((text, ""));
    let yaml = format!("services:\n  web: {{image: x, {keys}}}\n{rest}");
    let files = Memory::default().with("/app/compose.yaml", yaml.as_str());
    let options = LoadOptions {
        system: coracle_paths::System::Linux,
        working_directory: "/app".into(),
        ..LoadOptions::default()
    };
    let project = crate::load(&options, &files).expect(&yaml);
    translate(&project, &TranslateOptions::default(), &files)
}

fn nfs(options: &str) -> String {
    format!(
        "volumes: ['db:/d']\nvolumes: {{db: {{driver_opts: {{type: nfs, o: 'addr=nas,{options}', device: ':/x'}}}}}}"
    )
}

#[test]
#[rustfmt::skip]
fn options_reach_the_pod() {
    const FLAGS: &str = "/spec/containers/0/volumeMounts/0/bindMountOptions";
    const MODE: &str = "/spec/volumes/1/emptyDir/mode";
    let from = format!("/metadata/annotations/{}", VOLUMES_FROM.replace('/', "~1"));
    for (text, pointer, expected) in [
        ("tmpfs: '/t:rw,noexec,nosuid,size=1m'", FLAGS, json!(["noexec"])),
        ("tmpfs: '/t:noexec,exec'", FLAGS, json!(null)),
        ("tmpfs: '/t:ro'", "/spec/containers/0/volumeMounts/0/readOnly", json!(true)),
        ("tmpfs: '/t:mode=0700'", MODE, json!(0o700)),
        ("tmpfs: '/t:mode=1777'", MODE, json!(null)),
        ("volumes: [{type: tmpfs, target: /t, tmpfs: {mode: 0o750}}]", MODE, json!(0o750)),
        (&nfs("rw,hard,nfsvers=4,nosuid,noexec"), FLAGS, json!(["noexec", "nosuid"])),
        ("volumes_from: ['db:ro']\n  db: {image: x}", &from,
            json!(r#"{"web":[{"directory":"anonymous/db","isReadOnly":true}]}"#)),
        ("volumes: ['/srv:/d', '/srv/a:/d/a']\nx-coracle: {claim_paths: [/srv/a]}", &from, json!(null)),
        ("\n  b: {image: x, profiles: [p], volumes: ['/srv:/d']}\nx-coracle: {host_paths: [/srv]}", &from, json!(null)),
    ] {
        let translation = attempt(text).expect(text);
        let web = translation.objects.iter().find(|object| object["kind"] == "Deployment" && object["metadata"]["name"] == "web");
        let found = web.unwrap()["spec"]["template"].pointer(pointer);
        assert_eq!(found.unwrap_or(&Value::Null), &expected, "{text}");
        assert!(translation.warnings.is_empty(), "{text}: {:?}", translation.warnings);
    }
}

#[test]
#[rustfmt::skip]
fn what_cannot_be_obeyed_is_refused() {
    for (text, expected) in [
        ("tmpfs: '/t:uid=pi'", "needs a number"),
        ("tmpfs: '/t:size=50%'", "\"size=50%\" is not supported"),
        ("tmpfs: '/t:suid'", "\"suid\" is not supported"),
        ("volumes: [{type: tmpfs, target: /t, tmpfs: {mode: 1777}}]", "write it in octal"),
        (&nfs("soft"), "\"soft\" is not supported"),
        (&nfs("sec=krb5p"), "\"sec=krb5p\" is not supported"),
        (&nfs("vers=3"), "\"vers=3\" is not supported"),
        ("volumes: ['/var/lib/docker/volumes:/v:ro']", "Docker's directory"),
        ("volumes: ['./d:/d']\nx-coracle: {binds: direct}", "x-coracle.binds: only `coracle compose up`"),
        ("volumes: ['/srv:/d']\n  b: {image: x, volumes: ['/srv/a:/a']}\nx-coracle: {claim_paths: [/srv/a]}", "that source at /d/a"),
        ("volumes: ['./media:/d']\nx-coracle: {claim_paths: [./mdia]}", "no service mounts ./mdia"),
        ("volumes: [/c], configs: [c]\nconfigs: {c: {content: a}}", "/c is already mounted"),
        ("configs: [{source: c, gid: '7', mode: 0440}]\nconfigs: {c: {content: a}}", "cannot belong to a group"),
        ("volumes_from: ['container:cc']\n  b: {image: x, container_name: cc}", "name the service instead: b"),
    ] {
        let refusals = attempt(text).map(drop).expect_err(text).to_string();
        assert!(refusals.contains(expected), "{text}: {refusals}");
    }
}

#[test]
fn the_claim_has_the_names_of_its_volumes() {
    let text = "volumes: ['db:/d', 'media:/m']\nvolumes: {db: {}, media: {name: films}}";
    let claim = &attempt(text).unwrap().objects[1];
    assert_eq!(
        claim["metadata"]["annotations"][VOLUME_NAMES],
        r#"["app_db","films"]"#
    );
}
