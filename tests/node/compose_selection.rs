//! Which services and volumes a verb of `coracle compose` changes.

use crate::busybox::IMAGE;
use crate::common::{CommandResult, TestNode, coracle, run};
use crate::shared;
use std::fs;
use std::process::Command;
use tempfile::TempDir;

tests![
    a_restart_repeats_no_service_of_another_profile,
    a_volume_that_has_left_the_file_is_not_deleted,
    up_removes_only_services_that_are_left_out,
    an_import_needs_a_service_that_mounts_it,
    the_flag_pull_replaces_no_container,
    up_fails_if_a_dependency_of_a_dependency_has_failed,
];

pub struct Project {
    name: &'static str,
    directory: TempDir,
}

impl Project {
    pub fn new(name: &'static str, services: &[(&str, &str)]) -> Project {
        let directory = tempfile::tempdir().expect("temporary directory");
        let project = Project { name, directory };
        project.write(services);
        project
    }

    /// Each service has a name, and keys in YAML's flow style that override those of a sleeping container.
    pub fn write(&self, services: &[(&str, &str)]) {
        let mut lines = vec![
            format!("name: {}", self.name),
            format!(
                "x-base: &base {{image: '{IMAGE}', command: sleep 3600, stop_grace_period: 1s}}"
            ),
            "networks: {fixed: {ipam: {config: [{subnet: 172.28.0.0/24}]}}}".to_owned(),
            "volumes: {old: {}, new: {}}\nservices:".to_owned(),
        ];
        for (name, keys) in services {
            lines.push(format!("  {name}: {{<<: *base, {keys}}}"));
        }
        fs::write(self.directory.path().join("compose.yaml"), lines.join("\n"))
            .expect("Compose file");
    }

    pub fn command(&self, node: &TestNode, line: &str) -> Command {
        let file = format!("--file={}/compose.yaml", self.directory.path().display());
        let mut command = coracle();
        command.env("KUBECONFIG", node.kubeconfig());
        command.args(["compose", &file]).args(line.split(' '));
        command
    }

    pub fn run(&self, line: &str) -> CommandResult {
        run(&mut self.command(&shared(), line))
    }

    pub fn pod_of(&self, service: &str) -> String {
        self.run(&format!("ps -aq {service}")).must().stdout
    }

    pub fn remove(self) {
        self.run("--profile * down -v --binds").must();
    }
}

fn a_restart_repeats_no_service_of_another_profile() {
    let services = [
        ("app", ""),
        ("restore", "profiles: [tools], command: 'true'"),
    ];
    let project = Project::new("compose-profiles", &services);
    project.run("up -d app restore").must();
    let restarts = |expected| {
        let counts = "{.items[*].status.containerStatuses[0].restartCount}";
        shared().wait_for("compose-profiles", "pods", counts, expected);
    };
    let app = project.pod_of("app");

    project.run("restart").must();
    restarts("1 0");
    project.run("--profile tools restart").must();
    restarts("2 1");
    assert_eq!(project.pod_of("app"), app);
    project.remove();
}

fn a_volume_that_has_left_the_file_is_not_deleted() {
    let project = Project::new(
        "compose-renamed",
        &[("app", "volumes: [old:/old, new:/new]")],
    );
    project.run("up -d").must();
    project.run("exec app touch /old/a /new/b").must();

    project.write(&[("app", "volumes: [new:/new]")]);
    project.run("down -v").must_say("volumes/old/a");

    project.write(&[("app", "volumes: [old:/old, new:/new]")]);
    project.run("up -d").must();
    assert_eq!(
        project.run("exec app find /old /new -type f").must().stdout,
        "/old/a\n"
    );
    project.remove();
}

fn up_removes_only_services_that_are_left_out() {
    let guest = ("guest", "profiles: [more], network_mode: service:app");
    let project = Project::new("compose-without", &[("app", ""), ("admin", ""), guest]);
    project.run("--profile more up -d").must();

    project.run("up -d").must();
    project.run("exec guest true").must();
    project
        .run("--profile more up -d --without admin --without guest")
        .must();
    assert_eq!(project.run("ps -a --services").must().stdout, "app\n");
    project.remove();
}

fn an_import_needs_a_service_that_mounts_it() {
    let project = Project::new(
        "compose-unmounted",
        &[("app", "volumes: [./page:/page:ro]")],
    );
    let page = project.directory.path().join("page");
    fs::write(&page, "text").expect("file");

    let import = format!("import {} ./page", page.display());
    project.run(&import).must_fail_with("no service mounts");
    project.run(&format!("{import} --claim-path ./page")).must();
    project.remove();
}

fn the_flag_pull_replaces_no_container() {
    let absent = ("absent", "image: test.local/absent");
    let project = Project::new("compose-pull", &[("app", ""), absent]);
    project.run("up -d app").must();
    let pod = project.pod_of("app");

    project.run("up -d --pull never app").must();
    assert_eq!(project.pod_of("app"), pod);
    project
        .run("up -d --pull never")
        .must_fail_with("has no image test.local/absent");
    project.remove();
}

fn up_fails_if_a_dependency_of_a_dependency_has_failed() {
    let services = [
        ("setup", "command: 'false'"),
        (
            "api",
            "depends_on: {setup: {condition: service_completed_successfully}}",
        ),
        ("web", "depends_on: [api]"),
    ];
    let project = Project::new("compose-chain", &services);
    for line in ["up -d", "up -d --no-deps --wait-timeout 60 web"] {
        project.run(line).must_fail_with("setup exited with code 1");
    }
    project.remove();
}
