//! Translates files from memory.

use super::keys::{Support, TABLE};
use super::*;
use crate::{LoadOptions, Memory, Metadata};
use coracle_records::compose::{ALIASES, POD_OPTIONS, PodOptions};
use coracle_records::compose_network::{Memberships, NETWORKS};
use std::io;
use std::path::{Path, PathBuf};

fn files() -> Memory {
    Memory::default()
        .with("/app/app.conf", "a")
        .with("/app/site/css/main.css", "b")
        .with("/app/site/index.html", "c")
        .with("/app/big/small", "d")
        .with("/app/big/db/rows", vec![0; 1 << 20])
}

fn project(yaml: &str) -> Project {
    let options = LoadOptions {
        system: coracle_paths::System::Linux,
        working_directory: "/app".into(),
        environment: [("HOME".into(), "/home/pi".into())].into(),
        ..LoadOptions::default()
    };
    crate::load(&options, &Memory::default().with("/app/compose.yaml", yaml)).expect(yaml)
}

/// `text` has the keys of the service `web`. Further lines have more services or top-level keys.
fn web(text: &str) -> Project {
    let (keys, rest) = text.split_once('\n').unwrap_or((text, ""));
    project(&format!("services:\n  web: {{image: x, {keys}}}\n{rest}"))
}

fn attempt(text: &str) -> Result<Translation, Refusals> {
    translate(&web(text), &TranslateOptions::default(), &files())
}

fn find<'a>(translation: &'a Translation, kind: &str, name: &str) -> &'a Value {
    let mut objects = translation.objects.iter();
    objects
        .find(|object| object["kind"] == kind && object["metadata"]["name"] == name)
        .unwrap_or(&Value::Null)
}

/// The objects of `web` under short names.
fn view(translation: &Translation) -> Value {
    let template = &find(translation, "Deployment", "web")["spec"]["template"];
    let options = template["metadata"]["annotations"][POD_OPTIONS].as_str();
    let options: Value = serde_json::from_str(options.unwrap()).unwrap();
    json!({
        "pod": template["spec"],
        "container": template["spec"]["containers"][0],
        "mount": template["spec"]["containers"][0]["volumeMounts"][0],
        "volume": template["spec"]["volumes"][1],
        "podOptions": options,
        "options": options["containers"]["web"],
        "env": find(translation, "Secret", "web-env")["data"],
        "aliases": find(translation, "Service", "web")["metadata"]["annotations"][ALIASES],
        "balancer": find(translation, "Service", "web-ports")["spec"],
        "nodePorts": find(translation, "Service", "web-node-ports")["spec"],
        "policy": find(translation, "NetworkPolicy", "web")["spec"],
        "claim": find(translation, "PersistentVolumeClaim", "data")["spec"],
    })
}

/// Each row has the argument of [`web`], a pointer into the [`view`], and the value there.
fn assert_rows(rows: &[(&str, &str, Value)]) {
    for (text, pointer, expected) in rows {
        let view = view(&attempt(text).expect(text));
        let (parent, _) = pointer.rsplit_once('/').unwrap();
        assert!(view.pointer(parent).is_some(), "{text}: {parent}");
        assert_eq!(
            view.pointer(pointer).unwrap_or(&Value::Null),
            expected,
            "{text}"
        );
    }
}

#[test]
#[rustfmt::skip]
fn containers_behave_as_under_docker() {
    assert_rows(&[
        ("command: [echo, '$$(id) $$$$']", "/container/args/1", json!("$$(id) $$$$")),
        ("healthcheck: {test: 'a $$B'}", "/container/readinessProbe/exec/command", json!(["/bin/sh", "-c", "a $$B"])),
        ("pre_stop: [{command: [a, $$B]}]", "/container/lifecycle/preStop/exec/command/1", json!("$B")),
        ("environment: {A: $$, UNSET: null}", "/env", json!({"A": "JA=="})),
        ("environment: {'Log:Level': x}", "/container/env/0/name", json!("Log:Level")),
        ("entrypoint: []", "/options/clearsEntrypoint", json!(true)),
        ("healthcheck: {interval: 1500ms}", "/options/imageHealthCheck", json!({"periodSeconds": 2})),
        ("healthcheck: {disable: true}", "/options/imageHealthCheck", json!(null)),
        ("", "/options/restart", json!("no")),
        ("restart: 'on-failure:5'", "/options/restartsMax", json!(5)),
        ("user: '1000:20'", "/container/securityContext", json!({"runAsUser": 1000, "runAsGroup": 20})),
        ("user: '1000:staff'", "/options/user", json!("1000:staff")),
        ("user: ':'", "/options/user", json!(null)),
        ("cap_add: [cap_net_admin]", "/container/securityContext/capabilities/add", json!(["NET_ADMIN"])),
        ("mem_limit: 8g, cpus: 0.5", "/container/resources/limits", json!({"memory": "8589934592", "cpu": "500m"})),
        ("mem_limit: 8g, mem_reservation: 4g", "/container/resources/requests", json!({"memory": "0"})),
        ("ulimits: {memlock: -1}", "/options/ulimits/memlock", json!({"soft": -1, "hard": -1})),
        ("pids_limit: 50", "/options/pidsMax", json!(50)),
        ("pids_limit: -1", "/options/pidsMax", json!(null)),
        ("deploy: {resources: {limits: {pids: 50}}}", "/options/pidsMax", json!(50)),
        ("oom_score_adj: -500", "/options/oomScoreAdj", json!(-500)),
        ("logging: {driver: none}", "/options/keepsNoLog", json!(true)),
        ("platform: linux/arm/v7", "/pod/nodeSelector/kubernetes.io~1arch", json!("arm")),
        ("depends_on: {db: {condition: service_healthy, required: false}}\n  db: {image: x}", "/podOptions/dependsOn/0",
            json!({"deployment": "db", "container": "db", "condition": "healthy", "isOptional": true})),
        ("stop_signal: '3'", "/container/lifecycle/stopSignal", json!("SIGQUIT")),
        ("init: true", "/options/hasInit", json!(true)),
        ("init: true, pid: host", "/options/hasInit", json!(null)),
        ("mem_limit: 8m, memswap_limit: 9m", "/options/swapBytes", json!(1 << 20)),
        ("mem_limit: 8m, memswap_limit: 8m", "/options/swapBytes", json!(0)),
        ("mem_limit: 8m, memswap_limit: -1", "/options/swapBytes", json!(-1)),
        ("pre_stop: [{command: a}]", "/options/preStop", json!(null)),
        ("pre_stop: [{command: a}, {command: b}]", "/options/preStop/1/command", json!(["b"])),
        ("post_start: [{command: a, user: root, privileged: true, working_dir: /d, environment: [A=b]}]", "/options/postStart/0",
            json!({"command": ["a"], "user": "root", "isPrivileged": true, "workingDir": "/d", "environment": ["$(CORACLE_WORD_0)"]})),
        ("depends_on: [db]\n  db: {image: x}", "/podOptions/dependsOn/0/deployment", json!("db")),
        ("depends_on: [db]\n  db: {build: .}\nx-coracle: {without: [db]}", "/podOptions/dependsOn", json!(null)),
    ]);
}

#[test]
#[rustfmt::skip]
fn only_published_ports_are_public() {
    let peer = json!({"podSelector": {"matchLabels": {format!("compose-network/{}", names::object_name("app_n")): "true"}}});
    assert_rows(&[
        ("ports: ['0.0.0.0:81:80', '[::]:81:80']", "/balancer/ports",
            json!([{"name": "tcp-81", "protocol": "TCP", "port": 81, "targetPort": 80}])),
        ("ports: ['81:80/udp']", "/policy/ingress/1", json!({"ports": [{"protocol": "UDP", "port": 80}]})),
        ("ports: ['80']", "/nodePorts/type", json!("NodePort")),
        ("ports: ['127.0.0.1:81:80']", "/container/ports/0/hostIP", json!("127.0.0.1")),
        ("ports: ['127.0.0.1:81:80']", "/balancer", json!(null)),
        ("ports: ['127.0.0.1:81:80']", "/policy/ingress/1", json!(null)),
        ("ports: ['81:80']\n  home: {image: x, network_mode: host}", "/container/ports/0/hostPort", json!(81)),
        ("networks: [n]\nnetworks: {n: {}}", "/policy/ingress/0/from/0", peer.clone()),
        ("networks: [n]\nnetworks: {n: {internal: true}}", "/policy/egress", json!([{"to": [peer]}])),
        ("networks: [n]\nnetworks: {n: {external: true}}",
            "/policy/ingress/0/from/0/namespaceSelector/matchExpressions/0/key", json!(PROJECT)),
        ("ports: ['81:80'], networks: [n]\nnetworks: {n: {internal: true}}", "/balancer", json!(null)),
        ("ports: ['81:80'], networks: [n, default]\nnetworks: {n: {internal: true}}", "/balancer/ports/0/port", json!(81)),
        ("network_mode: ''", "/policy/policyTypes", json!(["Ingress"])),
        ("network_mode: none", "/policy/policyTypes", json!(["Ingress", "Egress"])),
        ("network_mode: none", "/policy/ingress", json!(null)),
        ("network_mode: none", "/policy/egress", json!(null)),
        ("container_name: My_Web, hostname: w.lan\n  b: {image: x, links: ['web:www']}", "/aliases", json!("my_web,w.lan,www")),
        ("extra_hosts: ['a:10.0.0.1', 'b:10.0.0.1']", "/pod/hostAliases", json!([{"ip": "10.0.0.1", "hostnames": ["a", "b"]}])),
        ("extra_hosts: ['board:host-gateway']", "/podOptions/nodeAliases", json!(["board"])),
        ("network_mode: none", "/podOptions/hasNoNetwork", json!(true)),
        ("dns: 10.0.0.1\n  b: {image: x}", "/podOptions/nameservers", json!(["10.0.0.1"])),
        ("dns: 10.0.0.1", "/pod/dnsPolicy", json!(null)),
        ("dns: 10.0.0.1, network_mode: host", "/pod/dnsConfig/nameservers", json!(["10.0.0.1"])),
        ("hostname: plex, network_mode: host", "/podOptions/hostname", json!("plex")),
        ("hostname: My_Host", "/podOptions/hostname", json!("My_Host")),
        ("hostname: mail, domainname: example.org", "/podOptions/domainName", json!("example.org")),
        ("\nnetworks: {default: {enable_ipv6: true, ipam: {driver: default}}}", "/podOptions/needsIpv6", json!(true)),
    ]);
}

#[test]
#[rustfmt::skip]
fn data_has_a_fixed_place() {
    assert_rows(&[
        ("volumes: ['db:/d']\nvolumes: {db: {}}", "/mount/subPath", json!("volumes/db")),
        ("volumes: ['new:/d']\nvolumes: {new: {name: app_db}}", "/mount/subPath", json!("volumes/db")),
        ("volumes: ['db:/d']\nvolumes: {db: {}}", "/options/filledFromImage", json!(["/d"])),
        ("volumes: ['db:/d:nocopy']\nvolumes: {db: {}}", "/options/filledFromImage", json!(null)),
        ("volumes: [/var/db]", "/mount/subPath", json!("anonymous/web/var-db")),
        ("volumes: ['./new:/d']", "/mount/subPath", json!("project/new")),
        ("volumes: ['./new:/d']", "/options/filledFromImage", json!(null)),
        ("volumes: ['./site:/d:ro']\n  b: {image: x, volumes: ['./site:/d']}\nx-coracle: {without: [b]}",
            "/mount/subPath", json!("project/site")),
        ("volumes: ['../new:/d']", "/mount/subPath", json!("parent-1/new")),
        ("volumes: ['/DATA/a:/d']\nx-coracle: {claim_paths: [/DATA]}", "/mount/subPath", json!("host/DATA/a")),
        ("volumes: ['./big:/d']\nx-coracle: {claim_paths: [big]}", "/options/seeds", json!(null)),
        ("volumes: ['./big:/d']\nx-coracle: {claim_paths: [big/db]}", "/options/seeds/0/directories", json!({"": 0o755})),
        ("volumes: ['./app.conf:/c']", "/options/seeds/0/directory", json!("project")),
        ("volumes: ['./app.conf:/c']", "/volume/secret/items/0/path", json!("app.conf")),
        ("volumes: ['./site:/s:ro']", "/volume/secret/items/0/path", json!("content/css/main.css")),
        ("volumes: ['./site:/s:ro']\n  b: {image: x, volumes: ['./site/css:/c']}", "/mount/subPath", json!("project/site")),
        ("volumes: ['./site:/s:ro']\n  b: {image: x, profiles: [p], volumes: ['./site:/c']}", "/mount/name", json!("data")),
        ("volumes_from: ['b:ro']\n  b: {image: x, volumes: [/db]}", "/mount",
            json!({"name": "data", "mountPath": "/db", "readOnly": true, "subPath": "anonymous/b/db"})),
        ("volumes: ['db:/d']\nvolumes: {db: {driver_opts: {o: bind, device: /mnt}}}", "/volume/hostPath/type", json!("Directory")),
        ("volumes: ['db:/d']\nvolumes: {db: {driver_opts: {type: nfs, o: addr=nas, device: ':/x'}}}", "/volume/nfs",
            json!({"server": "nas", "path": "/x"})),
        ("secrets: [s]\nsecrets: {s: {file: app.conf}}", "/mount/mountPath", json!("/run/secrets/s")),
        ("configs: [{source: c, mode: 0500}]\nconfigs: {c: {content: a}}", "/volume/secret/items/0/mode", json!(0o500)),
        ("tmpfs: '/run:size=1m'", "/volume/emptyDir/sizeLimit", json!("1048576")),
        ("\nx-coracle: {replicated: 2Gi}", "/claim/storageClassName", json!("coracle-replicated")),
    ]);
}

#[test]
fn the_namespace_and_the_claim_are_kept() {
    let translation = attempt("").unwrap();
    for (kind, name) in [("Namespace", "app"), ("PersistentVolumeClaim", "data")] {
        let annotations = &find(&translation, kind, name)["metadata"]["annotations"];
        assert_eq!(annotations["helm.sh/resource-policy"], "keep");
    }
}

#[test]
fn one_service_with_data_on_the_board_pins_all() {
    let options = TranslateOptions {
        default_node: Some("pi".into()),
        claim_paths: vec!["/DATA".into()],
        host_paths: vec!["./big".into(), "/DATA/media".into()],
        ..TranslateOptions::default()
    };
    for (keys, cause) in [
        ("volumes: ['/DATA/db:/d']", None),
        ("volumes: ['/DATABASE:/d']", Some("/DATABASE")),
        ("volumes: ['/DATA/media:/d:ro']", Some("/DATA/media")),
        ("volumes: ['./big:/d']", Some("/app/big")),
        ("volumes: ['~/db:/d']", Some("/home/pi/db")),
        ("volumes: ['/etc/localtime:/etc/localtime']", None),
        ("volumes: ['/proc/../srv:/d']", Some("/srv")),
        ("devices: [/dev/net/tun]", None),
        ("devices: [/dev/ttyUSB0]", Some("/dev/ttyUSB0")),
        ("ports: ['192.0.2.1:81:80']", Some("192.0.2.1")),
    ] {
        let project = web(&format!("\n  other: {{image: x, {keys}}}"));
        let view = view(&translate(&project, &options, &files()).unwrap());
        assert_eq!(view["podOptions"]["pinnedBy"], json!(cause), "{keys}");
        let affinity = view["pod"]["affinity"]["nodeAffinity"].to_string();
        assert_eq!(affinity.contains("\"pi\""), cause.is_some(), "{keys}");
    }
}

/// The files of user 1000, which nobody else may read. `index.html` is a symbolic link.
struct Private(Memory);

impl Files for Private {
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        self.0.read(path, limit)
    }

    fn metadata(&self, path: &Path) -> io::Result<Option<Metadata>> {
        let is_link = path.ends_with("index.html");
        Ok(self.0.metadata(path)?.map(|found| Metadata {
            uid: 1000,
            mode: found.mode & 0o700,
            is_link,
            ..found
        }))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.0.list(directory)
    }
}

#[test]
fn files_keep_their_owners_and_links_are_not_followed() {
    let attempt = |text| translate(&web(text), &TranslateOptions::default(), &Private(files()));

    let seeded = view(&attempt("volumes: ['./site/css:/c']").unwrap());
    assert_eq!(
        seeded["options"]["seeds"][0]["owners"],
        json!({"": {"uid": 1000, "gid": 0}})
    );

    let mounted = view(&attempt("volumes: ['./app.conf:/c:ro']").unwrap());
    assert_eq!(mounted["volume"]["secret"]["items"][0]["user"], 1000);
    assert_eq!(mounted["volume"]["secret"]["items"][0]["mode"], 0o600);

    let refusals = attempt("volumes: ['./site:/s']").unwrap_err().to_string();
    assert!(
        refusals.contains("index.html is a symbolic link"),
        "{refusals}"
    );
}

#[test]
fn a_change_replaces_only_the_pods_that_use_it() {
    let deployments = |variable: &str, content: &str| {
        let text =
            format!("volumes: ['./app.conf:/c']\n  db: {{image: x, environment: [A={variable}]}}");
        let files = files().with("/app/app.conf", content);
        let translation = translate(&web(&text), &TranslateOptions::default(), &files).unwrap();
        ["web", "db"].map(|name| find(&translation, "Deployment", name).clone())
    };
    let [web, db] = deployments("1", "1");
    for (variable, content) in [("1", "1"), ("2", "1"), ("1", "2")] {
        let [new_web, new_db] = deployments(variable, content);
        assert_eq!(new_web == web, content == "1");
        assert_eq!(new_db == db, variable == "1");
    }
}

#[test]
fn only_a_secret_has_the_variables_of_commands() {
    // `$HOME` is /home/pi.
    for text in [
        "command: serve --password $HOME",
        "command: [serve, '--password=${HOME}']",
        "entrypoint: [sh, -c, 'serve $HOME']",
        "healthcheck: {test: 'ping $HOME'}",
        "healthcheck: {test: [CMD, ping, $HOME]}",
        "post_start: [{command: 'login $HOME'}]",
        "pre_stop: [{command: [logout, $HOME]}]",
        "extends: base\n  base: {image: x, command: serve $HOME}",
    ] {
        let translation = attempt(text).expect(text);
        let objects = json!(translation.objects).to_string();
        assert!(!objects.contains("/home/pi"), "{text}: {objects}");
        assert!(
            find(&translation, "Secret", "web-commands").is_object(),
            "{text}"
        );
    }

    let view = view(&attempt("command: [serve, $HOME, $$HOME]").unwrap());
    assert_eq!(
        view["container"]["args"],
        json!(["serve", "$(CORACLE_WORD_0)", "$$HOME"])
    );
}

fn pod_options(translation: &Translation, name: &str) -> PodOptions {
    let mut objects = translation.objects.iter();
    let found =
        objects.find(|object| object["kind"] == "Deployment" && object["metadata"]["name"] == name);
    crate::plan::template_options(&found.unwrap()["spec"]["template"])
}

#[test]
fn a_service_behind_a_vpn_changes_alone() {
    let with = |keys: &str| {
        attempt(&format!(
            "container_name: vpn\n  app: {{image: x, network_mode: 'container:vpn', {keys}}}"
        ))
        .unwrap()
    };
    let (before, after) = (
        with("init: true"),
        with("environment: {A: b}, pid: host, ipc: 'service:web'"),
    );
    let others = |translation: &Translation| {
        let mut objects = translation.objects.clone();
        objects.retain(|object| {
            object["metadata"]["labels"][coracle_records::compose::SERVICE] != "app"
        });
        objects
    };
    assert_eq!(others(&before), others(&after));
    assert!(pod_options(&before, "app").containers["app"].has_init);

    let options = pod_options(&after, "app");
    assert_eq!(
        json!(options.shared_network),
        json!({"owner": "web", "sharesIpc": true})
    );
    assert_eq!(options.depends_on[0].deployment, "web");
}

#[test]
fn each_service_of_a_subnet_keeps_its_address() {
    let with = |others: &str| {
        attempt(&format!(
            "networks: {{default: {{ipv4_address: 172.20.0.2}}}}\n  b: {{image: x}}{others}
networks: {{default: {{ipam: {{config: [{{subnet: 172.20.0.0/16, ip_range: 172.20.5.0/24}}]}}}}}}"
        ))
        .unwrap()
    };
    let translation = with("");
    assert_eq!(
        json!(pod_options(&translation, "web").subnet_addresses),
        json!([{"address": "172.20.0.2", "prefix": 16, "gateway": "172.20.5.1", "isFixed": true}])
    );

    let assigned = pod_options(&translation, "b").subnet_addresses;
    assert_eq!(assigned[0].address.octets()[..3], [172, 20, 5]);
    assert_eq!(
        pod_options(&with("\n  a: {image: x}"), "b").subnet_addresses,
        assigned
    );
}

#[test]
fn names_are_valid_and_distinct() {
    let (long, longer) = ("a".repeat(70), "a".repeat(71));
    let services = [
        "my-db", "my_db", "My-db", "my.db", "2fa", "_", "a-", &long, &longer,
    ];
    let names = BTreeSet::from(services.map(names::object_name));
    assert_eq!(names.len(), services.len());
    assert!(names.contains("my-db"));
    for name in names {
        assert_eq!(check_label(&format!("{name}-node-ports")), Ok(()));
        assert!(name.starts_with(char::is_alphabetic), "{name}");
    }
}

#[test]
#[rustfmt::skip]
fn refusals_name_the_key_and_the_alternative() {
    for (text, expected) in [
        ("gpus: all", "compose.yaml:2: services.web.gpus: is not supported; list the GPU"),
        ("\n  b: {build: .}", "services.b.build: Coracle builds no images"),
        ("\n  b: {image: 'x:${TAG}'}", "is a variable unset?"),
        ("volumes: ['/run/docker.sock:/s:ro']", "--without web"),
        ("volumes: ['./big:/d']", "coracle compose import ./big ./big"),
        ("volumes: ['db:/d']\nvolumes: {db: {external: true}}", "volumes.db.external"),
        ("volumes: ['db:/d']\nvolumes: {db: {name: ..}}", "not the name of a volume"),
        ("volumes: ['db:/d', 'db2:/e']\nvolumes: {db: {}, db2: {name: db}}", "key of another volume"),
        ("volumes: ['db:/d']\nvolumes: {db: {driver_opts: {type: cifs}}}", "volumes.db.driver_opts"),
        ("volumes: [{type: volume, source: db, target: /d, volume: {subpath: ../x}}]\nvolumes: {db: {}}", "without `..`"),
        ("volumes: [{type: bind, source: ./x, target: /x, bind: {create_host_path: false}}]", "./x does not exist"),
        ("secrets: [s]\nsecrets: {s: {file: missing}}", "there is no file"),
        ("secrets: [s]\nsecrets: {s: {environment: UNSET}}", "UNSET is not set"),
        ("networks: {default: {ipv4_address: 10.0.0.2}}", "needs the network's `ipam.config`"),
        ("\nnetworks: {default: {driver: macvlan}}", "networks.default.driver"),
        ("ports: ['81:80']\n  b: {image: x, ports: ['81:80']}", "already publishes port 81"),
        ("ports: ['127.0.0.1::80']", "needs a number"),
        ("ports: ['81:80']\n  web-ports: {image: x}", "a Service named web-ports"),
        ("container_name: cc, depends_on: [a]\n  a: {image: x, network_mode: 'container:cc'}", "wait for each other"),
        ("scale: 2\n  a: {image: x, network_mode: 'service:web'}", "web must have one replica"),
        ("sysctls: {vm.swappiness: 1}", "whole board"),
        ("logging: {driver: syslog}", "sends no logs elsewhere"),
        ("cpuset: '0'", "services.web.cpuset"),
        ("oom_kill_disable: true", "oom_score_adj"),
        ("pids_limit: 1", "at least 3"),
        ("mem_limit: 512", "at least 6m"),
        ("memswap_limit: 8m", "needs `mem_limit`"),
        ("mem_limit: 9m, memswap_limit: 8m", "at least `mem_limit`"),
        ("post_start: [{command: a, working_dir: d}]", "absolute path"),
        ("build: ., pull_policy: build", "builds no images"),
        ("deploy: {restart_policy: {condition: any, max_attempts: 3}}", "needs the condition on-failure"),
        ("deploy: {placement: {constraints: [node.hostname == pi]}}", "--node"),
        ("deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}", "all replicas run on"),
        ("\n  b: {image: x, network_mode: 'service:web', hostname: b}", "set this key there"),
        ("\nnetworks: {default: {ipam: {config: [{subnet: 'fd00::/64'}]}}}", "range of IPv4 addresses"),
        ("\n  b: {image: x}\nnetworks: {default: {ipam: {config: [{subnet: 10.0.0.0/30}]}}}", "no address left"),
        ("networks: {default: {ipv4_address: 10.0.1.2}}\nnetworks: {default: {ipam: {config: [{subnet: 10.0.0.0/24}]}}}", "a host in 10.0.0.0/24"),
        ("networks: {default: {ipv4_address: 10.0.0.1}}\nnetworks: {default: {ipam: {config: [{subnet: 10.0.0.0/24}]}}}", "the gateway or another"),
        ("\nnetworks: {default: {driver_opts: {com.docker.network.bridge.enable_icc: 'false'}}}", "no bridge of its own"),
        ("\nnetworks: {default: {driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}}}", "before each port"),
        ("\nname: kube-system", "choose another name"),
        ("\nx-coracle: {replicate: 2Gi}", "x-coracle.replicate: Coracle does not know"),
        ("\nx-coracle: {replicated: 512m}", "not a size"),
        ("\nx-coracle: {claim_paths: /DATA}", "must be a list"),
        ("\nx-coracle: {without: [wbe]}", "no service"),
    ] {
        let refusals = attempt(text).expect_err(text).to_string();
        assert!(refusals.contains(expected), "{text}: {refusals}");
    }
    assert_eq!(attempt("gpus: all, cgroup: host").unwrap_err().0.len(), 2);
}

#[test]
#[rustfmt::skip]
fn differences_are_warned_of() {
    for (text, expected) in [
        ("volumes: ['./nginx.conf:/c']", "becomes a directory"),
        ("volumes: ['~/db:/d']", "/home/pi/db of the board"),
        ("volumes: ['db:/d']\nvolumes: {db: {name: old}}", "not shared with Docker"),
        ("volumes: ['/srv:/d']\nx-coracle: {replicated: 1Gi}", "cannot fail over"),
        ("volumes: ['/srv:/d', '/srv/a:/a']\nx-coracle: {claim_paths: [/srv/a]}", "stored elsewhere"),
        ("labels: [traefik.enable=true]", "protect nothing"),
        ("build: .", "nothing is built"),
        ("\n  b: {build: ., pull_policy: never}", "existing image app-b"),
        ("attach: false", "has no effect"),
    ] {
        let warnings = attempt(text).expect(text).warnings;
        assert!(matches!(warnings.as_slice(), [only] if only.contains(expected)), "{text}: {warnings:?}");
    }
}

#[test]
fn the_manual_has_the_table_of_keys() {
    let quoted = |words: &str| format!("`{}`", words.replace(' ', "`, `"));
    let mut lines = vec!["|---|---|---|---|".to_owned()];
    for (scopes, rows) in TABLE {
        let mut scope = if scopes.is_empty() {
            "The file".to_owned()
        } else {
            quoted(scopes)
        };
        for (support, keys, note) in *rows {
            let support = match support {
                Support::Done => "done",
                Support::Harmless => "harmless",
                Support::Warned => "harmless, with a warning",
                Support::Refused | Support::RefusedAlone => "refused",
            };
            lines.push(format!(
                "| {scope} | {} | {support} | {note} |",
                quoted(keys)
            ));
            scope.clear();
        }
    }

    let table = lines.join("\n") + "\n\n";
    let manual = include_str!("../../../../docs/reference/compose.md");
    assert!(
        manual.contains(&table),
        "docs/reference/compose.md needs this table:\n{table}"
    );
}

#[test]
fn each_mount_of_inline_content_counts_against_the_limit() {
    let mounts: Vec<_> = (0..130)
        .map(|number| format!("{{source: c, target: /{number}}}"))
        .collect();
    let content = "a".repeat(64 << 10);
    let text = format!(
        "configs: [{}]\nconfigs: {{c: {{content: {content}}}}}",
        mounts.join(", ")
    );

    let refusals = attempt(&text).map(drop).unwrap_err().to_string();
    assert!(refusals.contains("8 MiB"), "{refusals}");
}

#[test]
#[rustfmt::skip]
fn names_are_those_of_each_network() {
    let text = "links: ['b:old'], networks: {n1: {aliases: [DB]}, n2: }\n  b: {image: x, networks: {n2: {aliases: [db]}}}\nnetworks: {n1: {}, n2: {external: true}}";
    let objects = attempt(text).unwrap().objects;
    let web = objects.iter().find(|object| object["kind"] == "Service" && object["metadata"]["name"] == "web").unwrap();
    let memberships: Memberships = serde_json::from_str(web["metadata"]["annotations"][NETWORKS].as_str().unwrap()).unwrap();

    let mut networks: Vec<_> = memberships.networks.values().map(|network| (network.is_shared, network.names.contains("db"))).collect();
    networks.sort_unstable();
    assert_eq!(networks, [(false, true), (true, false)]);
    assert_eq!(json!(memberships.links), json!({"old": "b"}));
}

#[test]
fn only_written_keys_get_a_warning() {
    for (keys, count) in [
        ("links: [b]", 0),
        ("network_mode: 'service:b'", 0),
        (
            "depends_on: {b: {condition: service_started, restart: true}}",
            0,
        ),
        ("attach: false", 1),
    ] {
        let translation = attempt(&format!("{keys}\n  b: {{image: x}}")).unwrap();
        assert_eq!(translation.warnings.len(), count, "{keys}");
    }
}
