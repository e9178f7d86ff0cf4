//! The leader drains and reboots nodes, and an administrator reaches their hosts. `cross/system/reboots.sh` has real reboots.

use crate::common::background::Background;
use crate::common::host::require_programs;
use crate::common::{CommandResult, TestNode, coracle, eventually, seen, wait_for_output};
use crate::console::browser::Browser;
use crate::lab::Lab;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

tests![
    a_maintenance_outlasts_its_client_and_its_leader,
    boards_reboot_in_turn_and_only_when_they_can_return,
];

/// All pods start on NODE, and the budget holds `web` there.
const APPLICATIONS: &str = r"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: c, image: coracle.local/hello}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {maxUnavailable: 0, selector: {matchLabels: {app: web}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes}
spec:
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      volumes: [{name: v, persistentVolumeClaim: {claimName: notes}}]
      containers: [{name: c, image: coracle.local/hello, volumeMounts: [{name: v, mountPath: /v}]}]
---
apiVersion: v1
kind: Pod
metadata: {name: bare}
spec: {nodeName: NODE, containers: [{name: c, image: coracle.local/hello}]}
";

/// It may call the path, and lacks the rights for the steps.
const CLERK: &str = r"
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: clerk}
rules:
- {nonResourceURLs: [/coracle/maintenance, /coracle/maintenance/*], verbs: ['*']}
- {apiGroups: [''], resources: [nodes, pods, nodes/proxy], verbs: [get, list, patch]}
- {apiGroups: [''], resources: [configmaps], verbs: [create, get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: clerk}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: clerk}
subjects: [{kind: User, name: clerk}]
";

fn call(node: &TestNode, line: &str) -> CommandResult {
    node.coracle(&line.split(' ').collect::<Vec<_>>())
}

fn start(node: &TestNode, line: &str) -> Background {
    let mut command = coracle();
    command.env("KUBECONFIG", node.kubeconfig());
    Background::start(command.args(line.split(' ')))
}

fn is_cordoned(asked: &TestNode, name: &str) -> bool {
    let path = "--output=jsonpath={.spec.unschedulable}";
    asked.kubectl(&["get", "node", name, path]).must().stdout == "true"
}

fn start_applications(lab: &Lab, on: usize) {
    let (node, name) = (&lab.nodes[0], &lab.nodes[on].name);
    let others = format!("--selector=kubernetes.io/hostname!={name}");
    node.kubectl(&["cordon", &others]).must();
    node.apply(&APPLICATIONS.replace("NODE", name));
    for deployment in ["deployment/web", "deployment/notes"] {
        node.kubectl(&["rollout", "status", deployment]).must();
    }
    node.kubectl(&["uncordon", &others]).must();
}

fn a_maintenance_outlasts_its_client_and_its_leader() {
    let mut lab = Lab::cluster(3, 0);
    let leader = lab.await_voters(0, 3);
    let (drained, asked) = ((leader + 1) % 3, (leader + 2) % 3);
    start_applications(&lab, drained);
    let (node, name) = (&lab.nodes[asked], lab.nodes[drained].name.clone());
    let order = format!("node maintenance {name}");

    node.apply(CLERK);
    call(node, &format!("{order} --force --as=clerk"))
        .must_fail_with("cannot create pods/eviction");
    let as_clerk = |command: &str| call(node, &format!("{command} -n kube-system --as=clerk"));
    for record in ["coracle-maintenance", "coracle-backup", "coracle-restore"] {
        as_clerk(&format!("create configmap {record} --from-literal=a=b"))
            .must_fail_with("change this record");
    }
    as_clerk("create configmap election --from-literal=a=b").must();
    as_clerk("label configmap election coracle.dev/volume-replacement=")
        .must_fail_with("change this record");
    call(node, &format!("node doctor {name} --as=clerk")).must_fail_with("nodes/proxy");
    call(node, &format!("node reboot {name}")).must_fail_with("nothing would start it again");
    call(node, &order).must_fail_with("Pod default/bare would be lost");
    call(node, &format!("{order} --dry-run"))
        .must_say("Deployment default/web moves")
        .must_say(&format!(
            "Deployment default/notes stops with {name}, because no other node"
        ));
    assert!(!is_cordoned(node, &name));

    let client = start(node, &format!("{order} --force"));
    wait_for_output(|| call(node, "node maintenance"), &["disruption budget"]);
    drop(client);
    lab.nodes[leader].kill_hard();
    let node = &lab.nodes[asked];
    // The dead node still counts as ready, and must get no pod.
    assert!(eventually(|| node
        .kubectl(&["cordon", &lab.nodes[leader].name])
        .ok));
    assert!(eventually(|| node
        .kubectl(&["delete", "pdb/web", "--ignore-not-found"])
        .ok));
    wait_for_output(
        || call(node, "node maintenance"),
        &["not safe", "lose their quorum"],
    );

    lab.nodes[leader].up();
    let node = &lab.nodes[asked];
    wait_for_output(
        || call(node, "node maintenance"),
        &["It is safe", "Deployment default/notes"],
    );
    let selector = format!("--field-selector=spec.nodeName={name}");
    let left = node
        .kubectl(&["get", "pods", "--output=name", &selector])
        .must()
        .stdout;
    assert!(
        left.contains("bare") && left.contains("notes") && !left.contains("web"),
        "{left}"
    );

    lab.nodes[leader].kill_hard();
    let node = &lab.nodes[asked];
    wait_for_output(|| call(node, "node maintenance"), &["not safe"]);
    call(node, &format!("{order} --end")).must();
    assert!(!is_cordoned(node, &name));
    call(node, &format!("node reboot {name} --force")).must_fail_with("lose their quorum");
}

/// A node's own `/run`, boot ID and dpkg. Its programs find the stand-ins for systemd's first.
const OWN_HOST: &str = r#"mount -t tmpfs none /run && mkdir -p /run/systemd/system && ln -s "$FILES/updated" /run/reboot-required &&
    mount --bind "$FILES/boot_id" /proc/sys/kernel/random/boot_id && mount -t tmpfs none /var/lib && ln -s "$FILES" /var/lib/dpkg &&
    echo $$ > "$FILES/MainPID" && PATH="$FILES:$PATH""#;
const SYSTEMCTL: &str = r#"#!/bin/sh
case $1 in
  show) cat "$FILES/$4" ;;
  reboot) touch "$FILES/rebooting" ;;
  is-system-running) [ ! -e "$FILES/rebooting" ] || echo stopping ;;
esac
"#;

struct Host(tempfile::TempDir);

impl Host {
    fn give_to(node: &mut TestNode) -> Host {
        let host = Host(tempfile::tempdir().unwrap());
        for (name, script) in [
            ("systemctl", SYSTEMCTL),
            ("journalctl", "#!/bin/sh\necho the last $3 lines\n"),
        ] {
            fs::write(host.file(name), script).unwrap();
            fs::set_permissions(host.file(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
        fs::write(host.file("boot_id"), "first\n").unwrap();
        fs::write(host.file("UnitFileState"), "enabled\n").unwrap();

        node.own_mounts = Some(OWN_HOST);
        node.environment
            .push(("FILES", host.0.path().display().to_string()));
        host
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn is_rebooting(&self) -> bool {
        self.file("rebooting").exists()
    }

    fn lock_like_dpkg(&self) -> File {
        let file = File::create(self.file("lock-frontend")).unwrap();
        let whole = libc::flock {
            l_type: libc::F_WRLCK as _,
            l_whence: 0,
            l_start: 0,
            l_len: 0,
            l_pid: 0,
        };
        fcntl(&file, FcntlArg::F_SETLK(&whole)).unwrap();
        file
    }

    fn boot(&self, node: &mut TestNode) {
        crate::common::power::forget_memory(node);
        fs::remove_file(self.file("rebooting")).unwrap();
        let before = fs::read_to_string(self.file("boot_id")).unwrap();
        fs::write(self.file("boot_id"), format!("after-{before}")).unwrap();
        node.up_unready();
    }
}

fn boards_reboot_in_turn_and_only_when_they_can_return() {
    let mut lab = Lab::new();
    let (server, agent) = (lab.add_node(), lab.add_node());
    let hosts = [server, agent].map(|number| Host::give_to(&mut lab.nodes[number]));
    fs::write(hosts[agent].file("updated"), "").unwrap();
    lab.nodes[server].up();
    lab.join(agent, server, &lab.token(&[]), "agent");
    lab.await_ready(agent);
    start_applications(&lab, agent);
    let node = &lab.nodes[server];
    let [server_name, name] = [server, agent].map(|number| lab.nodes[number].name.clone());
    node.kubectl(&["delete", "pdb/web"]).must();

    call(node, &format!("node logs {name} --tail=7")).must_say("the last 7 lines");
    call(node, &format!("node report {name}")).must_say("== Doctor ==");
    let doctor = call(node, &format!("node doctor {name}")).stdout;
    assert!(doctor.contains("clock"), "{doctor}");
    wait_for_output(
        || call(node, "status"),
        &[&format!("{name} needs a reboot")],
    );

    let lock = hosts[agent].lock_like_dpkg();
    call(node, "node reboot --all").must_fail_with("dpkg is installing");
    drop(lock);
    fs::write(hosts[agent].file("UnitFileState"), "disabled\n").unwrap();
    call(node, "node reboot --all").must_fail_with("systemctl enable");
    fs::write(hosts[agent].file("UnitFileState"), "enabled\n").unwrap();

    // The only server goes first. The command waits through its absence.
    let mut client = start(node, "node reboot --all");
    assert!(eventually(|| hosts[server].is_rebooting()));
    assert!(!hosts[agent].is_rebooting() && !is_cordoned(node, &name));
    lab.nodes[server].stop();
    hosts[server].boot(&mut lab.nodes[server]);

    assert!(eventually(|| hosts[agent].is_rebooting()));
    let node = &lab.nodes[server];
    let places = node.kubectl(&[
        "get",
        "pods",
        "--selector=app=web",
        "--output=jsonpath={..nodeName}",
    ]);
    assert_eq!(places.must().stdout, format!("{server_name} {server_name}"));
    lab.nodes[agent].stop();
    let node = &lab.nodes[server];
    call(node, "status").must_say("is being rebooted");
    node.kubectl(&["get", "node", &name, "--output=yaml"])
        .must_say("coracle.dev/reboots-until");
    hosts[agent].boot(&mut lab.nodes[agent]);

    assert!(eventually(|| client.has_ended()));
    assert!(client.0.wait().unwrap().success());
    let node = &lab.nodes[server];
    assert!(!is_cordoned(node, &server_name) && !is_cordoned(node, &name));
    assert!(!hosts.iter().any(Host::is_rebooting));
    assert!(eventually(|| seen(call(node, "status")).ok));
    assert_eq!(
        node.value("default", "pod/bare", "{.status.phase}"),
        "Running"
    );

    the_console_reboots_its_own_board(&mut lab, &hosts[server]);
}

/// The page is served by the only server.
fn the_console_reboots_its_own_board(lab: &mut Lab, host: &Host) {
    require_programs(&["chromium"]);
    let desk = lab.add_node();
    let browser = Browser::start(&lab.network_namespace(desk));
    browser.resize(1280, 800);
    browser.open(call(&lab.nodes[0], "console --admin").must().stdout.trim());
    for label in ["Nodes", &lab.nodes[0].name, "Reboot"] {
        browser.press(label);
    }
    browser.see(&format!("Reboot {}?", lab.nodes[0].name));
    browser.press("Reboot it");

    assert!(eventually(|| host.is_rebooting()));
    lab.nodes[0].stop();
    browser.see("No connection");
    host.boot(&mut lab.nodes[0]);
    browser.see("It is back");
    browser.see("Empty for maintenance");
    call(&lab.nodes[0], "node reboot").must();
}
