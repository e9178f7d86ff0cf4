//! The data of a Compose project: files of the image, files of the project's directory, and imports.

use crate::common::background::Background;
use crate::common::{CommandResult, TestNode, busybox, eventually, wait_for_output};
use crate::compose_selection::Project;
use crate::volumes::{apply, wait_inside};
use crate::{namespace, shared};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::{PermissionsExt, lchown, symlink};
use std::path::Path;

tests![
    a_claim_gets_the_files_of_image_and_project,
    an_import_keeps_owners_and_overwrites_nothing,
    down_with_volumes_keeps_the_data_of_binds,
    old_volumes_without_a_name_are_pruned_or_go_with_the_claim,
    a_killed_cp_loses_no_files,
    up_stops_if_it_cannot_see_where_the_data_is,
    mounts_are_those_of_docker_or_refused,
];

const SPACE: &str = "compose-data";
const IMAGE: &str = "test.local/compose-data:1";

/// Creates a pod whose seed has one file with this text.
fn start(node: &TestNode, name: &str, text: &str, is_read_only: bool) {
    let options = json!({"containers": {"main": {
        "service": "main",
        "user": "sailor",
        "filledFromImage": ["/bin"],
        "imageVolumes": "anonymous/main",
        "seeds": [{"volume": "seed", "directory": "project", "directories": {"": 0o755, "empty": 0o700}}],
    }}});
    let mount = |path: &str, sub_path: &str| -> Value {
        json!({"name": "data", "mountPath": path, "subPath": sub_path})
    };
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"file": text}});
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "annotations": {"coracle.dev/compose": options.to_string()}},
        "spec": {
            "terminationGracePeriodSeconds": 0,
            "volumes": [
                {"name": "data", "persistentVolumeClaim": {"claimName": "data", "readOnly": is_read_only}},
                {"name": "seed", "secret": {"secretName": name}},
            ],
            "containers": [{
                "name": "main",
                "image": IMAGE,
                "volumeMounts": [mount("/bin", "volumes/bin"), mount("/app", "project")],
            }],
        },
    });
    apply(
        node,
        SPACE,
        &json!({"apiVersion": "v1", "kind": "List", "items": [secret, pod]}).to_string(),
    );
}

#[track_caller]
fn expect_refusal(node: &TestNode, name: &str, expected: &str) {
    let mut message = String::new();
    let is_shown = eventually(|| {
        message = node.value(
            SPACE,
            &format!("pod/{name}"),
            "{.status.containerStatuses[0].state.waiting.message}",
        );
        message.contains(expected)
    });
    assert!(is_shown, "{message}");
    node.kubectl(&["-n", SPACE, "delete", "pod", name]).must();
}

fn a_claim_gets_the_files_of_image_and_project() {
    let node = namespace(SPACE);
    let archive = tempfile::NamedTempFile::new().expect("temporary file");
    busybox::write_archive_with_volumes(archive.path(), IMAGE, &["/tmp", "/app/inner"], &[]);
    node.coracle(&["image", "import", &archive.path().to_string_lossy()])
        .must();
    apply(
        &node,
        SPACE,
        &crate::claims::claim("data", "accessModes: [ReadWriteOnce]"),
    );

    start(&node, "read-only", "1", true);
    expect_refusal(&node, "read-only", "Read-only file system");

    // The shell itself comes from the filled volume.
    start(&node, "first", "1", false);
    let script = "echo kept > /tmp/f && touch /app/empty/f && grep -c /app/inner /proc/mounts && cat /app/file";
    wait_inside(&node, SPACE, "first", script, "1\n1");

    start(&node, "second", "2", false);
    wait_inside(
        &node,
        SPACE,
        "second",
        "cat /tmp/f /app/file && echo own > /app/file",
        "kept\n2",
    );

    start(&node, "third", "3", false);
    expect_refusal(&node, "third", "./file changed both");
    wait_inside(&node, SPACE, "second", "cat /app/file", "own\n");
}

fn compose(node: &TestNode, file: &Path, arguments: &[&str]) -> CommandResult {
    node.coracle(&[&["compose", "-f", &file.to_string_lossy()], arguments].concat())
}

fn down_with_volumes_keeps_the_data_of_binds() {
    let node = shared();
    let directory = tempfile::tempdir().expect("temporary directory");
    let file = directory.path().join("compose.yaml");
    // It ignores SIGTERM, so only `-t` stops it in time.
    let service = json!({
        "image": busybox::IMAGE,
        "command": ["sh", "-c", "trap '' TERM; sleep 3600"],
        "stop_grace_period": "1h",
        "volumes": ["db:/db", "/unnamed", "./data:/data"],
    });
    let project =
        json!({"name": "compose-down", "services": {"app": service}, "volumes": {"db": {}}});
    fs::write(&file, project.to_string()).expect("Compose file");
    fs::create_dir(directory.path().join("data")).expect("directory");
    let seed = directory.path().join("data/seed");
    fs::write(&seed, "1\n").expect("file");

    let by_name = |line: &str| {
        let words = ["compose", "-p", "compose-down"]
            .into_iter()
            .chain(line.split(' '));
        node.coracle(&words.collect::<Vec<_>>())
    };
    let up_and_run = |script| {
        compose(&node, &file, &["up", "-d", "--binds=copied"]).must();
        compose(&node, &file, &["exec", "app", "sh", "-ec", script])
            .must()
            .stdout
    };

    up_and_run("touch /db/a /unnamed/a; mkdir /data/empty");
    // An unchanged copy goes only if its source is at hand.
    by_name("down -v -t 0").must_say("./data/seed");
    let events = node
        .kubectl(&["get", "events", "-n", "compose-down"])
        .must()
        .stdout;
    assert_eq!(events.matches("Created pod: app-").count(), 1, "{events}");
    fs::remove_file(&seed).expect("file");
    compose(&node, &file, &["down", "-v"]).must_say("./data/seed");
    fs::write(&seed, "1\n").expect("file");
    compose(&node, &file, &["down", "-v"]).must_say("Deleted claim");

    up_and_run("touch /db/a /unnamed/a; echo 2 >/data/seed");
    by_name("stop -t 1").must();
    by_name("down").must();
    by_name("down -v").must_say("./data/seed");

    let script = "ls /db; ls /unnamed; cat /data/seed; echo 1 >/data/seed; touch /data/new";
    assert_eq!(up_and_run(script), "2\n");
    by_name("down -v -t 1").must_say("./data/new");

    by_name("down -v --binds").must_say("Deleted claim");
}

fn old_volumes_without_a_name_are_pruned_or_go_with_the_claim() {
    let project = Project::new("compose-prune", &[("app", "volumes: [new:/new, /unnamed]")]);
    let renews = |line: &str| {
        let messages = project.run(line).must().stderr;
        messages.contains("as replaced/1;") && messages.contains("coracle compose prune")
    };
    project.run("up -d").must();
    project.run("exec app touch /new/a /unnamed/old").must();

    assert!(renews("up --no-start -V"));
    let old = tempfile::tempdir().expect("temporary directory");
    let export = format!("export replaced/1 {}/old", old.path().display());
    project.run(&export).must();
    assert!(old.path().join("old/unnamed/old").exists());

    // An empty volume leaves nothing, and pruning needs no stop.
    project.run("up -d").must();
    project.run("up -d -V --force-recreate").must();
    let asked = project.run("prune").must_fail_with("Confirm with --force");
    assert_eq!(asked.stdout.matches("anonymous/app").count(), 1);
    project.run("prune --force").must();

    // The number is free again.
    project.run("exec app touch /unnamed/old").must();
    project.run("down").must();
    assert!(renews("up -d"));
    project.run("exec app ls /new/a").must();
    project.run("down -v").must_say("Deleted claim");
}

fn a_killed_cp_loses_no_files() {
    // It is a file outside volumes, and keeps a copy going until the test kills it.
    const TAR: &str =
        "#!/bin/sh\ncase \"$*\" in *endless*) sleep 3600;; esac\nexec busybox tar \"$@\"\n";
    let (node, space) = (shared(), "compose-cp");
    let project = Project::new(space, &[("app", "")]);
    let directory = tempfile::tempdir().expect("temporary directory");
    let tar = directory.path().join("tar");
    fs::write(&tar, TAR).expect("file");
    fs::set_permissions(&tar, fs::Permissions::from_mode(0o755)).expect("mode");

    let running = |verb: &str| {
        let selectors = [
            "-lcoracle.dev/compose-copies-for",
            "--field-selector=status.phase=Running",
        ];
        node.kubectl(&[&["-n", space, verb, "pods"], selectors.as_slice()].concat())
    };
    let kill_a_copy = || {
        let line = format!("cp app:/endless {}/copy", directory.path().display());
        let _copy = Background::start(&mut project.command(&node, &line));
        wait_for_output(|| running("get"), &["Running"]);
    };
    let start_with_files = || {
        project.run("start").must();
        project.run("exec app cat /bin/tar").must_say("endless");
    };

    project.run("create").must();
    project
        .run(&format!("cp {} app:/bin/tar", tar.display()))
        .must();
    kill_a_copy();
    running("delete").must();
    kill_a_copy();
    start_with_files();

    project.run("stop").must();
    kill_a_copy();
    running("delete").must();
    start_with_files();
    project.remove();
}

fn an_import_keeps_owners_and_overwrites_nothing() {
    let node = shared();
    let directory = tempfile::tempdir().expect("temporary directory");
    let file = directory.path().join("compose.yaml");
    let service =
        json!({"image": busybox::IMAGE, "stop_grace_period": "1s", "volumes": ["db:/db"]});
    let project =
        json!({"name": "compose-import", "services": {"db": service}, "volumes": {"db": {}}});
    fs::write(&file, project.to_string()).expect("Compose file");

    let source = directory.path().join("_data");
    fs::create_dir(&source).expect("directory");
    fs::set_permissions(&source, fs::Permissions::from_mode(0o700)).expect("mode");
    fs::write(source.join("table"), vec![1; 2 << 20]).expect("file");
    symlink("table", source.join("link")).expect("link");
    for name in ["", "table", "link"] {
        lchown(source.join(name), Some(999), Some(70)).expect("owner");
    }
    let import = |target| compose(&node, &file, &["import", &source.to_string_lossy(), target]);

    import("other").must_fail_with("no service mounts a volume");
    import("db").must();
    import("db").must_fail_with("already has data");
    compose(&node, &file, &["up", "-d"]).must();
    import("db").must_fail_with("is running");

    let script = "stat -c '%u:%g %a' /db /db/link; stat -c '%u %s' /db/table";
    wait_inside(
        &node,
        "compose-import",
        "deploy/db",
        script,
        "999:70 700\n999:70 777\n999 2097152\n",
    );
    compose(&node, &file, &["down"]).must();
}

fn up_stops_if_it_cannot_see_where_the_data_is() {
    let node = shared();
    let directory = tempfile::tempdir().expect("temporary directory");
    let file = directory.path().join("compose.yaml");
    let service = json!({"image": busybox::IMAGE, "command": "true", "volumes": ["/data"]});
    let project = json!({"name": "compose-blind", "services": {"app": service}});
    fs::write(&file, project.to_string()).expect("Compose file");
    compose(&node, &file, &["up", "-d"]).must();

    // This user may do all that `up` needs, except to read volumes.
    let kubeconfig = directory.path().join("kubeconfig");
    fs::copy(node.kubeconfig(), &kubeconfig).expect("kubeconfig");
    let as_user = format!("--kubeconfig={}", kubeconfig.display());
    let kubectl = |line: &str| node.kubectl(&line.split(' ').collect::<Vec<_>>()).must();
    kubectl("-n compose-blind create serviceaccount user");
    kubectl(
        "create clusterrole compose-blind --verb=* --resource=ns,nodes,pvc,deploy,pods,svc,secrets,netpol",
    );
    kubectl(
        "create clusterrolebinding compose-blind --clusterrole=compose-blind --serviceaccount=compose-blind:user",
    );
    let token = kubectl("-n compose-blind create token user").stdout;
    kubectl(&format!(
        "{as_user} config set-credentials user --token={}",
        token.trim()
    ));
    kubectl(&format!(
        "{as_user} config set-context --current --user=user"
    ));

    compose(&node, &file, &["up", "--dry-run", &as_user])
        .must_fail_with("cannot find the node with the project's data");
    compose(&node, &file, &["down", "-v"]).must();
}

fn mounts_are_those_of_docker_or_refused() {
    const IMAGE: &str = "test.local/compose-mounts:1";
    let node = shared();
    let directory = tempfile::tempdir().expect("temporary directory");
    let archive = directory.path().join("image.tar");
    busybox::write_archive_with_volumes(&archive, IMAGE, &["/var/my-db"], &[]);
    node.coracle(&["image", "import", &archive.to_string_lossy()])
        .must();

    let file = directory.path().join("compose.yaml");
    let project = json!({"name": "compose-mounts", "volumes": {"media": {"name": "films"}}, "services": {
        "db": {"image": IMAGE, "stop_grace_period": "1s", "volumes": ["media:/media"], "tmpfs": "/t:noexec,mode=750"},
        "backup": {"image": IMAGE, "stop_grace_period": "1s", "volumes_from": ["db:ro"]},
    }});
    fs::write(&file, project.to_string()).expect("Compose file");
    let run = |line: &str| compose(&node, &file, &line.split(' ').collect::<Vec<_>>());
    run("up -d").must();

    run("exec db touch /var/my-db/rows").must();
    run("exec backup ls /var/my-db").must_say("rows");
    run("run --rm backup ls /var/my-db").must_say("rows");
    run("exec backup rm /var/my-db/rows").must_fail_with("Read-only");
    run("rm -fsv db").must_fail_with("service backup has the same volumes");

    run("exec db stat -c %a /t").must_say("750");
    run("exec db grep -w /t /proc/mounts").must_say("noexec");

    run("exec db ln -s rows /var/my-db/link").must();
    let copy = format!("cp db:/var/my-db {}/copy", directory.path().display());
    run(&copy).must_fail_with("lacks 1 links");

    // The name stays taken for as long as the data exists.
    run("down").must();
    run("-p compose-second create").must_fail_with("compose-mounts has a volume named films");
    run("down -v").must();
    run("-p compose-second up --dry-run").must();
}
