//! Compose projects whose board dies.

use crate::busybox;
use crate::common::host::{Need, require};
use crate::common::{CommandResult, TestNode, eventually, seen, wait_for_output};
use crate::lab::Lab;
use std::fs;
use tempfile::TempDir;

tests![a_project_fails_over_unless_it_has_data_on_the_host];

/// Each service appends to one journal. `db` is slow to start, and `client` resolves its name only once.
const SHOP: &str = r"
name: shop
x-coracle: {replicated: 32Mi}
x-common: &common
  image: test.local/busybox:1
  volumes: ['journal:/v']
  stop_grace_period: 1s
services:
  db:
    <<: *common
    container_name: shop_db
    restart: always
    command: sh -c 'sleep 2; echo db >> /v/journal; exec httpd -f -h /etc'
    healthcheck: {test: 'wget -qO- http://127.0.0.1/mark', interval: 1s}
  migrate:
    <<: *common
    command: sh -c 'sleep 1; echo migrate >> /v/journal'
    depends_on: {db: {condition: service_healthy}}
  client:
    <<: *common
    command:
    - sh
    - -c
    - |
      address=`nslookup -type=a shop_db | awk '/^Name:/ {getline; print $$2}'`
      echo client >> /v/journal
      until wget -qO /tmp/mark http://$$address/mark; do sleep 0.2; done
      sync /v/journal /v
      echo `cat /v/journal` with `cat /tmp/mark`
      exec sleep 3600
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes: {journal: {}}
";

/// Its claim is replicated, so only the host's directory keeps it from moving.
const ALBUM: &str = r"
name: album
x-coracle: {replicated: 32Mi}
services:
  viewer:
    image: test.local/busybox:1
    volumes: ['PHOTOS:/photos']
    stop_grace_period: 1s
";

const VISITOR: &str = r"
apiVersion: v1
kind: Pod
metadata: {name: visitor, namespace: shop}
spec:
  nodeName: NODE
  restartPolicy: Never
  securityContext: {fsGroup: 7}
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
  - {name: main, image: 'test.local/busybox:1', command: ['true'], volumeMounts: [{name: data, mountPath: /data}]}
";

struct Project<'a> {
    server: &'a TestNode,
    directory: TempDir,
}

impl<'a> Project<'a> {
    fn new(server: &'a TestNode, text: &str) -> Project<'a> {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("compose.yaml"), text).unwrap();
        Project { server, directory }
    }

    fn compose(&self, line: &str) -> CommandResult {
        let file = self.directory.path().join("compose.yaml");
        let mut arguments = vec!["compose", "-f", file.to_str().unwrap()];
        arguments.extend(line.split(' '));
        self.server.coracle(&arguments)
    }
}

/// Points the image's tag on one node to an image with this `/etc/mark`.
fn import(server: &TestNode, node: &TestNode, mark: &str) {
    let archive = tempfile::NamedTempFile::new().unwrap();
    busybox::write_archive_marked(archive.path(), mark);
    let path = archive.path().to_str().unwrap();
    server
        .coracle(&["image", "import", path, "--node", &node.name])
        .must();
}

fn nodes_of(server: &TestNode, project: &str) -> String {
    let nodes = "-o=jsonpath={.items[*].spec.nodeName}";
    server
        .kubectl(&["get", "pods", "-n", project, nodes])
        .must()
        .stdout
}

fn a_project_fails_over_unless_it_has_data_on_the_host() {
    require(Need::ReplicatedVolumes);
    let lab = Lab::cluster_with(&["--fast-failover"], 1, 2);
    let [server, first, second] = &lab.nodes[..] else {
        unreachable!()
    };
    import(server, server, "the old image");
    import(server, first, "the old image");
    let photos = tempfile::tempdir().unwrap();
    let photos = photos.path().to_str().unwrap();

    // Both projects start on the first agent, and get their second copies on the other.
    server
        .kubectl(&["cordon", &server.name, &second.name])
        .must();
    let shop = Project::new(server, SHOP);
    let album = Project::new(server, &ALBUM.replace("PHOTOS", photos));
    let on_board = format!(
        "--data-dir {} up -d --wait-timeout 60",
        first.data_dir().display()
    );
    let pinned = format!("pinned to node {} by {photos}", first.name);
    album.compose(&on_board).must_say(&pinned);
    shop.compose("up -d --wait-timeout 60").must();
    server.kubectl(&["uncordon", &second.name]).must();
    let await_client = |text| wait_for_output(|| shop.compose("logs client"), &[text]);
    await_client("db migrate client with the old image");
    assert!(eventually(|| {
        let volumes = server.coracle(&["volume", "ls"]).stdout;
        volumes.matches(" 2/2 ").count() == 2
    }));

    // As in a local claim, another pod's group changes no file.
    let modes = || {
        shop.compose("exec db stat -c %a:%g /v /v/journal")
            .must()
            .stdout
    };
    let before = modes();
    server.apply(&VISITOR.replace("NODE", &first.name));
    server.wait_for("shop", "pod/visitor", "{.status.phase}", "Succeeded");
    assert_eq!(modes(), before);
    server
        .kubectl(&["delete", "pod", "visitor", "-n", "shop"])
        .must();

    let only_db = format!("up --dry-run --node {} db", second.name);
    shop.compose(&only_db).must_fail_with("without service");

    // The tag moves, and the board dies.
    import(server, second, "the new image");
    lab.plug(1, false);
    assert!(eventually(|| {
        seen(nodes_of(server, "shop")).matches(&second.name).count() == 3
    }));
    await_client("db migrate client db client with the old image");

    // Only `up` follows an import, here of a node that does not run the project. No registry answers.
    import(server, server, "the newest image");
    shop.compose("up --dry-run db")
        .must_say("would be recreated");
    shop.compose("up -d --wait-timeout 60 db").must();
    shop.compose("exec db cat /etc/mark")
        .must_say("the newest image");
    shop.compose("exec client cat /etc/mark")
        .must_say("the old image");
    shop.compose("up --dry-run db")
        .must_say("would keep its containers");

    // The other project waits for its board, even when its pod is replaced.
    server
        .kubectl(&["delete", "pods", "--all", "--force", "-n", "album"])
        .must();
    let unschedulable = "-o=jsonpath={.items[*].status.conditions[*].reason}";
    wait_for_output(
        || server.kubectl(&["get", "pods", "-n", "album", unschedulable]),
        &["Unschedulable"],
    );
    wait_for_output(|| server.coracle(&["status"]), &[photos]);
    assert_eq!(nodes_of(server, "album"), "");

    lab.plug(1, true);
    assert!(eventually(|| album.compose("exec -T viewer ls /photos").ok));
    assert_eq!(nodes_of(server, "album"), first.name);
}
