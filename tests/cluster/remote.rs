//! exec, attach, cp, port-forward and the API's proxies, to pods on every node and through every node.

use crate::busybox::{self, IMAGE};
use crate::common::background::Background;
use crate::common::seen;
use crate::common::{CommandResult, TestNode, coracle, eventually, run, run_with_input, tail};
use crate::lab::Lab;
use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

tests![
    exec_attach_and_port_forward_through_every_node,
    copies_of_a_hundred_megabytes,
    streams_end_when_either_side_ends,
    proxies_reach_pods_of_every_node,
];

/// Two servers and an agent. Each has a pod with a web page that holds the pod's name, and a program that echoes its
/// input.
struct Cluster {
    lab: Lab,
    /// A kubeconfig for each node's own port. An agent forwards to a server.
    kubeconfigs: tempfile::TempDir,
}

/// Makes kubectl use SPDY, as older versions do.
const SPDY: [(&str, &str); 2] = [
    ("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "false"),
    ("KUBECTL_PORT_FORWARD_WEBSOCKETS", "false"),
];

impl Cluster {
    fn start() -> Cluster {
        let lab = Lab::cluster(2, 1);
        let directory = tempfile::tempdir().unwrap();
        let archive = directory.path().join("busybox.tar");
        busybox::write_archive(&archive);
        let mut manifest = String::new();
        for (number, node) in lab.nodes.iter().enumerate() {
            let archive = archive.to_string_lossy();
            let import = ["image", "import", &archive, "--node", &node.name];
            lab.nodes[0].coracle(&import).must();
            let _ = write!(
                manifest,
                r#"---
apiVersion: v1
kind: Pod
metadata: {{name: pod{number}, labels: {{app: web}}}}
spec:
  nodeName: {}
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: {IMAGE}
    stdin: true
    command: [sh, -c, "mkdir -p /www/sub; hostname > /www/index.html; echo below > /www/sub/index.html; httpd -p 8080 -h /www; while read line; do echo $(hostname) heard $line; done; sleep 3600"]
    ports: [{{name: web, containerPort: 8080}}]
"#,
                node.name
            );
        }
        lab.nodes[0].apply(&manifest);
        for number in 0..lab.nodes.len() {
            let pod = format!("pod/pod{number}");
            lab.nodes[0].wait_for("default", &pod, "{.status.phase}", "Running");
        }
        let kubeconfigs = tempfile::tempdir().unwrap();
        let first = fs::read_to_string(lab.nodes[0].kubeconfig()).unwrap();
        for number in 0..lab.nodes.len() {
            let named = |at: usize| format!("server: https://{}:6443\n", lab.address(at));
            let own = format!("{}    tls-server-name: kubernetes\n", named(number));
            assert!(first.contains(&named(0)));
            let text = first.replace(&named(0), &own);
            fs::write(kubeconfigs.path().join(number.to_string()), text).unwrap();
        }
        Cluster { lab, kubeconfigs }
    }

    /// A client that connects through this node's port.
    fn through(&self, entry: usize, program: &str) -> Command {
        let mut command = match program {
            "kubectl" => self.lab.nodes[entry].kubectl_command(),
            _ => coracle(),
        };
        let kubeconfig = self.kubeconfigs.path().join(entry.to_string());
        command.env("KUBECONFIG", kubeconfig);
        command
    }
}

/// A running port-forward and its local port.
struct Forward {
    _process: Background,
    port: u16,
}

impl Forward {
    fn start(command: &mut Command) -> Forward {
        let child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let mut child = child.unwrap();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        let mut line = String::new();
        output.read_line(&mut line).unwrap();
        let port = line.strip_prefix("Forwarding from 127.0.0.1:");
        let port = port.and_then(|rest| rest.split(' ').next()?.parse().ok());
        std::thread::spawn(move || std::io::copy(&mut output, &mut std::io::sink()));
        Forward {
            port: port.unwrap_or_else(|| panic!("{line:?}")),
            _process: Background(child),
        }
    }

    /// The last line of the pod's page.
    fn page(&self) -> Option<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        stream
            .set_read_timeout(Some(Duration::from_secs(10)))
            .unwrap();
        write!(stream, "GET / HTTP/1.0\r\n\r\n").ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).ok()?;
        answer.lines().last().map(str::to_owned)
    }
}

fn exec_attach_and_port_forward_through_every_node() {
    let cluster = Cluster::start();
    for entry in 0..3 {
        for number in 0..3 {
            let pod = format!("pod{number}");
            for (program, variables) in [
                ("kubectl", &[][..]),
                ("kubectl", &SPDY[..]),
                ("coracle", &[][..]),
            ] {
                let description = format!("{program} {variables:?}, node {entry} to pod {number}");
                let command = || {
                    let mut command = cluster.through(entry, program);
                    command.envs(variables.iter().copied());
                    command
                };
                let script = format!("cat; hostname; exit {}", number + 4);
                let line = ["exec", "-i", &pod, "--", "sh", "-c", &script];
                let ran = run_with_input(command().args(line), "said\n");
                let expected = (Some(number + 4), format!("said\n{pod}\n"));
                assert_eq!(
                    (ran.code, ran.stdout),
                    expected,
                    "{description}: {}",
                    ran.stderr
                );

                let attached = command().args(["attach", "-i", &pod]).send_line("hello");
                assert_eq!(attached, format!("{pod} heard hello\n"), "{description}");

                let forward = Forward::start(command().args(["port-forward", &pod, ":8080"]));
                assert!(
                    eventually(|| seen(forward.page()).as_deref() == Some(&pod)),
                    "{description}: no page"
                );
            }
            let command = format!(
                "stty rows 33 cols 111; exec {} exec -it {pod} -- sh -c 'sleep 1; stty size'",
                quote(&cluster.through(entry, "kubectl"))
            );
            let ran = run(Command::new("script").args(["-qec", &command, "/dev/null"]));
            let what = format!("node {entry} to pod {number}: {ran:?}");
            assert!(ran.stdout.contains("33 111"), "{what}");
        }
    }
}

trait SendLine {
    /// Sends a line to the container and returns the line that it answers.
    fn send_line(&mut self, text: &str) -> String;
}

impl SendLine for Command {
    fn send_line(&mut self, word: &str) -> String {
        let piped = self.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = piped.stderr(Stdio::null()).spawn().unwrap();
        writeln!(child.stdin.as_mut().unwrap(), "{word}").unwrap();
        let mut line = String::new();
        let output = child.stdout.as_mut().unwrap();
        BufReader::new(output).read_line(&mut line).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
        line
    }
}

/// Quotes a command for a shell.
fn quote(command: &Command) -> String {
    let variables = command.get_envs().filter_map(|(name, value)| {
        let (name, value) = (name.to_string_lossy(), value?.to_string_lossy());
        Some(format!("{name}='{value}'"))
    });
    let words = [command.get_program()]
        .into_iter()
        .chain(command.get_args());
    let words = words.map(|word| format!("'{}'", word.to_string_lossy()));
    let line: Vec<String> = variables.chain(words).collect();
    format!("env {}", line.join(" "))
}

fn copies_of_a_hundred_megabytes() {
    let cluster = Cluster::start();
    let directory = tempfile::tempdir().unwrap();
    let big: Vec<u8> = (0..25_000_000u32)
        .flat_map(|number| number.wrapping_mul(2_654_435_761).to_le_bytes())
        .collect();
    let local = directory.path().join("big");
    fs::write(&local, &big).unwrap();
    // To the agent through a server, to a server through the agent, and to a server through another server.
    for (program, variables, entry, pod) in [
        ("kubectl", &[][..], 0, "pod2"),
        ("kubectl", &SPDY[..], 2, "pod1"),
        ("coracle", &[][..], 1, "pod0"),
    ] {
        let remote = format!("{pod}:/tmp/big");
        let back = directory.path().join(format!("from-{pod}"));
        let copy = |from: &str, to: &str| {
            let mut command = cluster.through(entry, program);
            run(command
                .envs(variables.iter().copied())
                .args(["cp", from, to]))
            .must();
        };
        copy(&local.to_string_lossy(), &remote);
        copy(&remote, &back.to_string_lossy());
        assert!(fs::read(&back).unwrap() == big, "{program} to {pod}");
        fs::remove_file(back).unwrap();
    }
}

fn sockets(node: &TestNode) -> usize {
    let entries = fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap();
    let links = entries
        .flatten()
        .filter_map(|entry| fs::read_link(entry.path()).ok());
    links
        .filter(|link| link.to_string_lossy().starts_with("socket:"))
        .count()
}

fn streams_end_when_either_side_ends() {
    let mut cluster = Cluster::start();
    let before = sockets(&cluster.lab.nodes[0]);
    let sleeper = |cluster: &Cluster, arguments: &[&str]| {
        let mut command = cluster.through(0, "kubectl");
        command.args(["exec", "pod2"]).args(arguments);
        command.args(["--", "sh", "-c", "echo here; sleep 1234; true"]);
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = piped.stderr(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        assert_eq!(line, "here\n");
        child
    };
    let sleepers = |cluster: &Cluster| -> CommandResult {
        run(cluster
            .through(1, "kubectl")
            .args(["exec", "pod2", "--", "ps"]))
        .must()
    };
    for arguments in [&[][..], &["-i"]] {
        let mut client = sleeper(&cluster, arguments);
        assert!(sleepers(&cluster).stdout.contains("sleep 1234"));
        client.kill().unwrap();
        client.wait().unwrap();
        assert!(
            eventually(|| !sleepers(&cluster).stdout.contains("sleep 1234")),
            "the command still runs after its client has ended"
        );
    }
    let mut clients = [sleeper(&cluster, &[]), sleeper(&cluster, &["-i"])];
    cluster.lab.nodes[2].kill_hard();
    for client in &mut clients {
        let mut code = None;
        let ended = eventually(|| {
            code = client.try_wait().unwrap();
            code.is_some()
        });
        assert!(ended, "a client still waits for a dead node");
        assert!(!code.unwrap().success());
    }
    let first = &cluster.lab.nodes[0];
    assert!(
        eventually(|| seen(sockets(first)) <= before),
        "{} sockets, {before} before\n{}",
        sockets(first),
        tail(&first.log(), 20)
    );
}

const SERVICE: &str = r"
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{name: http, port: 80, targetPort: web}, {port: 81, name: closed, targetPort: 81}]
";

fn proxies_reach_pods_of_every_node() {
    let cluster = Cluster::start();
    cluster.lab.nodes[0].apply(SERVICE);
    let get = |entry: usize, path: &str| {
        run(cluster
            .through(entry, "kubectl")
            .args(["get", "--raw", path]))
    };
    for entry in 0..3 {
        for number in 0..3 {
            let pod = format!("/api/v1/namespaces/default/pods/pod{number}");
            for (path, expected) in [
                (format!("{pod}/proxy/"), format!("pod{number}\n")),
                (format!("{pod}:8080/proxy/sub/"), "below\n".to_owned()),
                // The pod's server redirects to `/sub/`.
                (
                    format!("http:pod{number}:web/proxy/sub"),
                    "below\n".to_owned(),
                ),
            ] {
                let path = path.replace("http:", "/api/v1/namespaces/default/pods/http:");
                let mut ran = get(entry, &path);
                // The pod's server may not listen yet.
                eventually(|| {
                    ran = get(entry, &path);
                    ran.ok
                });
                assert_eq!(ran.stdout, expected, "{entry} {path}: {}", ran.stderr);
            }
        }
        // The Service's proxy balances: each pod answers at some time.
        let mut answered = std::collections::BTreeSet::new();
        let service = "/api/v1/namespaces/default/services/web:http/proxy/";
        assert!(
            eventually(|| {
                answered.insert(get(entry, service).stdout);
                answered.len() >= 3 && answered.contains("pod2\n")
            }),
            "{answered:?}"
        );
        for (path, message) in [
            ("services/web/proxy/", "no endpoints available for service"),
            ("services/web:82/proxy/", "no service port 82 found"),
            ("services/web:81/proxy/", "connection refused"),
            ("pods/pod1:1/proxy/", "connection refused"),
            ("pods/nobody/proxy/", "not found"),
        ] {
            get(entry, &format!("/api/v1/namespaces/default/{path}")).must_fail_with(message);
        }
    }
    let agent = &cluster.lab.nodes[2].name;
    for name in [
        agent.clone(),
        format!("{agent}:10250"),
        format!("https:{agent}:10250"),
    ] {
        let pods = get(1, &format!("/api/v1/nodes/{name}/proxy/pods")).must();
        assert!(pods.stdout.contains("\"pod2\""), "{}", pods.stdout);
        assert!(!pods.stdout.contains("\"pod1\""), "{}", pods.stdout);
    }
    // The kubelets' own ports, with the certificate that the API's clients trust.
    let address = "{.status.addresses[0].address}:{.status.daemonEndpoints.kubeletEndpoint.Port}";
    for (number, node) in cluster.lab.nodes.iter().enumerate() {
        let place = cluster.lab.nodes[0].value("default", &format!("node/{}", node.name), address);
        assert!(place.ends_with(":10250"), "{place}");
        let pods = run(cluster
            .through(0, "kubectl")
            .arg(format!("--server=https://{place}"))
            .args(["get", "--raw", "/runningpods"]))
        .must();
        assert!(
            pods.stdout.contains(&format!("\"pod{number}\"")),
            "{}",
            pods.stdout
        );
        assert_eq!(pods.stdout.matches("\"pod").count(), 1, "{}", pods.stdout);
    }
}
