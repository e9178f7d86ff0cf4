//! Reads folders with Compose projects from the disk.

use super::*;
use std::fs;

const WEB: &str = "services:\n  web:\n    image: nginx\n";
const CONFIG_MAP: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: plain}}";

struct Fixture(tempfile::TempDir);

impl Fixture {
    fn new(files: &[(&str, &str)]) -> Fixture {
        let fixture = Fixture(tempfile::tempdir().unwrap());
        for (name, content) in files {
            fixture.write(name, content);
        }
        fixture
    }

    fn folder(&self) -> PathBuf {
        self.0.path().canonicalize().unwrap().join("manifests")
    }

    fn write(&self, name: &str, content: &str) {
        let path = self.folder().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn render(&self, entry: &str) -> Result<Rendered, String> {
        let rendered = Reader::default().render(&self.folder().join(entry));
        rendered.map_err(|error| format!("{error:#}"))
    }
}

fn names<'a>(rendered: &'a Rendered, kind: &str) -> Vec<&'a str> {
    let objects = rendered
        .objects
        .iter()
        .filter(|object| object["kind"] == kind);
    objects
        .map(|object| text(object, "/metadata/name"))
        .collect()
}

#[test]
fn a_directory_at_any_depth_is_one_project() {
    let fixture = Fixture::new(&[
        ("apps/shop/compose.yaml", WEB),
        (
            "apps/shop/compose.override.yaml",
            "services: {app: {image: a, depends_on: [web]}}",
        ),
        ("apps/shop/settings.yaml", "a: ["),
        ("apps/shop/extra.yaml", CONFIG_MAP),
        ("apps/plain/compose.yaml", CONFIG_MAP),
        ("apps/built/compose.yaml", WEB),
        (
            "apps/built/kustomization.yaml",
            "secretGenerator: [{name: a}]",
        ),
    ]);
    let rendered = fixture.render("apps").unwrap();
    assert_eq!(names(&rendered, "Namespace"), ["shop"]);
    assert_eq!(names(&rendered, "Deployment"), ["web", "app"]);
    assert_eq!(names(&rendered, "ConfigMap"), ["plain"]);
    assert!(
        rendered
            .warnings
            .concat()
            .contains("extra.yaml is not applied")
    );

    let kept = rendered
        .objects
        .iter()
        .filter(|object| object["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep");
    let kept: Vec<_> = kept.map(|object| &object["kind"]).collect();
    assert_eq!(kept, ["Namespace", "PersistentVolumeClaim"]);

    fixture.write("apps/other/shop/compose.yaml", WEB);
    assert!(
        fixture
            .render("apps")
            .unwrap_err()
            .contains("two Compose projects")
    );
}

#[test]
fn a_file_in_the_folder_itself_leaves_the_other_entries() {
    let fixture = Fixture::new(&[
        ("compose.yaml", WEB),
        (
            "compose.override.yaml",
            "services: {web: {volumes: ['./html:/html:ro']}}",
        ),
        ("html/index.html", "hello"),
        ("plain.yaml", CONFIG_MAP),
        ("wrong.yaml", "a: ["),
    ]);
    let entries = Reader::default()
        .read_folder(&fixture.folder())
        .entries
        .unwrap();
    let entries = entries.iter().filter(|entry| !entry.is_project_file);
    let found: Vec<_> = entries
        .map(|entry| (entry.name.as_str(), entry.content.is_ok()))
        .collect();
    assert_eq!(
        found,
        [
            ("compose.yaml", true),
            ("plain.yaml", true),
            ("wrong.yaml", false)
        ]
    );
}

#[test]
fn the_objects_depend_on_the_files_and_nothing_else() {
    let compose = format!(
        "{WEB}    command: [a, '$TOWN', '${{PATH:-unset}}']\n    volumes: ['./html:/html:ro', './data:/data', '../common:/common:ro']"
    );
    let files = [
        ("shop/compose.yaml", compose.as_str()),
        ("shop/html/deep/a", "1"),
        ("common/a", "1"),
    ];
    let fixture = Fixture::new(&files);
    let first = fixture.render("shop").unwrap();
    assert_eq!(
        first.checksum(),
        Fixture::new(&files).render("shop").unwrap().checksum()
    );
    // `unset` in base64, as the Secret with the words of the command has it.
    assert!(
        first
            .objects
            .iter()
            .any(|object| object["data"]["CORACLE_WORD_0"] == "dW5zZXQ=")
    );
    assert!(first.warnings.concat().contains("TOWN"));

    let mut before = first.objects;
    for (name, content) in [("shop/.env", "TOWN=Ely"), ("shop/html/deep/a", "2")] {
        fixture.write(name, content);
        let reader = Reader::default();
        let after = reader.objects(&fixture.folder().join("shop")).unwrap();
        assert_ne!(before.last(), after.last(), "{name}");
        assert!(
            reader
                .into_directories()
                .contains(fixture.folder().join(name).parent().unwrap())
        );
        before = after;
    }
}

#[test]
fn nothing_is_read_outside_the_folder_or_bound_inside_it() {
    let fixture = Fixture::new(&[("shop/compose.yaml", WEB), ("../outside", "A=1")]);
    std::os::unix::fs::symlink("../../outside", fixture.folder().join("shop/link")).unwrap();
    let absolute = format!("volumes: ['{}/data:/data']", fixture.folder().display());

    for (line, words) in [
        ("env_file: ../../outside", "outside the folder"),
        ("env_file: link", "outside the folder"),
        ("volumes: ['./link:/a:ro']", "outside the folder"),
        (
            "extends: {file: ../../outside, service: a}",
            "outside the folder",
        ),
        (absolute.as_str(), "in the manifests folder"),
        (
            "volumes: ['./a:/a']\nx-coracle: {host_paths: [./a]}",
            "compose.yaml:",
        ),
        ("ports: [nonsense]", "compose.yaml:4: services.web.ports"),
    ] {
        fixture.write("shop/compose.yaml", &format!("{WEB}    {line}"));
        let error = fixture.render("shop").unwrap_err();
        assert!(error.contains(words), "{line}: {error}");
    }
}

#[test]
fn a_project_with_host_data_needs_a_node() {
    for (line, expected) in [
        ("volumes: ['/srv/photos:/a']", true),
        ("volumes: ['/srv/photos:/a']\nx-coracle: {node: pi}", false),
        ("volumes: ['./photos:/a']", false),
    ] {
        let fixture = Fixture::new(&[("shop/compose.yaml", &format!("{WEB}    {line}"))]);
        let objects = fixture.render("shop").unwrap().objects;
        let path = objects.iter().find_map(live::path_without_node);
        assert_eq!(path.is_some(), expected, "{line}");
    }
}
