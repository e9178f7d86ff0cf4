//! HTTP and HTTPS requests through Ingresses to real pods.

use crate::busybox::IMAGE;
use crate::common::{CommandResult, TestNode, eventually, free_port, in_mount_namespace, run};
use crate::import_busybox;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

tests![
    a_restart_refuses_no_connection,
    guards_outlast_a_crash_without_the_store,
    hosts_paths_and_certificates,
    settings_without_effect_get_a_warning
];

const HOST: &str = "shop.example.com";

/// A pod that answers with its name, and its Service.
fn web(name: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, labels: {{app: {name}}}}}\nspec:\n  terminationGracePeriodSeconds: 0\n  \
         containers:\n  - name: main\n    image: {IMAGE}\n    \
         command: [sh, -c, 'mkdir -p /tmp/w/shop; echo {name} | tee /tmp/w/index.html > /tmp/w/shop/index.html; exec httpd -f -p 8080 -h /tmp/w']\n---\n\
         apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec:\n  selector: {{app: {name}}}\n  \
         ports: [{{name: http, port: 80, targetPort: 8080}}]\n---\n"
    )
}

fn ask(scheme: &str, port: u16, host: &str, path: &str, more: &[&str]) -> CommandResult {
    run(Command::new("curl")
        .args([
            "--silent",
            "--show-error",
            "--max-time",
            "10",
            "--noproxy",
            "*",
        ])
        .args(["--resolve", &format!("{host}:{port}:127.0.0.1")])
        .args(more)
        .arg(format!("{scheme}://{host}:{port}{path}")))
}

/// Also returns the ports for HTTP and HTTPS.
fn node_with_ingress() -> (TestNode, u16, u16) {
    let (node, http, https) = start_with_ingress(TestNode::prepare());
    import_busybox(&node);
    (node, http, https)
}

fn start_with_ingress(mut node: TestNode) -> (TestNode, u16, u16) {
    let (http, https) = (free_port(), free_port());
    node.options = vec![
        "--ingress".to_owned(),
        format!("--ingress-http=127.0.0.1:{http}"),
        format!("--ingress-https=127.0.0.1:{https}"),
    ];
    node.up();
    (node, http, https)
}

fn hosts_paths_and_certificates() {
    let (mut node, http, https) = node_with_ingress();
    ask("http", http, HOST, "/", &[]).must_say("no Ingress or route has a rule");

    let path = |path: &str, service: &str| {
        format!(
            "{{path: {path}, pathType: Prefix, backend: {{service: {{name: {service}, port: {{name: http}}}}}}}}"
        )
    };
    let ingress = format!(
        "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {{name: shop}}\nspec:\n  \
         tls: [{{hosts: [{HOST}], secretName: shop-tls}}]\n  rules:\n  - host: {HOST}\n    http:\n      paths: [{}, {}]\n",
        path("/", "front"),
        path("/shop", "back"),
    );
    node.apply(&[web("front"), web("back"), ingress].concat());
    let says = |scheme: &str, port: u16, path: &str, more: &[&str], expected: &str| {
        let mut response = String::new();
        let found = eventually(|| {
            response = ask(scheme, port, HOST, path, more).stdout;
            response.contains(expected)
        });
        assert!(
            found,
            "{scheme} {path}: {response:?}, not {expected:?}\n{}",
            node.log()
        );
    };
    // With the newline, because the ingress's own error pages also name the Service.
    says("http", http, "/", &[], "front\n");
    says("http", http, "/shop/", &[], "back\n");
    ask("http", http, "other.example.com", "/", &[]).must_say("404");
    node.wait_for(
        "default",
        "ingress/shop",
        "{.status.loadBalancer.ingress[0].ip}",
        "127.0.0.1",
    );
    node.wait_for(
        "default",
        "ingressclass/coracle",
        "{.spec.controller}",
        "coracle.dev/ingress",
    );

    let directory = tempfile::tempdir().expect("a directory");
    let secret = |name: &str, secret_type: &str| {
        let generated =
            rcgen::generate_simple_self_signed([HOST.to_owned()]).expect("a certificate");
        let file = |kind: &str| {
            directory
                .path()
                .join(format!("{name}.{kind}"))
                .to_string_lossy()
                .into_owned()
        };
        let (certificate, key) = (file("crt"), file("key"));
        std::fs::write(&certificate, generated.cert.pem()).expect("written");
        std::fs::write(&key, generated.signing_key.serialize_pem()).expect("written");
        let arguments = [
            "create",
            "secret",
            "tls",
            "shop-tls",
            "--dry-run=client",
            "-o",
            "yaml",
        ];
        let manifest =
            node.kubectl(&[&arguments[..], &["--cert", &certificate, "--key", &key]].concat());
        node.apply(
            &manifest
                .must()
                .stdout
                .replace("kubernetes.io/tls", secret_type),
        );
        certificate
    };
    // New connections use the replaced certificate.
    let usual = "kubernetes.io/tls";
    for (name, secret_type) in [("first", usual), ("second", usual), ("third", "Opaque")] {
        if secret_type != usual {
            node.kubectl(&["delete", "secret", "shop-tls"]).must();
        }
        let certificate = secret(name, secret_type);
        says(
            "https",
            https,
            "/shop/",
            &["--cacert", &certificate],
            "back",
        );
    }
    says(
        "https",
        https,
        "/",
        &["--insecure", "--http2", "--write-out", "%{http_version}"],
        "front\n2",
    );

    // A route that asks for a password is closed, although a broader one leads to the same pod.
    let kubectl = |line: &str| node.kubectl(&line.split(' ').collect::<Vec<_>>()).must();
    let password = "nginx.ingress.kubernetes.io/auth-type";
    let created = kubectl(&format!(
        "create ingress till --rule={HOST}/shop/index.html=back:80 --annotation={password}=basic"
    ));
    assert!(created.stderr.contains("is not served"), "{created:?}");
    says("http", http, "/shop/index.html", &[], "403 Forbidden");
    ask(
        "https",
        https,
        HOST,
        "/shop/x/..//%69ndex.html",
        &["--insecure", "--path-as-is"],
    )
    .must_say("403 Forbidden");
    ask("http", http, HOST, "/", &[]).must_say("front");
    node.coracle(&["status"])
        .must_fail_with("IngressClosed")
        .must_fail_with(password);
    kubectl("annotate ingress till coracle.dev/serve-unprotected=true");
    says("http", http, "/shop/index.html", &[], "back");
    assert!(!node.coracle(&["status"]).stdout.contains("IngressClosed"));

    // A password follows its Secret.
    kubectl(
        "annotate ingress till coracle.dev/serve-unprotected- nginx.ingress.kubernetes.io/auth-secret=users",
    );
    let till_says = |user, expected| {
        let options = ["--insecure", "--user", user];
        says("https", https, "/shop/index.html", &options, expected);
    };
    till_says("me:old", "passwords of this site");
    node.coracle(&["status"])
        .must_fail_with("IngressPasswordsInvalid");
    kubectl("create secret generic users --from-literal=auth=me:{PLAIN}old");
    till_says("me:old", "back");
    kubectl(r#"patch secret users -p {"stringData":{"auth":"me:{PLAIN}new"}}"#);
    till_says("me:old", "401 Unauthorized");
    till_says("me:new", "back");
    refused_uploads_get_their_answer(https);
    kubectl("delete secret users");
    till_says("me:new", "passwords of this site");

    classes_stay_while_they_protect(&node);

    node.kubectl(&["delete", "pod", "front"]).must();
    says("http", http, "/", &[], "no ready endpoint");
    node.reset().must();
}

fn classes_stay_while_they_protect(node: &TestNode) {
    let kubectl = |line: &str| node.kubectl(&line.split(' ').collect::<Vec<_>>());
    let list = "nginx.ingress.kubernetes.io/allowlist-source-range";
    node.apply(
        "apiVersion: networking.k8s.io/v1\nkind: IngressClass\nmetadata: {name: private}\n\
         spec: {controller: coracle.dev/ingress}\n",
    );
    kubectl(&format!(
        "annotate ingressclass coracle private {list}=127.0.0.1"
    ))
    .must();
    kubectl("create ingress inner --class=private --rule=inner.test/*=back:80").must();

    kubectl("delete ingressclass coracle").must_fail_with(&format!("{list}-"));
    kubectl("delete ingressclass private --timeout=1s").must_fail_with("timed out");
    kubectl("get ingressclass private -o yaml").must_say("coracle.dev/ingress-protection");
    kubectl("delete ingressclass/private ingress/inner --timeout=60s").must();
}

fn refused_uploads_get_their_answer(port: u16) {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(4 << 20).unwrap();
    let body = format!("@{}", file.path().display());

    for version in ["--http1.1", "--http2"] {
        let options = ["--insecure", version, "--data-binary", &body];
        ask("https", port, HOST, "/shop/index.html", &options)
            .must()
            .must_say("401 Unauthorized");
    }
}

fn settings_without_effect_get_a_warning() {
    let node = crate::namespace("no-effect");
    let create = |object: &str| {
        let arguments = ["-n=no-effect", "create", "--dry-run=server", "-f-"];
        node.kubectl_input(&arguments, &format!("---\n{{apiVersion: v1, {object}}}"))
    };
    let service = |annotations: &str, spec: &str| {
        format!(
            "kind: Service, metadata: {{name: a, annotations: {{{annotations}}}}}, spec: {{type: LoadBalancer, ports: [{{port: 80}}], {spec}}}"
        )
    };

    for object in [
        &service("", "loadBalancerIP: 192.0.2.1"),
        &service("metallb.io/loadBalancerIPs: 192.0.2.1", ""),
        "kind: Node, metadata: {name: a, labels: {svccontroller.k3s.cattle.io/enablelb: 'true'}}",
        "kind: Pod, metadata: {name: a, annotations: {k8s.v1.cni.cncf.io/networks: lan}}, spec: {containers: [{name: a, image: a}]}",
    ] {
        let warnings = create(object).must().stderr;
        assert!(warnings.contains("has no effect"), "{object}: {warnings}");
    }
    let of_another = service(
        "",
        "loadBalancerIP: 192.0.2.1, loadBalancerClass: example.com/a",
    );
    assert_eq!(create(&of_another).must().stderr, "");
    create(&service("", "loadBalancerClass: coracle.dev/api-address")).must_fail_with("reserved");
}

fn a_restart_refuses_no_connection() {
    let (mut node, http, _) = node_with_ingress();
    let ingress = "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {name: shop}\n\
                   spec: {defaultBackend: {service: {name: front, port: {name: http}}}}\n";
    node.apply(&(web("front") + ingress));
    let visit = || ask("http", http, HOST, "/", &["--max-time", "60"]);
    assert!(eventually(|| visit().stdout == "front\n"));

    // The API and the ingress answer before the start has ended, and until then a stop holds no port.
    let await_start = |node: &TestNode, starts: usize| {
        let has_ended = || node.log().matches("the node is up").count() == starts;
        assert!(eventually(has_ended));
    };
    await_start(&node, 1);

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let visitor = || {
            while !is_done.load(Ordering::Relaxed) {
                assert_eq!(visit().must().stdout, "front\n");
            }
        };
        scope.spawn(visitor);
        scope.spawn(visitor);
        let restarts = scope.spawn(|| {
            for starts in 2..=4 {
                node.stop();
                node.up();
                await_start(&node, starts);
            }
        });
        let restarted = restarts.join();
        is_done.store(true, Ordering::Relaxed);
        restarted.expect("the node restarts");
    });

    // Without a next process, the hold ends by itself.
    node.stop();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, http));
    let refusal = TcpStream::connect_timeout(&address, Duration::from_mins(1)).unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::ConnectionRefused);
}

fn guards_outlast_a_crash_without_the_store() {
    in_mount_namespace(serves_without_the_store);
}

fn serves_without_the_store() {
    let node = TestNode::prepare();
    let run_dir = node.run_dir();
    run(Command::new("mount")
        .args(["--mkdir", "-t", "tmpfs", "run"])
        .arg(&run_dir))
    .must();
    let (mut node, http, _) = start_with_ingress(node);

    let kubectl = |node: &TestNode, line: &str| {
        node.kubectl(&line.split(' ').collect::<Vec<_>>()).must();
    };
    let answers = |user: &str, expected: &str| {
        let options = ["--user", user, "--write-out", "%{http_code}"];
        eventually(|| {
            ask("http", http, HOST, "/", &options)
                .stdout
                .ends_with(expected)
        })
    };
    let auth = "--annotation=nginx.ingress.kubernetes.io/auth";
    kubectl(&node, "create service clusterip empty --tcp=80");
    kubectl(
        &node,
        "create secret generic users --from-literal=auth=me:{PLAIN}old",
    );
    kubectl(
        &node,
        &format!(
            "create ingress shop --rule={HOST}/*=empty:80 {auth}-type=basic {auth}-secret=users"
        ),
    );
    assert!(answers("me:old", "503") && answers("me:new", "401"));
    kubectl(
        &node,
        r#"patch secret users -p {"stringData":{"auth":"me:{PLAIN}new"}}"#,
    );
    assert!(answers("me:old", "401"));
    node.kill_hard();

    // Opening a pipe waits for its other end.
    let lock = node.data_dir().join("store/lock");
    std::fs::remove_file(&lock).unwrap();
    run(Command::new("mkfifo").arg(&lock)).must();
    node.up_unready();
    assert!(answers("me:new", "503"), "{}", node.log());
    ask("http", http, HOST, "/", &["--user", "me:old"]).must_say("401 Unauthorized");
    let api = SocketAddr::from((Ipv4Addr::LOCALHOST, node.port));
    assert!(TcpStream::connect(api).is_err(), "the store has opened");

    // A process without its store does not renew the rules.
    std::thread::sleep(Duration::from_secs(15));
    node.kill_hard();
    node.up_unready();
    assert!(eventually(|| node
        .log()
        .contains("the saved rules may be outdated")));
    assert!(TcpStream::connect((Ipv4Addr::LOCALHOST, http)).is_err());

    node.kill_hard();
    std::fs::remove_file(&lock).unwrap();
    node.up();
    kubectl(&node, "delete ingress shop");
    assert!(answers("me:new", "404"));

    let lists = run_dir.join("traffic-lists");
    assert!(lists.exists());
    node.stop();
    assert!(!lists.exists(), "the Secrets have outlasted the node");
    node.reset();
    run(Command::new("umount").arg("--lazy").arg(&run_dir));
}
