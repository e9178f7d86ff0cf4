//! A project from a simulated laptop gives the objects that Linux gives, or a message with the cause.

use super::*;
use crate::{Disk, FileKind, LoadOptions, Memory, Metadata};
use coracle_paths::System::{self, Linux, MacOs, Windows};
use std::io;
use std::path::{Path, PathBuf};

const SCRIPT: &str = "#!/bin/sh\necho\n";

/// A project's directory, with the owners and modes that its system reports.
struct Computer {
    system: System,
    home: &'static str,
    files: Memory,
}

impl Computer {
    fn new(system: System) -> Computer {
        let home = match system {
            Linux => "/root",
            MacOs => "/Users/zoe",
            Windows => r"c:\Users\Zoë",
        };
        let files = Memory::default();
        Computer {
            system,
            home,
            files,
        }
        .with("conf/deep/app.conf", "a\n")
        .with("conf/run.sh", SCRIPT)
        .with("../shared/index.html", "b\n")
        .with("private.key", "c\n")
    }

    fn directory(&self) -> PathBuf {
        let separator = if self.system == Windows { '\\' } else { '/' };
        format!("{}{separator}My App", self.home).into()
    }

    fn with(mut self, name: &str, content: &str) -> Computer {
        let path = self.system.resolve(&self.directory(), name);
        self.files = self.files.with(path, content);
        self
    }

    /// `text` has the keys of the service `web`. Further lines have top-level keys.
    fn with_service(self, text: &str) -> Computer {
        let (keys, rest) = text.split_once('\n').unwrap_or((text, ""));
        self.with(
            "compose.yaml",
            &format!("services:\n  web: {{image: x, {keys}}}\n{rest}"),
        )
    }

    fn load(&self, variables: &[(&str, &str)]) -> Result<Project, Error> {
        let home = [(self.system.home_variable(), self.home)];
        let variables = home.iter().chain(variables);
        let options = LoadOptions {
            system: self.system,
            working_directory: self.directory(),
            environment: variables
                .map(|&(name, value)| (name.into(), value.into()))
                .collect(),
            ..LoadOptions::default()
        };
        crate::load(&options, self)
    }

    fn translate(self, text: &str) -> Result<Translation, Refusals> {
        let computer = self.with_service(text);
        translate(
            &computer.load(&[]).expect(text),
            &TranslateOptions::default(),
            &computer,
        )
    }
}

impl Files for Computer {
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        self.files.read(path, limit)
    }

    fn metadata(&self, path: &Path) -> io::Result<Option<Metadata>> {
        let (uid, gid) = if self.system == MacOs {
            (501, 20)
        } else {
            (0, 0)
        };
        Ok(self.files.metadata(path)?.map(|found| {
            let mode = match path.extension().and_then(|extension| extension.to_str()) {
                _ if self.system == Windows || found.kind != FileKind::File => found.mode,
                Some("sh") => 0o755,
                Some("key") => 0o600,
                _ => found.mode,
            };
            Metadata {
                mode,
                uid,
                gid,
                ..found
            }
        }))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.files.list(directory)
    }
}

#[test]
fn every_system_gives_the_same_objects() {
    for text in [
        "volumes: ['.|conf:/c']",
        "volumes: ['.|conf:/c:ro', '..|shared:/s', '.|conf|deep|app.conf:/a:ro']",
        "volumes: ['.|conf|run.sh:/run.sh', '.|new|..|data:/d']",
        "volumes: ['.|conf|deep:/d']\nx-coracle: {claim_paths: ['.|conf']}",
        "volumes: ['/srv/../data:/d', '//mnt/a:/a', /var/db], devices: [/dev/ttyUSB0]\nx-coracle: {host_paths: [/data]}",
        "volumes: [{type: volume, source: v, target: '/a\\b', volume: {subpath: x/y}}]\nvolumes: {v: {}}",
        "configs: [{source: c, target: run.sh}]\nconfigs: {c: {file: 'conf|run.sh'}}",
    ] {
        let expected = Computer::new(Linux)
            .translate(&text.replace('|', "/"))
            .expect(text);
        assert_eq!(expected.namespace, "myapp");

        for (system, separator, stray) in [
            (MacOs, "/", "conf/.DS_Store"),
            (Windows, "/", "conf/Thumbs.db"),
            (Windows, "\\", "conf/deep/Desktop.ini"),
        ] {
            let computer = Computer::new(system).with(stray, "x");
            let found = computer.translate(&text.replace('|', separator));
            assert_eq!(found.as_ref(), Ok(&expected), "{system}: {text}");
        }
    }
}

#[test]
fn the_disk_gives_the_same_objects_as_linux() {
    let text = "volumes: ['./conf:/c', './conf/deep:/d:ro']";
    let linux = Computer::new(Linux).with_service(text);
    let root = tempfile::tempdir().unwrap();
    for (path, content) in &linux.files.0 {
        let copy = root.path().join(path.strip_prefix("/root").unwrap());
        std::fs::create_dir_all(copy.parent().unwrap()).unwrap();
        std::fs::write(&copy, content).unwrap();
    }
    #[cfg(unix)]
    for (name, mode) in [("", 0o755), ("deep", 0o755), ("deep/app.conf", 0o644)] {
        let path = root.path().join("My App/conf").join(name);
        std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(mode)).unwrap();
    }

    let options = LoadOptions {
        system: Windows,
        working_directory: root.path().join("My App"),
        ..LoadOptions::default()
    };
    let project = crate::load(&options, &Disk).unwrap();
    let found = translate(&project, &TranslateOptions::default(), &Disk);
    assert_eq!(found, linux.translate(text));
}

#[test]
#[rustfmt::skip]
fn a_path_of_the_laptop_is_no_path_of_the_board() {
    for (system, text, expected) in [
        (Windows, r"volumes: ['C:\data:/d']", "C:/data is a path of this Windows computer"),
        (Windows, r"volumes: ['\\nas\data\a:/d']", "a path of this Windows computer"),
        (Windows, r"volumes: ['~\data:/d']", "C:/Users/Zoë/data is a path of this"),
        (Windows, "volumes: ['${PWD}/conf:/d']", "C:/Users/Zoë/My App/conf is a path of this"),
        (Windows, "volumes: ['C:/data:/d']\nx-coracle: {claim_paths: ['C:/data']}", "a path of this"),
        (Windows, "volumes: ['./conf:/d']\nx-coracle: {host_paths: [./conf]}", "remove it from the host paths"),
        (Windows, r"volumes: ['./conf:C:\conf']", "must be absolute and below /"),
        (Windows, "volumes: ['//var/run/docker.sock:/s']", "no Docker socket"),
        (Windows, r"extends: {file: 'D:\base.yaml', service: base}", "not on the drive"),
        (Windows, "volumes: ['./Conf/deep:/d']", "./Conf is named ./conf on the disk"),
        (MacOs, "volumes: ['../shared/INDEX.html:/d']", "is named ../shared/index.html on the disk"),
        (MacOs, "volumes: ['~/data:/d']", "/Users/zoe/data is a path of this macOS computer"),
        (MacOs, "volumes: ['$PWD/conf:/d']", "a path of this macOS computer"),
        (MacOs, "volumes: ['/Volumes/Photos:/d']", "a path of this macOS computer"),
        (MacOs, "volumes: ['./conf:/d']\nx-coracle: {host_paths: [./conf]}", "remove it from the host paths"),
        (Linux, r"volumes: ['C:\data:/d']", "is not a path on a board"),
    ] {
        let computer = Computer::new(system).with("D:/base.yaml", "services: {base: {volumes: ['./a:/a']}}");
        let refusals = computer.translate(text).expect_err(text).to_string();
        assert!(refusals.contains(expected), "{text}: {refusals}");
    }

    let confirmed = "volumes: ['/Volumes/a:/d']\nx-coracle: {host_paths: [/Volumes/a]}";
    let translation = Computer::new(MacOs).translate(confirmed).unwrap();
    assert_eq!(translation.pinned_by.as_deref(), Some("/Volumes/a"));
}

#[test]
#[rustfmt::skip]
fn files_that_will_not_work_are_named() {
    let secret = "secrets: [s]\nsecrets: {s: {file: private.key}}";
    for (system, text, expected) in [
        (Windows, "volumes: ['./bin:/b']", "/b/start.sh has Windows line ends (CRLF), so Linux cannot run it"),
        (Linux, "volumes: ['./bin/start.sh:/s:ro']", "/s has Windows line ends"),
        (MacOs, secret, "only root can read /run/secrets/s, because its mode is 0600"),
        #[cfg(unix)]
        (MacOs, r"volumes: ['./conf\deep:/c']", "only Windows reads `\\` as a separator"),
    ] {
        let computer = Computer::new(system).with("bin/start.sh", &SCRIPT.replace('\n', "\r\n"));
        let warnings = computer.translate(text).expect(text).warnings.concat();
        assert!(warnings.contains(expected), "{text}: {warnings}");
    }

    let translation = Computer::new(MacOs).translate(&format!("user: '1000', {secret}")).unwrap();
    assert!(translation.warnings.is_empty());
    let item = "/spec/template/spec/volumes/1/secret/items/0";
    let item = translation.objects.last().unwrap().pointer(item).unwrap();
    assert_eq!((&item["user"], &item["mode"]), (&json!(1000), &json!(0o600)));
}

#[test]
fn a_release_from_windows_names_text_with_other_line_ends() {
    let computer = Computer::new(Windows)
        .with("conf/deep/app.conf", "a\r\n")
        .with_service("volumes: ['./conf:/c']");
    let project = computer.load(&[]).unwrap();

    for is_release in [false, true] {
        let options = TranslateOptions {
            forbids_host_paths: is_release,
            ..TranslateOptions::default()
        };
        let warnings = translate(&project, &options, &computer)
            .unwrap()
            .warnings
            .concat();
        assert_eq!(
            warnings.contains("/c/deep/app.conf has Windows line ends"),
            is_release
        );
    }
}

#[test]
fn windows_has_its_own_rules_for_variables() {
    let computer = |system| {
        Computer::new(system)
            .with_service("user: '${who:-nobody}', hostname: '${host:-none}', working_dir: $PWD")
            .with("conf/more.yaml", "services: {db: {image: x}}")
            .with(".env", "HOST=file\r\n")
    };
    let web = |system, variables| {
        computer(system).load(variables).unwrap().model["services"]["web"].take()
    };

    let variables = &[("WHO", "zoe"), ("PWD", "/c/other")];
    assert_eq!(web(Windows, variables)["user"], "zoe");
    assert_eq!(web(MacOs, variables)["user"], "nobody");
    assert_eq!(web(Windows, variables)["hostname"], "none");
    assert_eq!(
        web(Windows, variables)["working_dir"],
        r"c:\Users\Zoë\My App"
    );

    let with_files = |list, separator| {
        computer(Windows).load(&[
            ("COMPOSE_FILE", list),
            ("COMPOSE_PATH_SEPARATOR", separator),
        ])
    };
    for (list, separator) in [
        (r"C:\Users\Zoë\My App\compose.yaml;conf\more.yaml", ""),
        ("compose.yaml:conf/more.yaml", ":"),
    ] {
        assert_eq!(
            with_files(list, separator).unwrap().model["services"]["db"]["image"],
            "x"
        );
    }
    let error = with_files("compose.yaml:conf/more.yaml", "").unwrap_err();
    assert!(error.message.contains("`;` separates"), "{error}");
}

#[test]
fn a_writable_copy_belongs_to_the_user_of_its_service() {
    for (system, is_assigned) in [(MacOs, true), (Windows, true), (Linux, false)] {
        let text = "user: '1234:5678', volumes: ['./conf:/c']";
        let objects = format!("{:?}", Computer::new(system).translate(text).unwrap());
        let has_owner = objects
            .replace('\\', "")
            .contains(r#""uid":1234,"gid":5678"#);
        assert_eq!(has_owner, is_assigned, "{system}: {objects}");
    }
}
