//! The protections of a Compose file are obeyed, or refused before a container stops.

use crate::busybox::IMAGE;
use crate::common::{CommandResult, wait_for_output};
use crate::shared;
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;

tests![
    protections_are_obeyed,
    process_one_and_hooks_belong_to_the_service,
    what_the_node_rejects_stops_no_container,
    only_secrets_have_the_variables_of_commands,
    a_corrected_mount_asks_before_files_are_lost,
];

const PASSWORD: &str = "open $(sesame)";

struct Project {
    name: &'static str,
    directory: TempDir,
}

impl Project {
    fn start(name: &'static str, services: Value) -> Project {
        let directory = tempfile::tempdir().expect("temporary directory");
        let variables = format!("PASSWORD='{PASSWORD}'");
        fs::write(directory.path().join(".env"), variables).expect(".env");

        let project = Project { name, directory };
        project.write(services);
        project.run(&["up", "--wait", "--wait-timeout=120"]).must();
        project
    }

    /// A service sleeps unless it has a command.
    fn write(&self, mut services: Value) {
        for service in services.as_object_mut().expect("services").values_mut() {
            service["image"] = IMAGE.into();
            service["stop_grace_period"] = "1s".into();
            if service["command"].is_null() {
                service["command"] = "sleep 3600".into();
            }
        }
        let file = json!({"name": self.name, "services": services});
        fs::write(self.directory.path().join("compose.yaml"), file.to_string()).expect("file");
    }

    fn run(&self, words: &[&str]) -> CommandResult {
        let file = format!("--file={}/compose.yaml", self.directory.path().display());
        shared().coracle(&[&["compose", &file], words].concat())
    }

    fn shell(&self, service: &str, script: &str) -> CommandResult {
        self.run(&["exec", "-T", service, "sh", "-c", script])
    }

    fn output(&self, service: &str, script: &str) -> String {
        self.shell(service, script).must().stdout
    }

    fn remove(self) {
        self.run(&["down", "-v"]).must();
    }
}

fn protections_are_obeyed() {
    let services = json!({
        "alone": {
            "network_mode": "none", "logging": {"driver": "none"}, "pids_limit": 20, "oom_score_adj": 700,
            "hostname": "My_Box", "domainname": "example.org",
            "command": ["sh", "-c", "echo private; touch /tmp/said; exec sleep 3600"],
        },
        "vpn": {"dns": "127.0.0.1", "sysctls": ["net.ipv4.conf.all.src_valid_mark=1"]},
        "board": {"network_mode": "host", "hostname": "plex", "mem_limit": "64m"},
    });
    let project = Project::start("compose-protections", services);

    let links = project.output("alone", "ip -o link show up");
    assert!(
        links.contains(" lo:") && links.lines().count() == 1,
        "{links}"
    );
    let script = "cat /sys/fs/cgroup/pids.max /sys/fs/cgroup/pids/pids.max 2>/dev/null; cat /proc/1/oom_score_adj; hostname; hostname -f";
    assert_eq!(
        project.output("alone", script),
        "20\n700\nMy_Box\nMy_Box.example.org\n"
    );
    wait_for_output(|| project.shell("alone", "ls /tmp"), &["said"]);
    assert_eq!(project.run(&["logs", "alone"]).must().stdout, "");
    assert_eq!(project.output("board", "hostname"), "plex\n");

    // As much swap as memory. On v1 the figure has both, and is the least of the cgroup's and its parents'.
    let script = "cd /sys/fs/cgroup; cat memory.swap.max memory.oom.group || grep hierarchical_memsw memory/memory.stat";
    let swap = project.output("board", script);
    let expected = ["67108864\n0\n", "hierarchical_memsw_limit 134217728\n"];
    assert!(expected.contains(&swap.as_str()), "{swap}");

    assert_eq!(
        project.output("vpn", "cat /proc/sys/net/ipv4/conf/all/src_valid_mark"),
        "1\n"
    );
    let look_up = |name: &str| project.shell("vpn", &format!("nslookup -type=a {name}"));
    wait_for_output(|| look_up("vpn."), &["Name:"]);

    // Nothing listens on the service's own loopback, so its kernel counts the questions that go there.
    let refused = || project.output("vpn", "awk '/^Udp: [0-9]/ {print $3}' /proc/net/snmp");
    let before = refused();
    look_up("printer.example.").must_fail_with("SERVFAIL");
    assert_ne!(refused(), before);
    project.remove();
}

fn process_one_and_hooks_belong_to_the_service() {
    let report =
        "echo $$(id -u) $$PWD $$WORD $$(ip link set lo mtu 9000 && echo privileged) >> /run/hooks";
    let hooks = json!([
        {"command": ["sh", "-c", report]},
        {"command": ["sh", "-c", report], "user": "root", "privileged": true, "working_dir": "/etc", "environment": {"WORD": "own"}},
    ]);
    let service = json!({
        "init": true, "user": "1000:20", "read_only": true, "environment": {"WORD": "shared"},
        "tmpfs": ["/run:uid=1000,gid=20,mode=750"], "post_start": hooks,
        "command": ["sh", "-c", "trap 'echo reloaded' HUP; trap 'exit 7' TERM; echo begun; while :; do sleep 0.1; done"],
    });
    let project = Project::start("compose-init", json!({"app": service}));
    let logs = || project.run(&["logs", "app"]);

    assert_eq!(
        project.output("app", "stat -c '%u %g %a' /run; cat /run/hooks"),
        "1000 20 750\n1000 / shared\n0 /etc own privileged\n"
    );
    let script = "tr '\\0' '\\n' < /proc/1/environ | grep WORD; awk '/docker-init/ {print substr($4, 1, 2)}' /proc/mounts";
    assert_eq!(project.output("app", script), "WORD=shared\nro\n");

    wait_for_output(logs, &["begun"]);
    project.output("app", "echo job > /proc/1/fd/1; kill -HUP 1");
    wait_for_output(logs, &["job", "reloaded"]);

    // A zombie would keep its directory.
    let orphan = project.output("app", "sleep 3600 > /dev/null 2>&1 & echo $!");
    let orphan = orphan.trim();
    project.output("app", &format!("kill {orphan}"));
    let script = format!("test -e /proc/{orphan} || echo reaped");
    wait_for_output(|| project.shell("app", &script), &["reaped"]);

    // The container may end before this command does.
    project.shell("app", "kill 1");
    wait_for_output(|| project.run(&["ps", "-a"]), &["Exited (7)"]);
    project.remove();
}

fn what_the_node_rejects_stops_no_container() {
    let project = Project::start("compose-rejected", json!({"app": {}}));
    let pod = project.run(&["ps", "-q"]).must().stdout;

    let must_exist = json!({"type": "bind", "source": "/srv/missing", "target": "/data", "bind": {"create_host_path": false}});
    for (service, cause) in [
        (json!({"sysctls": ["net.ipv4.ip_froward=1"]}), "ip_froward"),
        (
            json!({"sysctls": ["net.ipv4.ip_forward=yes"]}),
            "Invalid argument",
        ),
        (json!({"cap_add": ["NET_ADMINS"]}), "unknown capability"),
        (json!({"security_opt": ["apparmor:missing"]}), "AppArmor"),
        (json!({"devices": ["/dev/net/missing"]}), "plugged in"),
        (json!({"volumes": [must_exist]}), "/srv/missing"),
        (json!({"platform": "linux/s390x"}), "platform"),
    ] {
        project.write(json!({"app": service}));
        project.run(&["up", "--dry-run"]).must_fail_with(cause);
        project.run(&["up", "-d"]).must_fail_with(cause);
    }
    assert_eq!(project.run(&["ps", "-q"]).must().stdout, pod);
    project.remove();
}

fn a_corrected_mount_asks_before_files_are_lost() {
    let with_volumes = |paths: &[&str]| json!({"app": {"volumes": paths}});
    let project = Project::start("compose-misspelt", with_volumes(&["/dtaa"]));
    project.output(
        "app",
        "mkdir -p /data/db /empty; echo precious > /data/db/file",
    );

    project.write(with_volumes(&["/data"]));
    project
        .run(&["up", "-d"])
        .must_fail_with("/data of app gets a mount");
    assert_eq!(project.output("app", "cat /data/db/file"), "precious\n");

    project.write(with_volumes(&["/dtaa", "/empty"]));
    project.run(&["up", "-d"]).must();
    project.remove();
}

fn only_secrets_have_the_variables_of_commands() {
    let save = |file: &str| {
        json!([
            "sh",
            "-c",
            format!("echo \"$$0\" > /tmp/{file}"),
            "${PASSWORD}"
        ])
    };
    let mut check = save("check");
    check.as_array_mut().expect("words").insert(0, "CMD".into());
    let service = json!({
        "command": ["sh", "-c", "echo '${PASSWORD}' > /tmp/command; exec sleep 3600"],
        "healthcheck": {"test": check, "interval": "1s"},
        "post_start": [{"command": save("hook")}],
    });
    let project = Project::start("compose-passwords", json!({"app": service}));

    let seen = project.output(
        "app",
        "cd /tmp; cat command check hook; env | grep sesame || true",
    );
    assert_eq!(seen, format!("{PASSWORD}\n").repeat(3));
    project
        .run(&["run", "-T", "app", "test", "sesame", "=", "sesame"])
        .must();

    let kinds = "deployments,replicasets,pods,services,configmaps,events";
    let readable = shared()
        .kubectl(&["get", kinds, "-n", project.name, "-o", "yaml"])
        .must()
        .stdout;
    assert!(!readable.contains("sesame"), "{readable}");

    // Whoever guesses the password can translate the project.
    let translated = project.run(&["config", "--objects"]).must().stdout;
    let checksum = translated
        .lines()
        .find(|line| line.contains("compose-checksum:"));
    let checksum = checksum.expect("a checksum").trim();
    assert!(!readable.contains(checksum), "{readable}");
    project.remove();
}
