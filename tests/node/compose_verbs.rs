//! The verbs of `coracle compose`.

use crate::busybox::IMAGE;
use crate::common::wait_for_output;
use crate::namespace;
use serde_json::{Value, json};

tests![only_down_with_volumes_deletes_data];

fn only_down_with_volumes_deletes_data() {
    let node = namespace("compose-foreign");
    let directory = tempfile::tempdir().expect("temporary directory");
    let file = directory.path().join("compose.yaml");
    let project = json!({"name": "compose-verbs", "volumes": {"state": {}}, "services": {
        "setup": {
            "image": IMAGE,
            "command": ["sh", "-c", "echo run >>/state/runs; echo prepared"],
            "volumes": ["state:/state"],
        },
        "app": {
            "image": IMAGE,
            "command": ["sh", "-c", "trap exit TERM; sleep 3600 & wait"],
            "volumes": ["state:/state", format!("{}/bind:/bind", directory.path().display())],
            "depends_on": {"setup": {"condition": "service_completed_successfully"}},
        },
    }});
    std::fs::write(&file, project.to_string()).expect("Compose file");

    let compose = |flags: [&str; 2], line: &str| {
        let words = ["compose"].into_iter().chain(flags).chain(line.split(' '));
        node.coracle(&words.collect::<Vec<_>>())
    };
    let by_file = |line: &str| compose(["-f", &file.to_string_lossy()], line);
    let by_name = |line: &str| compose(["-p", "compose-verbs"], line);
    let runs = || {
        by_name("exec app cat /state/runs")
            .must()
            .stdout
            .lines()
            .count()
    };
    let is_listed = || by_name("ls").must().stdout.contains("compose-verbs");

    by_file("-p compose-foreign up -d").must_fail_with("does not belong");
    by_file("-p compose-foreign down -v").must_fail_with("does not belong");
    by_file("up --dry-run").must_say("app would be created");
    assert!(!is_listed());

    by_file(&format!(
        "up --wait --claim-path {}/bind",
        directory.path().display()
    ))
    .must_say("claim compose-verbs/data");
    by_name("exec -w /bind app touch kept").must();
    by_name("exec -e COLOR=red app env").must_say("COLOR=red");
    assert_eq!(by_name("exec -T app sh -c nosuchprogram").code, Some(127));
    wait_for_output(|| by_name("logs -n 1 setup"), &["setup-1  | prepared"]);
    assert_eq!(by_name("ps --services").must().stdout, "app\n");
    let row: Value =
        serde_json::from_str(&by_name("ps -a --format json setup").must().stdout).expect("JSON");
    assert_eq!(row.get("Status"), Some(&json!("Exited (0)")));

    // Only the ended service starts again, and the bind stays in the claim without the flag.
    let pod = by_name("ps -q app").must().stdout;
    by_file("up -d").must();
    assert_eq!(by_name("ps -q app").must().stdout, pod);
    wait_for_output(|| by_name("exec app cat /state/runs"), &["run\nrun\n"]);

    for (flag, warns) in [("--claim-path", false), ("--host-path", true)] {
        let line = format!("up --dry-run {flag} {}/bind", directory.path().display());
        let stderr = by_file(&line).must().stderr;
        assert_eq!(stderr.contains("no files of"), warns, "{stderr}");
    }

    let to_host = format!("up -d --host-path {}/bind", directory.path().display());
    by_file(&to_host).must_fail_with("Confirm with --yes");
    by_file("up -d --host-path /mistyped").must_fail_with("no service mounts");
    by_name("kill -s HUP setup").must_fail_with("no signal was sent");

    by_name("pause app").must();
    by_name("ps --format {{.Service}}={{.State}}").must_say("app=paused");
    by_name("exec app true").must_fail_with("is paused");
    node.coracle(&["status"])
        .must_fail_with("Service app is paused");

    // `setup` has the same volume.
    by_name("down -v --binds app").must_fail_with("all services share");
    by_name("down -v app").must();
    by_name("down").must_say("The data stays");
    assert_eq!(by_name("ps -a --services").must().stdout, "\n");
    by_file("up -d").must();
    assert_eq!(runs(), 3);

    by_name("down -v").must();
    by_file("up -d").must();
    assert_eq!(runs(), 1);
    by_name("exec app ls /bind").must_say("kept");

    let secret = |verb: &[&str]| {
        node.kubectl(&[&["-n", "compose-verbs"], verb, &["mine"]].concat())
            .must()
    };
    secret(&["create", "secret", "generic"]);
    by_name("down -v --binds").must_say("secrets/mine");
    secret(&["delete", "secret"]);
    by_name("down -v").must();
    assert!(!is_listed());
}
