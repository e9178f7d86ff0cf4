//! Which files, name and services make up a project.

use super::*;
use crate::{Disk, ErrorKind};

#[test]
fn files_are_found_above_by_variable_or_on_standard_input() {
    let file = with_key("user: $WHO");
    let above = [
        ("/srv/docker-compose.yml", file.as_str()),
        ("/srv/.env", "WHO=above"),
    ];
    let project = load_with(&options(), &above).unwrap();
    assert_eq!(project.name, "srv");
    assert_eq!(web(&project)["user"], "above");

    let named = [
        (".env", "COMPOSE_FILE=sub/a:b\nWHO=named"),
        ("sub/a", "services: {}"),
        ("b", &file),
    ];
    let project = load_with(&options(), &named).unwrap();
    assert_eq!(project.name, "sub");
    assert_eq!(web(&project)["user"], "named");

    let piped = LoadOptions {
        files: vec!["-".into()],
        standard_input: file.into(),
        env_files: vec!["own".into()],
        ..options()
    };
    let project = load_with(&piped, &[(".env", "WHO=default"), ("own", "WHO=own")]).unwrap();
    assert_eq!(web(&project)["user"], "own");

    assert_eq!(
        load_with(&options(), &[]).unwrap_err().kind,
        ErrorKind::NoComposeFile
    );
}

#[test]
fn the_name_comes_from_flag_variable_or_file() {
    for (flag, variables, expected) in [
        (Some("flag"), "COMPOSE_PROJECT_NAME=variable", Some("flag")),
        (None, "COMPOSE_PROJECT_NAME=variable", Some("variable")),
        (None, "NAME=_My.App", Some("myapp")),
        (None, "", Some("app")),
        (Some("My.App"), "", None),
    ] {
        let options = LoadOptions {
            project_name: flag.map(str::to_owned),
            ..options()
        };
        let project = load_with(
            &options,
            &[("compose.yaml", "name: $NAME"), (".env", variables)],
        );
        assert_eq!(
            project.ok().map(|project| project.name).as_deref(),
            expected
        );
    }
}

#[test]
fn an_included_project_has_its_own_directory_and_variables() {
    let included = with_key("volumes: ['./$DATA:/data', '/srv/app:/app']")
        + "secrets: {key: {environment: KEY}}";
    let files = [
        (
            "compose.yaml",
            "include: [sub/a]\nservices: {web: {image: own}}",
        ),
        ("sub/a", &included),
        ("sub/.env", "DATA=db\nKEY=secret"),
    ];
    let project = load_with(&options(), &files).unwrap();

    assert_eq!(web(&project)["image"], "own");
    assert_eq!(web(&project)["volumes"][0]["source"], "/srv/app/sub/db");
    assert_eq!(project.environment["KEY"], "secret");
    assert!(project.is_relative_bind("web", "/data"));
    assert!(!project.is_relative_bind("web", "/app"));

    let error = project.error(&["services", "web", "volumes", "1"], "no");
    assert_eq!(error.to_string(), "sub/a:4: services.web.volumes.1: no");
}

#[test]
fn profiles_and_names_select_services_and_their_volumes() {
    let file = "
        volumes: {data: null}
        services:
          db: {image: a, volumes: ['data:/data']}
          tool: {image: a, profiles: [debug]}
          web: {image: a, links: [db]}";
    let words =
        |text: &str| -> Vec<String> { text.split_whitespace().map(str::to_owned).collect() };

    for (profiles, services, expected) in [
        ("", "", "db web"),
        ("debug", "", "db tool web"),
        ("*", "", "db tool web"),
        ("", "tool", "tool"),
        ("debug", "web", "db web"),
    ] {
        let options = LoadOptions {
            profiles: words(profiles),
            services: words(services),
            ..options()
        };
        let project = load_with(&options, &[("compose.yaml", file)]).unwrap();
        let enabled = project.model["services"].as_object().unwrap();
        assert!(enabled.keys().eq(&words(expected)), "{options:?}");
        assert_eq!(enabled.len() + project.disabled_services.len(), 3);
        assert_eq!(
            project.model["volumes"].is_object(),
            expected.contains("db")
        );
    }
}

#[test]
fn a_file_saved_by_powershell_loads_from_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let text = format!("\u{feff}{}", with_key("user: Zoë")).replace('\n', "\r\n");
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(directory.path().join("compose.yml"), bytes).unwrap();

    let options = LoadOptions {
        system: coracle_paths::System::CURRENT,
        working_directory: directory.path().into(),
        ..options()
    };
    assert_eq!(web(&load(&options, &Disk).unwrap())["user"], "Zoë");
}

#[test]
#[cfg(unix)]
fn a_broken_link_is_not_a_missing_path() {
    use crate::Files;

    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    std::os::unix::fs::symlink("disk", path("data")).unwrap();

    for name in ["data", "data/db"] {
        let error = Disk.metadata(&path(name)).unwrap_err();
        assert!(error.to_string().ends_with("data is a broken link"));
    }
    std::fs::create_dir(path("disk")).unwrap();
    assert_eq!(Disk.metadata(&path("data/db")).unwrap(), None);
}

#[test]
fn many_services_can_extend_one_file() {
    let file = |keys: &str| {
        let services = (0..200).map(|number| format!("s{number}: {{{keys}}}"));
        format!("services: {{{}}}", services.collect::<Vec<_>>().join(", "))
    };
    let base = file("image: a, volumes: [./a:/a, ./b:/b]");
    let main = file("extends: {file: base.yaml, service: s0}");

    let project = load_with(&options(), &[("compose.yaml", &main), ("base.yaml", &base)]).unwrap();
    assert_eq!(project.model["services"]["s199"]["image"], "a");
}
