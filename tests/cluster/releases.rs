//! Sites that follow one channel: on a web server, in a registry and on a stick. `RELEASE_SITES` sets their number.

use crate::cluster_upgrades::{STAMP, small_program};
use crate::common::background::Background;
use crate::common::gateway::define_kinds;
use crate::common::host::require_programs;
use crate::common::{CommandResult, TestNode, eventually, program, run, seen};
use crate::health::receiver::Receiver;
use crate::lab::Lab;
use std::fs;
use std::process::{Command, Stdio};

tests![
    releases_go_out_in_waves_and_a_bad_one_is_undone,
    a_bad_image_or_binary_is_reported_with_its_cause,
    a_trial_survives_a_bad_rename_a_rollout_undo_and_a_finalizer
];

const APPLICATION: &str = r"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: shop, namespace: default}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: main, image: 'test.local/shop:VERSION', command: [COMMAND]}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-VERSION, namespace: default}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

fn number(site: &TestNode) -> String {
    site.value("kube-system", "configmap/coracle-release", "{.data.number}")
}

#[track_caller]
fn await_release(site: &TestNode, version: u32) {
    let mark = || {
        site.kubectl(&["exec", "shop-0", "--", "cat", "/etc/mark"])
            .stdout
    };
    assert!(
        eventually(|| seen((number(site), mark())) == (version.to_string(), version.to_string())),
        "{}",
        site.log()
    );
    assert!(eventually(|| site
        .log()
        .contains(&format!("release {version} is ready"))));
}

#[track_caller]
fn await_status(site: &TestNode, text: &str) {
    assert!(eventually(
        || seen(site.coracle(&["status"]).stdout).contains(text)
    ));
}

fn releases_go_out_in_waves_and_a_bad_one_is_undone() {
    require_programs(&["docker-registry", "python3", "skopeo"]);
    let (mut lab, files) = (Lab::new(), tempfile::tempdir().unwrap());
    let (host, count) = (
        lab.host(),
        std::env::var("RELEASE_SITES").map_or(3, |count| count.parse().unwrap()),
    );
    let path = |name: &str| files.path().join(name).to_string_lossy().into_owned();
    let shell = |line: &str| -> CommandResult {
        run(Command::new("sh")
            .args(["-ec", line])
            .env("CORACLE", program())
            .current_dir(files.path()))
        .must()
    };
    let key = shell("mkdir channel manifests; $CORACLE release keygen key").stdout;
    fs::write(path("registry.yaml"), format!("{{version: 0.1, storage: {{filesystem: {{rootdirectory: {}}}}}, http: {{addr: '{host}:5000'}}}}", path("registry"))).unwrap();
    let _servers = [
        "docker-registry serve registry.yaml".to_owned(),
        format!("python3 -m http.server --bind {host} --directory channel 8000"),
    ]
    .map(|line| {
        Background::spawn(
            Command::new("sh")
                .args(["-c", &format!("exec {line}")])
                .current_dir(files.path())
                .stdout(Stdio::null())
                .stderr(Stdio::null()),
        )
    });
    assert!(eventually(
        || std::net::TcpStream::connect((host, 5000)).is_ok()
    ));
    let publish = |command: &str| {
        shell(&format!("$CORACLE release {command} --channel channel --key key; NO_PROXY={host} no_proxy={host} skopeo copy --quiet --dest-tls-verify=false oci:channel docker://{host}:5000/shop:stable")).stdout
    };
    let build = |version: u32, command: &str, options: &str| {
        let version = version.to_string();
        crate::busybox::write_archive_named(
            path("image.tar").as_ref(),
            &format!("test.local/shop:{version}"),
            &version,
            0,
        );
        fs::write(
            path("manifests/shop.yaml"),
            APPLICATION
                .replace("VERSION", &version)
                .replace("COMMAND", command),
        )
        .unwrap();
        publish(&format!(
            "build manifests --image image.tar --stable-for 2 {options}"
        ))
    };
    build(1, "sleep, '9999'", "");
    shell("cp channel/channel.json first.json");

    // The first wave has the odd sites.
    let (receiver, channels) = (
        Receiver::start(host),
        [
            path("channel"),
            format!("http://{host}:8000"),
            format!("oci://{host}:5000/shop:stable"),
        ],
    );
    for site in 0..count {
        lab.add_node();
        let node = &mut lab.nodes[site];
        fs::create_dir_all(node.data_dir()).unwrap();
        fs::write(
            node.data_dir().join("registries.yaml"),
            format!("mirrors: {{'{host}:5000': {{endpoint: ['http://{host}:5000']}}}}"),
        )
        .unwrap();
        node.environment
            .extend(["NO_PROXY", "no_proxy"].map(|name| (name, host.to_string())));
        let wave = if site % 2 == 1 { 20 } else { 21 };
        node.options = [
            format!("channel={}", channels[site % 3]),
            format!("key={}", key.trim()),
            format!("wave={wave}"),
            "interval=1".to_owned(),
            "hold-alarm=4".to_owned(),
        ]
        .map(|option| format!("--release-{option}"))
        .to_vec();
        node.up();
    }
    lab.nodes[1]
        .coracle(&["alerts", "set", &receiver.url, "--after=1s"])
        .must();
    let await_waves = |lab: &Lab, versions: [u32; 2]| {
        (0..count)
            .rev()
            .for_each(|site| await_release(&lab.nodes[site], versions[site % 2]));
    };
    await_waves(&lab, [1, 1]);

    // Sites need nothing but the deltas.
    let report = build(2, "sleep, '9999'", "--share 20");
    let sizes: Vec<u64> = report
        .split(' ')
        .filter_map(|word| word.parse().ok())
        .collect();
    assert!(sizes[2] > 100 * sizes[3], "{report}");
    shell("find channel/blobs -type f -size +100k -exec mv {} . ';'");
    await_waves(&lab, [1, 2]);
    shell(
        "find . -maxdepth 1 -regex '.*/[0-9a-f]*' -size +100k -exec mv {} channel/blobs/sha256 ';'",
    );
    lab.nodes[0].apply("---\n{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: sale, labels: {coracle.dev/hold-releases: ''}}, spec: {leaseDurationSeconds: 999}}");
    publish("share 100");
    await_status(
        &lab.nodes[0],
        "holds back release 2 for the Lease default/sale",
    );
    await_status(&lab.nodes[0], "ReleaseHeld");
    lab.nodes[0]
        .coracle(&["status"])
        .must_fail_with("ReleaseHeld");
    assert_eq!(number(&lab.nodes[0]), "1");
    // No release has objects in this namespace.
    lab.nodes[0].apply("---\n{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: sale, namespace: kube-public, labels: {coracle.dev/hold-releases: ''}}, spec: {leaseDurationSeconds: 999}}");
    lab.nodes[0]
        .kubectl(&[
            "patch",
            "lease/sale",
            "-p",
            r#"{"spec": {"leaseDurationSeconds": 1, "renewTime": "2099-01-01T00:00:00.000000Z"}}"#,
        ])
        .must();
    await_waves(&lab, [2, 2]);

    build(
        3,
        "sh, -c, 'echo column `expr 40 + 2` is missing; exit 1'",
        "--share 20 --ready-within 8",
    );
    assert!(eventually(|| number(&lab.nodes[1]) == "3"));
    lab.nodes[1].kill_hard();
    lab.nodes[1].up();
    for site in lab.nodes.iter().skip(1).step_by(2) {
        await_status(
            site,
            "has undone release 3 and is back at release 2, because StatefulSet default/shop is not ready",
        );
        site.kubectl(&["get", "pvc", "data-1", "data-3"]).must();

        site.coracle(&["release", "status"])
            .must_say("column 42 is missing");
        let readable = site
            .kubectl(&["get", "configmaps", "-A", "-o", "json"])
            .must();
        assert!(!readable.stdout.contains("column 42"));
    }
    await_waves(&lab, [2, 2]);
    assert!(eventually(|| seen(receiver.messages())
        .iter()
        .any(|message| message.to_string().contains("ReleaseUndone"))));
    assert!(
        lab.nodes
            .iter()
            .step_by(2)
            .all(|site| !site.log().contains("release 3"))
    );

    shell("cp first.json channel/channel.json");
    await_status(&lab.nodes[0], "older than one that this site has seen");
    shell(
        "$CORACLE release keygen other; $CORACLE release build manifests --image image.tar --channel forged --key other; cp -r forged/* channel",
    );
    await_status(&lab.nodes[0], "none of its keys has signed it");
    assert_eq!(number(&lab.nodes[0]), "2");
}

fn a_bad_image_or_binary_is_reported_with_its_cause() {
    let files = tempfile::tempdir().unwrap();
    let path = |name: &str| files.path().join(name);
    let shell = |line: &str| {
        run(Command::new("sh")
            .args(["-ec", line])
            .env("CORACLE", program())
            .current_dir(files.path()))
        .must()
    };
    let build = |options: &str| {
        shell(&format!(
            "$CORACLE release build manifests --channel channel --key key --stable-for 1 {options}"
        ))
    };
    let key = shell("mkdir manifests; cp $CORACLE installed; $CORACLE release keygen key").stdout;
    let object = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: shop, namespace: default}";
    fs::write(path("manifests/shop.yaml"), object).unwrap();
    fs::write(path("stamp"), STAMP).unwrap();
    small_program(files.path());
    build("");

    let mut lab = Lab::new();
    lab.add_node();
    let site = &mut lab.nodes[0];
    site.binary = Some(path("installed"));
    site.options = vec![
        format!("--release-channel={}", path("channel").display()),
        format!("--release-key={}", key.trim()),
        "--release-interval=1".to_owned(),
    ];
    site.up();
    let await_log = |text: &str, count: usize| {
        assert!(
            eventually(|| site.log().matches(text).count() >= count),
            "{}",
            site.log()
        );
    };
    await_log("release 1 is ready", 1);

    // The image is for another processor.
    let manifest =
        r#"[{"Config": "config.json", "RepoTags": ["test.local/shop:2"], "Layers": []}]"#;
    let config = r#"{"architecture": "riscv64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": []}}"#;
    fs::write(path("manifest.json"), manifest).unwrap();
    fs::write(path("config.json"), config).unwrap();
    fs::write(
        path("manifests/pods.yaml"),
        APPLICATION.replace("VERSION", "2"),
    )
    .unwrap();
    shell("tar -cf image.tar manifest.json config.json");
    build("--image image.tar");
    await_status(
        site,
        "has refused release 2 and stays at release 1, because the image test.local/shop:2 is not built for",
    );
    site.coracle(&["status"]).must_fail_with("ReleaseUndone");
    fs::remove_file(path("manifests/pods.yaml")).unwrap();

    shell(r#"cat "$(command -v busybox)" stamp > other"#);
    run(Command::new(program())
        .args("release build manifests --channel channel --key key".split(' '))
        .current_dir(files.path()))
    .must_fail_with("Confirm with --force");
    build("--binary other --force");
    await_status(
        site,
        "has refused release 3 and stays at release 1, because the binary other was refused: it is not a coracle",
    );
    assert_eq!(number(site), "1");

    // Only the node's restart shows that this one is bad.
    shell("cat small stamp > exits; printf broken >> exits");
    build("--binary exits");
    await_log("rejected the new binary", 1);
    await_log("the node is up", 2);
    await_status(site, "ReleaseUpgradeFailed");
    site.coracle(&["status"])
        .must_fail_with("it exited with exit status: 3");
    assert_eq!(site.log().matches("rejected the new binary").count(), 1);

    shell("cat small stamp > good");
    build("--binary good");
    await_log("the node is up", 4);
    await_log("upgraded to v9.9.9", 1);
    shell("cmp good installed");
    assert!(eventually(
        || !seen(site.coracle(&["status"]).stdout).contains("Release")
    ));
    assert_eq!(number(site), "5");
}

const WEB: &str = r"
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      serviceAccountName: ACCOUNT
      containers: [{name: main, image: coracle.local/hello, command: [COMMAND]}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: COMMANDpolicy}
spec: {podSelector: {matchLabels: {app: web}}}
";

const WEB_NEEDS: &str = r"
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: web}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: held, finalizers: [example.com/cleanup]}}
";

const WEB_ROUTE: &str = r"
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 8080}]}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: open}, spec: {podSelector: {}, ingress: [{}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: door}
spec: {gatewayClassName: coracle, listeners: [{name: http, protocol: HTTP, port: 80}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web, annotations: {nginx.ingress.kubernetes.io/backend-protocol: SCHEME}}
spec: {parentRefs: [{name: GATEWAY}], hostnames: [web.test], rules: [{backendRefs: [{name: web, port: 8080}]}]}
";

fn a_trial_survives_a_bad_rename_a_rollout_undo_and_a_finalizer() {
    let files = tempfile::tempdir().unwrap();
    let release = |arguments: &str| {
        run(Command::new(program())
            .arg("release")
            .args(arguments.split(' '))
            .current_dir(files.path()))
        .must()
    };
    let build = |[name, account, command]: [&str; 3], others: &str, seconds: u32| {
        let web = WEB
            .replace("NAME", name)
            .replace("ACCOUNT", account)
            .replace("COMMAND", command);
        fs::write(files.path().join("web.yaml"), web + others).unwrap();
        release(&format!(
            "build web.yaml --channel channel --key key --stable-for 1 --ready-within {seconds} --refuse-losses=false"
        ));
    };
    let key = release("keygen key").stdout;
    build(["web", "web", ""], WEB_NEEDS, 600);

    let mut lab = Lab::new();
    lab.add_node();
    let site = &mut lab.nodes[0];
    site.options = vec![
        format!("--release-channel={}/channel", files.path().display()),
        format!("--release-key={}", key.trim()),
        "--release-interval=1".to_owned(),
        "--ingress".to_owned(),
    ];
    site.up();
    let await_log =
        |text: &str| assert!(eventually(|| site.log().contains(text)), "{}", site.log());
    let uid = || site.value("default", "deployment/web", "{.metadata.uid}");
    await_log("release 1 is ready");
    let first_uid = uid();

    build(["www", "web", "missing"], WEB_NEEDS, 1);
    await_status(site, "has undone release 2");
    assert_eq!(uid(), first_uid);

    build(["web", "web", "missing"], WEB_NEEDS, 600);
    await_log("release 3 is applied");
    assert!(eventually(|| site.value(
        "default",
        "deployment/web",
        "{.status.replicas}"
    ) == "2"));
    // The release has renamed the policy of the old pod.
    let policies = || site.kubectl(&["get", "networkpolicies", "-o=name"]).stdout;
    assert!(policies().contains("outgoing-pods"));
    site.kubectl(&["rollout", "undo", "deployment/web"]).must();
    await_status(site, "rolled it back during the trial");
    assert!(eventually(
        || seen(policies()).trim() == "networkpolicy.networking.k8s.io/policy"
    ));

    // Its pods still need the account, which is deleted after the ConfigMap.
    build(["web", "web", ""], "", 1);
    await_log("undoing release 4");
    await_status(site, "waits for the finalizer example.com/cleanup");
    site.kubectl(&["get", "serviceaccount/web"]).must();

    define_kinds(site);
    let route = |gateway, scheme| {
        WEB_ROUTE
            .replace("GATEWAY", gateway)
            .replace("SCHEME", scheme)
    };
    build(["web", "default", ""], &route("door", "HTTP"), 600);
    await_log("release 5 is ready");
    site.kubectl(&["get", "serviceaccount/web"])
        .must_fail_with("not found");

    // The route's conditions show the first fault, and only a visit the second.
    build(["web", "default", ""], &route("typo", "HTTP"), 1);
    await_log("undoing release 6, because HTTPRoute default/web");
    build(["web", "default", ""], &route("door", "HTTPS"), 1);
    await_status(site, "the route web.test/ has worked before");
    site.wait_for(
        "default",
        "httproute/web",
        r"{.metadata.annotations.nginx\.ingress\.kubernetes\.io/backend-protocol}",
        "HTTP",
    );
}
