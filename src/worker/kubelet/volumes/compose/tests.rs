use super::claim::Permissions;
use super::seeds::{Source, Sources};
use super::*;
use coracle_records::claim_helper::down::{ALL_VOLUMES, ONLY_BESIDE_DATA, Remainder};
use coracle_tree_archive::Tree;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use tempfile::TempDir;

const VOLUME: &str = "volumes/v";

fn user() -> Owner {
    Owner {
        uid: nix::unistd::geteuid().as_raw(),
        gid: nix::unistd::getegid().as_raw(),
    }
}

fn write(root: &TempDir, path: &str, text: &str) {
    let path = root.path().join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

fn directory(files: &[(&str, &str)]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files {
        write(&root, path, text);
    }
    root
}

fn read(root: &TempDir, path: &str) -> String {
    fs::read_to_string(root.path().join(path)).unwrap()
}

fn stat(root: &TempDir, path: &str) -> Option<fs::Metadata> {
    metadata(&root.path().join(path)).unwrap()
}

fn fill(root: &TempDir, image: &TempDir) -> Result<(), Error> {
    image_files::fill(
        &Claim::lock(root.path())?,
        Path::new(VOLUME),
        image.path(),
        user(),
    )
}

fn seed(root: &TempDir, files: &[(&str, &str)]) -> Result<(), Error> {
    let source = |bytes| Source {
        bytes,
        permissions: Permissions {
            owner: user(),
            mode: 0o750,
        },
    };
    let mut sources = Sources::from([("project".into(), source(None))]);
    for (name, text) in files {
        sources.insert(
            Path::new("project").join(name),
            source(Some(text.as_bytes().to_vec())),
        );
    }
    seeds::copy(&Claim::lock(root.path())?, "web", &sources, user())
}

fn pack(source: &Path) -> Vec<u8> {
    let mut stream = Vec::new();
    Tree::scan(source).unwrap().pack(&mut stream).unwrap();
    stream
}

fn receive(root: &TempDir, replaces: bool, stream: &[u8]) -> Result<Option<PathBuf>, Error> {
    import::receive(root.path(), Path::new(VOLUME), replaces, stream)
}

#[test]
fn an_empty_volume_is_filled_in_place_and_only_once() {
    let root = directory(&[]);
    fs::create_dir_all(root.path().join(VOLUME)).unwrap();
    let mounted = stat(&root, VOLUME).unwrap().ino();
    let image = directory(&[("deep/a", "1")]);
    crate::volumes::set_mode(image.path(), 0o1710).unwrap();

    fill(&root, &image).unwrap();
    fill(&root, &directory(&[("deep/a", "2"), ("b", "2")])).unwrap();

    let volume = stat(&root, VOLUME).unwrap();
    assert_eq!((volume.ino(), volume.mode()), (mounted, 0o41710));
    assert_eq!(read(&root, "volumes/v/deep/a"), "1");
    assert!(stat(&root, "volumes/v/b").is_none());
}

#[test]
fn an_interrupted_fill_is_discarded_or_finished() {
    let root = directory(&[(".coracle/staging/content/torn", "")]);
    let image = directory(&[("a", "image"), ("b", "image")]);
    let claim = Claim::lock(root.path()).unwrap();
    coracle_image::copy_directory(image.path(), &claim.stage().unwrap()).unwrap();
    claim.commit(Path::new(VOLUME)).unwrap();
    drop(claim);
    write(&root, "volumes/v/a", "container");

    Claim::lock(root.path()).unwrap();

    assert_eq!(read(&root, "volumes/v/a"), "container");
    assert_eq!(read(&root, "volumes/v/b"), "image");
    assert!(stat(&root, "volumes/v/torn").is_none());
    assert!(claim::is_empty(&root.path().join(".coracle")).unwrap());
}

#[test]
fn only_a_mount_at_its_path_replaces_a_declared_volume() {
    let image = directory(&[("run/file", "")]);
    symlink("/run", image.path().join("link")).unwrap();
    let declared = [
        "/app/",
        "app/a-b/",
        "/app/a/b",
        "/link/x",
        "/run/file",
        "/sys/fs/cgroup",
        "/",
    ];
    let request = Request {
        mounted: vec!["/app".into(), "/run/x".into()],
        declared: declared.map(PathBuf::from).into(),
        image_volumes: Some("web".into()),
        ..Request::default()
    };

    let mounts = image_files::unmounted_volumes(image.path(), &request).unwrap();

    let paths: Vec<_> = mounts.iter().map(|mount| mount.sub_path.as_str()).collect();
    assert_eq!(paths, ["web/app-a%2Db", "web/app-a-b"]);
}

#[test]
fn a_seed_changes_only_the_files_whose_source_changed() {
    let root = directory(&[]);
    seed(
        &root,
        &[
            ("ours", "1"),
            ("theirs", "1"),
            ("deleted", "1"),
            ("dropped", "1"),
        ],
    )
    .unwrap();
    write(&root, "project/theirs", "container");
    fs::remove_file(root.path().join("project/deleted")).unwrap();

    let second = [("ours", "2"), ("theirs", "1"), ("deleted", "1")];
    seed(&root, &second).unwrap();

    assert_eq!(read(&root, "project/ours"), "2");
    assert_eq!(read(&root, "project/theirs"), "container");
    assert!(stat(&root, "project/dropped").is_none());
    assert!(stat(&root, "project/deleted").is_none());

    let records = fs::File::open(root.path().join(".coracle/seeds.json")).unwrap();
    seed(&root, &second).unwrap();
    assert_eq!(
        records.metadata().unwrap().nlink(),
        1,
        "an unchanged seed writes nothing"
    );
}

#[test]
fn a_conflict_copies_nothing_until_both_sides_agree() {
    let root = directory(&[("project/new", "container")]);
    seed(&root, &[("a", "1"), ("b", "1")]).unwrap();
    write(&root, "project/b", "container");

    let refused = seed(&root, &[("a", "2"), ("b", "2"), ("new", "2")]);
    assert!(matches!(refused, Err(Error::Conflict(paths)) if paths == ["./b", "./new"]));
    assert_eq!(read(&root, "project/a"), "1");

    seed(&root, &[("b", "container")]).unwrap();
    seed(&root, &[("b", "2")]).unwrap();
    assert_eq!(read(&root, "project/b"), "2");
}

#[test]
fn a_keyed_hash_recognises_the_file_that_a_container_has_written() {
    let root = directory(&[("project/a", "")]);
    let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    let hash = coracle_records::compose_runs::keyed_hash("key", empty);
    let files = BTreeMap::from([("project/a".into(), hash)]);
    let compare = |key| seeds::compare(&Claim::lock(root.path()).unwrap(), &files, Some(key));

    compare("key").unwrap();
    assert!(matches!(compare("other"), Err(Error::Conflict(_))));
}

#[test]
fn only_a_rollback_replaces_a_changed_file_and_keeps_it() {
    let root = directory(&[]);
    for text in ["first", "second"] {
        seed(&root, &[("a", text)]).unwrap();
    }
    let compare = || {
        let files = BTreeMap::from([("project/a".into(), "another hash".to_owned())]);
        seeds::compare(&Claim::lock(root.path()).unwrap(), &files, None)
    };
    compare().unwrap();
    write(&root, "project/a", "the service's");
    assert!(matches!(compare(), Err(Error::Conflict(_))));
    seed(&root, &[("a", "third")]).unwrap_err();

    for version in ["first", "second"] {
        seed(&root, &[("a", version)]).unwrap();
        assert_eq!(read(&root, "project/a"), version);
        write(&root, "project/a", "the service's next");
    }
    let directory = root.path().join(".coracle");
    let state =
        coracle_host::deep_walk::walk(&directory, |_| true).map(|entry| entry.unwrap().path());
    let kept: Vec<String> = state
        .filter_map(|path| fs::read_to_string(path).ok())
        .collect();
    for text in ["the service's", "the service's next"] {
        assert!(kept.iter().any(|kept| kept == text), "{text}");
    }
}

#[test]
fn a_file_replaces_only_an_empty_directory() {
    let root = directory(&[("project/full/data", "")]);
    fs::create_dir(root.path().join("project/empty")).unwrap();

    seed(&root, &[("empty", "1")]).unwrap();

    assert_eq!(read(&root, "project/empty"), "1");
    assert!(matches!(
        seed(&root, &[("full", "1")]),
        Err(Error::Conflict(_))
    ));
}

#[test]
fn any_version_can_follow_an_interrupted_seed() {
    for next in ["1", "2", "3"] {
        let root = directory(&[]);
        seed(&root, &[("a", "1"), ("z", "1")]).unwrap();
        // It fails between `a` and `z`, because `m` is no directory.
        seed(&root, &[("a", "2"), ("m", ""), ("m/m", ""), ("z", "2")]).unwrap_err();
        assert_eq!(
            [read(&root, "project/a"), read(&root, "project/z")],
            ["2", "1"]
        );

        seed(&root, &[("a", next), ("z", next)]).unwrap();
        assert_eq!(
            [read(&root, "project/a"), read(&root, "project/z")],
            [next, next]
        );
    }
}

#[test]
fn links_in_the_claim_are_not_followed() {
    let image = directory(&[("a", "1")]);
    for link in [
        ".coracle",
        "volumes",
        VOLUME,
        "project",
        "project/d",
        "project/d/a",
    ] {
        let root = directory(&[]);
        let outside = directory(&[]);
        let path = root.path().join(link);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        symlink(outside.path(), path).unwrap();

        let result = fill(&root, &image).and_then(|()| seed(&root, &[("d/a", "1")]));

        assert!(
            matches!(result, Err(Error::NotADirectory(_) | Error::Conflict(_))),
            "{link}"
        );
        assert!(claim::is_empty(outside.path()).unwrap(), "{link}");
    }
}

#[test]
fn an_import_keeps_modes_links_and_pipes() {
    let long = "n".repeat(200);
    let source = directory(&[(&long, "text")]);
    let at = |name: &str| source.path().join(name);
    crate::volumes::set_mode(&at(&long), 0o4640).unwrap();
    fs::hard_link(at(&long), at("hard")).unwrap();
    symlink("/nowhere", at("soft")).unwrap();
    nix::unistd::mkfifo(&at("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    std::os::unix::net::UnixListener::bind(at("socket")).unwrap();
    let root = directory(&[]);

    receive(&root, false, &pack(source.path())).unwrap();

    let hard = stat(&root, "volumes/v/hard").unwrap();
    assert_eq!((hard.nlink(), hard.mode(), hard.len()), (2, 0o104_640, 4));
    assert!(stat(&root, "volumes/v/soft").unwrap().is_symlink());
    assert!(stat(&root, "volumes/v/pipe").unwrap().file_type().is_fifo());
    assert!(stat(&root, "volumes/v/socket").is_none());
}

#[test]
fn a_cut_or_torn_import_leaves_nothing() {
    let source = directory(&[("a", "1"), ("b", "2")]);
    let tree = Tree::scan(source.path()).unwrap();
    let whole = pack(source.path());
    write(&source, "a", "changed");
    let mut torn = Vec::new();
    assert!(matches!(
        tree.pack(&mut torn),
        Err(coracle_tree_archive::Error::SourceChanged(_))
    ));

    // Two empty blocks follow the last entry.
    let cuts = (0..whole.len() - 1024)
        .step_by(256)
        .map(|end| &whole[..end]);
    for stream in cuts.chain([torn.as_slice()]) {
        let root = directory(&[]);
        receive(&root, false, stream).unwrap_err();
        assert!(stat(&root, VOLUME).is_none() && stat(&root, ".coracle/staging").is_none());
    }
}

#[test]
fn an_import_never_destroys_data() {
    let root = directory(&[("volumes/v/a", "old")]);
    let source = directory(&[("a", "new")]);
    let stream = pack(&source.path().join("a"));

    assert!(matches!(
        receive(&root, false, &stream),
        Err(Error::HasData(_))
    ));
    assert_eq!(
        receive(&root, true, &stream).unwrap(),
        Some("replaced/1".into())
    );
    assert_eq!(
        receive(&root, true, &stream).unwrap(),
        Some("replaced/2".into())
    );

    assert_eq!(read(&root, VOLUME), "new");
    assert_eq!(read(&root, "replaced/1/a"), "old");
}

#[test]
fn seeds_that_repeat_a_volume_are_limited() {
    let volume = directory(&[("..data/file", &"a".repeat(1 << 20))]);
    let source = |number: u8| SeedSource {
        seed: Seed {
            directory: number.to_string(),
            ..Seed::default()
        },
        volume: Some(volume.path().to_owned()),
    };
    let sources: Vec<_> = (0..17).map(source).collect();

    assert_eq!(seeds::read(&sources[..8]).unwrap().len(), 8);
    assert!(matches!(seeds::read(&sources), Err(Error::SeedsTooLarge)));
}

#[test]
fn a_file_does_not_get_the_mode_of_the_directory_that_it_replaced() {
    let root = directory(&[]);
    seed(&root, &[]).unwrap();
    fs::remove_dir(root.path().join("project")).unwrap();
    write(&root, "project", "container");
    let before = stat(&root, "project").unwrap().mode();

    let permissions = Permissions {
        owner: user(),
        mode: 0o2775,
    };
    let sources = Sources::from([(
        "project".into(),
        Source {
            bytes: None,
            permissions,
        },
    )]);
    seeds::copy(&Claim::lock(root.path()).unwrap(), "web", &sources, user()).unwrap();

    assert_eq!(stat(&root, "project").unwrap().mode(), before);
}

#[test]
fn a_copy_follows_the_deletion_of_its_source_unless_a_service_has_changed_it() {
    let root = directory(&[("project/written", "service")]);
    seed(&root, &[("site", "1"), ("changed", "1"), ("stays", "1")]).unwrap();
    write(&root, "project/changed", "service");

    seed(&root, &[("stays", "1")]).unwrap();
    assert!(stat(&root, "project/site").is_none());
    assert_eq!(
        ["changed", "written", "stays"].map(|name| read(&root, &format!("project/{name}"))),
        ["service", "service", "1"]
    );
    assert_eq!(
        root.path()
            .join(".coracle/deleted")
            .read_dir()
            .unwrap()
            .count(),
        1
    );

    seed(&root, &[("site", "1"), ("stays", "1")]).unwrap();
    assert_eq!(read(&root, "project/site"), "1");
}

#[test]
fn a_source_that_was_deleted_under_an_earlier_release_keeps_its_copy() {
    let root = directory(&[]);
    seed(&root, &[("data", "1")]).unwrap();
    let mut records: serde_json::Value =
        serde_json::from_str(&read(&root, ".coracle/seeds.json")).unwrap();
    records
        .as_object_mut()
        .unwrap()
        .remove("following")
        .unwrap();
    write(&root, ".coracle/seeds.json", &records.to_string());

    seed(&root, &[]).unwrap();
    assert_eq!(read(&root, "project/data"), "1");
}

#[test]
fn a_service_with_older_sources_leaves_a_new_file_alone() {
    let root = directory(&[]);
    seed(&root, &[("old", "1"), ("new", "1")]).unwrap();
    let records = read(&root, ".coracle/seeds.json");
    write(
        &root,
        ".coracle/seeds.json",
        &records.replace("\"web\"", "\"worker\""),
    );

    seed(&root, &[("old", "1")]).unwrap();
    assert_eq!(read(&root, "project/new"), "1");
}

#[test]
fn an_export_has_data_or_is_empty() {
    let root = directory(&[("volumes/v/deep/f", "1"), ("project/mount-point", "")]);
    symlink("/etc", root.path().join("project/link")).unwrap();
    let export = |path: &str| {
        let mut stream = Vec::new();
        import::send(root.path(), Path::new(path), &mut stream).map(|()| stream)
    };
    for path in ["project/mount-point", "project/link", "project/missing"] {
        assert!(export(path).unwrap().is_empty(), "{path}");
    }
    export("project/link/passwd").unwrap_err();

    let target = directory(&[]);
    assert!(
        coracle_tree_archive::unpack(export(VOLUME).unwrap().as_slice(), target.path()).unwrap()
    );
    assert_eq!(read(&target, "content/deep/f"), "1");
}

/// Gives the service new volumes without a name.
fn renew(root: &TempDir, service: &str) -> Option<PathBuf> {
    let stream = pack(directory(&[]).path());
    let path = Path::new("anonymous").join(service);
    import::receive(root.path(), &path, true, stream.as_slice()).unwrap()
}

#[test]
fn nothing_is_kept_of_empty_volumes_without_a_name() {
    let root = directory(&[("anonymous/db/data/deep/empty-file", "")]);
    fs::create_dir_all(root.path().join("anonymous/web/cache/deep")).unwrap();

    assert_eq!(renew(&root, "web"), None);
    assert!(stat(&root, "anonymous/web/cache").is_none() && stat(&root, "replaced").is_none());
    assert_eq!(renew(&root, "db"), Some("replaced/1".into()));
}

#[test]
fn old_volumes_without_a_name_go_only_with_the_claim() {
    let root = directory(&[("anonymous/web/v/a", "old"), ("volumes/v/a", "named")]);
    renew(&root, "web");
    let other_data = |volumes: &[&str]| {
        let arguments = [&[ONLY_BESIDE_DATA], volumes].concat();
        match down::delete_volumes(root.path(), &arguments).unwrap() {
            Remainder::Data(path) => Some(path),
            Remainder::Copies(_) => None,
        }
    };

    assert_eq!(other_data(&ALL_VOLUMES), None);
    assert_eq!(other_data(&["anonymous/web", VOLUME]), None);
    assert_eq!(read(&root, "volumes/v/a"), "named");

    assert_eq!(
        other_data(&["anonymous/db", VOLUME]).unwrap(),
        "replaced/1/v/a"
    );
    write(&root, "project/own", "data");
    assert_eq!(other_data(&ALL_VOLUMES).unwrap(), "project/own");
    assert_eq!(read(&root, "replaced/1/v/a"), "old");
}

#[test]
fn a_reused_number_has_the_origin_of_its_new_data() {
    let root = directory(&[
        ("anonymous/web/v/a", "1"),
        ("volumes/v/a", "2"),
        ("replaced/10/a", "3"),
    ]);
    let listed = || {
        let found = replaced::list(root.path()).unwrap().into_iter();
        Vec::from_iter(found.map(|entry| (entry.is_unnamed_volume(), entry.path)))
    };
    let unknown = (false, "replaced/10".to_owned());

    renew(&root, "web");
    assert_eq!(listed(), [(true, "replaced/1".to_owned()), unknown.clone()]);

    // As an earlier release would take the number.
    down::delete_volumes(root.path(), &["replaced/1"]).unwrap();
    std::fs::create_dir(root.path().join("replaced/1")).unwrap();
    assert_eq!(
        listed(),
        [(false, "replaced/1".to_owned()), unknown.clone()]
    );

    down::delete_volumes(root.path(), &["replaced/1"]).unwrap();
    receive(&root, true, &pack(directory(&[]).path())).unwrap();
    assert_eq!(listed(), [(false, "replaced/1".to_owned()), unknown]);
}
