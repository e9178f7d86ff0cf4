//! WebSocket clients other than kubectl, such as browsers and older libraries, with every subprotocol and without one.

use crate::common::TestNode;
use crate::common::background::Background;
use crate::lifecycle::script_pod;
use crate::namespace;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{Message, WebSocket, client};

tests![
    commands_by_every_subprotocol,
    input_outlives_its_client,
    logs_by_every_subprotocol,
    ports_by_every_subprotocol,
    sockets_pass_through_the_proxy,
];

/// `kubectl proxy`, which authenticates the requests.
struct Proxy {
    _process: Background,
    port: u16,
}

impl Proxy {
    fn start(node: &TestNode) -> Proxy {
        let mut command = node.kubectl_command();
        command.args(["proxy", "--port=0", "--disable-filter"]);
        let mut child = command.stdout(Stdio::piped()).spawn().expect("kubectl");
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().expect("piped"))
            .read_line(&mut line)
            .expect("its port");
        let port = line
            .trim()
            .rsplit(':')
            .next()
            .and_then(|port| port.parse().ok());
        Proxy {
            port: port.unwrap_or_else(|| panic!("{line:?}")),
            _process: Background(child),
        }
    }

    fn open(&self, path: &str, protocol: Option<&str>) -> WebSocket<TcpStream> {
        let url = format!("ws://127.0.0.1:{}{path}", self.port);
        let mut request = url.into_client_request().expect("a URL");
        if let Some(protocol) = protocol {
            let value = protocol.parse().expect("a header");
            request
                .headers_mut()
                .insert("sec-websocket-protocol", value);
        }
        let stream = TcpStream::connect(("127.0.0.1", self.port)).expect("kubectl proxy");
        stream
            .set_read_timeout(Some(crate::common::WAIT_TIMEOUT))
            .expect("a timeout");
        match client(request, stream) {
            Ok((socket, _)) => socket,
            Err(error) => panic!("{protocol:?}: {error}"),
        }
    }
}

/// All messages until the close, without empty ones. Text messages get the prefix `text`.
fn messages(socket: &mut WebSocket<TcpStream>) -> Vec<String> {
    let mut all = Vec::new();
    loop {
        match socket.read() {
            Ok(Message::Binary(bytes)) => all.push(String::from_utf8_lossy(&bytes).into_owned()),
            Ok(Message::Text(text)) => all.push(format!("text {text}")),
            Ok(Message::Close(Some(frame))) => {
                assert_eq!(u16::from(frame.code), 1000, "{frame}");
                return all;
            }
            Ok(_) => {}
            Err(error) => panic!("{error} after {all:?}"),
        }
    }
}

fn commands_by_every_subprotocol() {
    let node = namespace("sockets");
    node.kubectl_input(
        &["-n", "sockets", "apply", "-f", "-"],
        &script_pod("target", "Always", "sleep 3600"),
    )
    .must();
    node.wait_for("sockets", "pod/target", "{.status.phase}", "Running");
    let proxy = Proxy::start(&node);
    let script = "read%20line;echo%20$line;exit%203";
    let path = format!(
        "/api/v1/namespaces/sockets/pods/target/exec?command=sh&command=-c&command={script}&stdin=1&stdout=1&stderr=1"
    );
    let message = "command terminated with non-zero exit code";
    for (protocol, is_text, ends_with_status) in [
        (None, false, false),
        (Some("channel.k8s.io"), false, false),
        (Some("base64.channel.k8s.io"), true, false),
        (Some("v4.channel.k8s.io"), false, true),
        (Some("v4.base64.channel.k8s.io"), true, true),
    ] {
        let mut socket = proxy.open(&path, protocol);
        let input = if is_text {
            Message::text("0c2FpZAo=")
        } else {
            Message::binary(b"\0said\n".to_vec())
        };
        socket.send(input).expect("sent");
        let all = messages(&mut socket);
        let (first, output, end) = match &all[..] {
            [first, output, end] => (first.as_str(), output.as_str(), end.as_str()),
            _ => panic!("{protocol:?}: {all:?}"),
        };
        if is_text {
            assert_eq!(
                (first, output),
                ("text 1", "text 1c2FpZAo="),
                "{protocol:?}"
            );
            assert!(end.starts_with("text 3"), "{protocol:?}: {end}");
        } else {
            assert_eq!((first, output), ("\u{1}", "\u{1}said\n"), "{protocol:?}");
            assert!(end.starts_with('\u{3}') && end.contains(message), "{end}");
            assert_eq!(end.contains("ExitCode"), ends_with_status, "{end}");
        }
    }
}

/// Ansible's `k8s_cp` sends an archive in pieces of a MiB and disconnects without waiting for `tar`.
fn input_outlives_its_client() {
    use crate::volumes::{apply, inside, wait_inside};
    let space = "hasty-socket";
    let node = namespace(space);
    apply(&node, space, &script_pod("target", "Always", "sleep 3600"));
    node.wait_for(space, "pod/target", "{.status.phase}", "Running");
    let proxy = Proxy::start(&node);
    let script = coracle_client::encode_segment(
        "until test -e /tmp/go; do sleep 0.1; done; echo unread; wc -c > /tmp/count",
    );
    let path = format!(
        "/api/v1/namespaces/{space}/pods/target/exec?command=sh&command=-c&command={script}&stdin=1&stdout=1"
    );
    let mut socket = proxy.open(&path, Some("v4.channel.k8s.io"));
    socket
        .send(Message::binary(vec![0; 1 + (1 << 20)]))
        .expect("sent");
    socket.close(None).expect("closed");
    // The server pings an idle client, so a read's timeout alone would not end this.
    assert!(crate::common::eventually(|| socket.read().is_err()));
    inside(&node, space, "target", "touch /tmp/go");
    wait_inside(&node, space, "target", "cat /tmp/count", "1048576\n");
}

fn logs_by_every_subprotocol() {
    let node = namespace("log-sockets");
    node.kubectl_input(
        &["-n", "log-sockets", "apply", "-f", "-"],
        &script_pod("talker", "Never", "echo said"),
    )
    .must();
    node.wait_for("log-sockets", "pod/talker", "{.status.phase}", "Succeeded");
    let proxy = Proxy::start(&node);
    for (protocol, expected) in [
        (None, ["", "said\n"]),
        (Some("binary.k8s.io"), ["", "said\n"]),
        (Some("base64.binary.k8s.io"), ["text ", "text c2FpZAo="]),
    ] {
        let path = "/api/v1/namespaces/log-sockets/pods/talker/log?follow=true";
        let mut socket = proxy.open(path, protocol);
        assert_eq!(messages(&mut socket), expected, "{protocol:?}");
    }
}

const ECHO: &str = "exec nc -ll -p 7 -e cat";

fn ports_by_every_subprotocol() {
    let node = namespace("port-sockets");
    node.kubectl_input(
        &["-n", "port-sockets", "apply", "-f", "-"],
        &script_pod("server", "Never", ECHO),
    )
    .must();
    node.wait_for("port-sockets", "pod/server", "{.status.phase}", "Running");
    let probe = [
        "-n",
        "port-sockets",
        "exec",
        "server",
        "--",
        "sh",
        "-c",
        "echo | nc 127.0.0.1 7",
    ];
    assert!(crate::common::eventually(|| node.kubectl(&probe).ok));
    let proxy = Proxy::start(&node);
    let path = "/api/v1/namespaces/port-sockets/pods/server/portforward?ports=7";
    for (protocol, request, expected) in [
        (
            None,
            Message::binary(b"\0said".to_vec()),
            Message::binary(b"\0said".to_vec()),
        ),
        (
            Some("v4.base64.channel.k8s.io"),
            Message::text("0c2FpZA=="),
            Message::text("0c2FpZA=="),
        ),
    ] {
        let mut socket = proxy.open(path, protocol);
        // Each of the two channels begins with the port number.
        for _ in 0..2 {
            socket.read().expect("a beginning");
        }
        socket.send(request).expect("sent");
        assert_eq!(socket.read().expect("an answer"), expected, "{protocol:?}");
    }
}

fn sockets_pass_through_the_proxy() {
    let node = namespace("proxy-sockets");
    // A server that accepts any upgrade and then echoes its input.
    let agree = r"while read line && test ${#line} -gt 1; do :; done; printf 'HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n'; exec cat";
    let script = format!("cat > /tmp/agree <<'E'\n{agree}\nE\nexec nc -ll -p 7 -e sh /tmp/agree");
    node.kubectl_input(
        &["-n", "proxy-sockets", "apply", "-f", "-"],
        &script_pod("server", "Never", &script),
    )
    .must();
    node.wait_for("proxy-sockets", "pod/server", "{.status.phase}", "Running");
    let proxy = Proxy::start(&node);
    let connect = || {
        let mut stream = TcpStream::connect(("127.0.0.1", proxy.port)).ok()?;
        stream
            .set_read_timeout(Some(crate::common::WAIT_TIMEOUT))
            .ok()?;
        let path = "/api/v1/namespaces/proxy-sockets/pods/server:7/proxy/";
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n"
        )
        .ok()?;
        let mut reader = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head).ok()? > 0 {}
        head.starts_with("HTTP/1.1 101").then_some(reader)
    };
    let mut upgraded = None;
    assert!(crate::common::eventually(|| {
        upgraded = connect();
        upgraded.is_some()
    }));
    let mut stream = upgraded.expect("upgraded");
    for word in ["one", "two"] {
        stream.get_mut().write_all(word.as_bytes()).expect("sent");
        let mut received = [0; 3];
        stream.read_exact(&mut received).expect("an answer");
        assert_eq!(received, word.as_bytes());
    }
}
