//! `kubectl attach` and `kubectl run -it`.

use crate::common::background::Background;
use crate::common::host::require_programs;
use crate::common::seen;
use crate::common::{TestNode, WAIT_TIMEOUT, eventually};
use crate::namespace;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{ChildStdout, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

tests![
    several_clients_see_the_output,
    input_ends_with_the_first_client_where_asked,
    input_stays_open_where_not_asked,
    a_reader_that_pauses_gets_all_output,
    a_killed_client_blocks_nothing,
    a_terminal_is_attached_and_resized,
    run_interactively_and_remove,
    run_with_piped_input,
];

/// Starts a pod; `fields` are more lines of its container.
fn pod(node: &TestNode, namespace: &str, name: &str, script: &str, fields: &str) {
    node.kubectl_input(
        &["-n", namespace, "apply", "-f", "-"],
        &format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  restartPolicy: Never\n  terminationGracePeriodSeconds: 0\n  containers:\n  - name: main\n    image: {}\n    command: [sh, -c, {script:?}]\n{fields}",
            crate::busybox::IMAGE
        ),
    )
    .must();
    node.wait_for(
        namespace,
        &format!("pod/{name}"),
        "{.status.phase}",
        "Running",
    );
}

struct Client {
    child: Background,
    lines: mpsc::Receiver<String>,
}

impl Client {
    fn start(command: &mut Command) -> Client {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("a client");
        let lines = lines(child.stdout.take().expect("piped"));
        Client {
            child: Background(child),
            lines,
        }
    }

    fn attach(node: &TestNode, namespace: &str, arguments: &[&str]) -> Client {
        let mut command = node.kubectl_command();
        command.args(["-n", namespace, "attach"]).args(arguments);
        Client::start(&mut command)
    }

    fn send(&mut self, text: &str) {
        let input = self.child.0.stdin.as_mut().expect("piped");
        input
            .write_all(text.as_bytes())
            .expect("the client listens");
        input.flush().expect("the client listens");
    }

    /// True if the client prints a line with `text` within 200 ms of the previous one.
    fn prints_soon(&self, text: &str) -> bool {
        while let Ok(line) = self.lines.recv_timeout(Duration::from_millis(200)) {
            if line.contains(text) {
                return true;
            }
        }
        false
    }

    /// Waits for a line with `text`.
    #[track_caller]
    fn wait_for_line(&self, text: &str) {
        let mut received = Vec::new();
        loop {
            match self.lines.recv_timeout(WAIT_TIMEOUT) {
                Ok(line) if line.contains(text) => return,
                Ok(line) => received.push(line),
                Err(error) => panic!("no {text:?} ({error}) in {received:?}"),
            }
        }
    }

    #[track_caller]
    fn wait(mut self) -> (Option<i32>, String) {
        drop(self.child.0.stdin.take());
        let mut status = None;
        let ended = eventually(|| {
            status = self.child.0.try_wait().expect("a child");
            status.is_some()
        });
        assert!(ended, "the client does not end");
        let mut errors = String::new();
        let _ = self
            .child
            .0
            .stderr
            .take()
            .expect("piped")
            .read_to_string(&mut errors);
        (status.and_then(|s| s.code()), errors)
    }
}

fn lines(output: ChildStdout) -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut reader = BufReader::new(output);
        let mut line = Vec::new();
        while matches!(reader.read_until(b'\n', &mut line), Ok(1..)) {
            if sender
                .send(String::from_utf8_lossy(&line).into_owned())
                .is_err()
            {
                return;
            }
            line.clear();
        }
    });
    receiver
}

const TICKER: &str = "n=0; while :; do echo tick $n; echo tock $n >&2; n=$((n+1)); sleep 0.2; done";

fn several_clients_see_the_output() {
    let node = namespace("attach");
    pod(&node, "attach", "ticker", TICKER, "");
    let clients: Vec<Client> = (0..4)
        .map(|_| Client::attach(&node, "attach", &["ticker"]))
        .chain([Client::start(
            crate::common::coracle()
                .env("KUBECONFIG", node.kubeconfig())
                .args(["-n", "attach", "attach", "ticker"]),
        )])
        .collect();
    for client in &clients {
        client.wait_for_line("tick");
        client.wait_for_line("tick");
    }
    // The clients disconnect. The container and its log continue.
    drop(clients);
    let count = || {
        let log = node.kubectl(&["-n", "attach", "logs", "ticker"]).must();
        (
            log.stdout.matches("tick").count(),
            log.stdout.matches("tock").count(),
        )
    };
    let before = count();
    assert!(before.0 > 0 && before.1 > 0);
    assert!(
        eventually(|| seen(count()) > before),
        "the log stands still"
    );
    node.wait_for("attach", "pod/ticker", "{.status.phase}", "Running");
    node.kubectl(&["-n", "attach", "delete", "pod", "ticker"])
        .must();
}

const ECHO: &str = "while read line; do echo got $line; done; echo end of input; sleep 3600";

fn input_ends_with_the_first_client_where_asked() {
    let node = namespace("attach-once");
    pod(
        &node,
        "attach-once",
        "echo",
        ECHO,
        "    stdin: true\n    stdinOnce: true\n",
    );
    let watcher = Client::attach(&node, "attach-once", &["echo"]);
    let mut first = Client::attach(&node, "attach-once", &["-i", "echo"]);
    first.send("one\n");
    first.wait_for_line("got one");
    first.send("two\n");
    first.wait_for_line("got two");
    // The watcher must be attached before the first client leaves.
    assert!(eventually(|| {
        first.send("again\n");
        watcher
            .lines
            .recv_timeout(Duration::from_millis(200))
            .is_ok()
    }));
    // The first client is killed. The other one stays attached.
    drop(first);
    watcher.wait_for_line("end of input");
    node.kubectl(&["-n", "attach-once", "delete", "pod", "echo"])
        .must();
    // When the container ends, the client exits with 0.
    let (code, _) = watcher.wait();
    assert_eq!(code, Some(0));
}

fn input_stays_open_where_not_asked() {
    let node = namespace("attach-more");
    pod(&node, "attach-more", "echo", ECHO, "    stdin: true\n");
    for word in ["one", "two", "three"] {
        let mut client = Client::attach(&node, "attach-more", &["-i", "echo"]);
        client.send(&format!("{word}\n"));
        client.wait_for_line(&format!("got {word}"));
        // The client exits when its input ends.
        let (code, errors) = client.wait();
        assert_eq!(code, Some(0), "{errors}");
    }
    let log = node.kubectl(&["-n", "attach-more", "logs", "echo"]).must();
    assert_eq!(log.stdout, "got one\ngot two\ngot three\n");
    node.kubectl(&["-n", "attach-more", "delete", "pod", "echo"])
        .must();
}

fn a_reader_that_pauses_gets_all_output() {
    let node = namespace("attach-pause");
    let image = crate::busybox::IMAGE;
    let wanted = (1..=2_000_000)
        .map(|n| format!("{n}\n"))
        .collect::<String>();
    let mut by_coracle = crate::common::coracle();
    by_coracle.env("KUBECONFIG", node.kubeconfig());
    // kubectl may attach after the command has begun.
    let dumps = [
        (node.kubectl_command(), "theirs", "read line; seq 2000000"),
        (by_coracle, "ours", "seq 2000000"),
    ];

    std::thread::scope(|scope| {
        for (mut command, name, script) in dumps {
            let wanted = &wanted;
            scope.spawn(move || {
                command.args(["-n", "attach-pause", "run", name, "-i", "--rm", "-q"]);
                command.args([
                    "--restart=Never",
                    "--image",
                    image,
                    "--command",
                    "--",
                    "sh",
                    "-c",
                    script,
                ]);
                command.stdin(Stdio::piped()).stdout(Stdio::piped());
                let mut client = Background(command.spawn().unwrap());
                client.0.stdin.take().unwrap().write_all(b"go\n").unwrap();

                let mut output = client.0.stdout.take().unwrap();
                let mut dump = vec![0];
                output.read_exact(&mut dump).unwrap();
                // The pause is the situation, as with ssh or a USB stick.
                std::thread::sleep(Duration::from_secs(8));
                output.read_to_end(&mut dump).unwrap();

                assert!(client.0.wait().unwrap().success(), "{name}");
                assert!(
                    dump == wanted.as_bytes(),
                    "{name}: {} of {} bytes",
                    dump.len(),
                    wanted.len()
                );
            });
        }
    });
}

fn a_killed_client_blocks_nothing() {
    let node = namespace("attach-slow");
    // Much more output than all buffers between the container and the client hold.
    let script = "while read word && test $word != go; do echo heard $word; done; yes 'a line of some length, so that it soon fills every buffer' | head -c 30000000; echo; echo the end; sleep 3600";
    pod(&node, "attach-slow", "talker", script, "    stdin: true\n");
    let stuck = Client::attach(&node, "attach-slow", &["talker"]);
    let mut good = Client::attach(&node, "attach-slow", &["-i", "talker"]);
    let pid = nix::unistd::Pid::from_raw(stuck.child.0.id() as i32);
    // Both clients must be attached before the output begins.
    assert!(eventually(|| {
        good.send("hello\n");
        stuck.prints_soon("heard hello")
    }));
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGSTOP).expect("kubectl runs");
    good.send("go\n");
    good.wait_for_line("a line of some length");
    drop(stuck);
    good.wait_for_line("the end");
    let log = node
        .kubectl(&["-n", "attach-slow", "logs", "talker", "--tail", "1"])
        .must();
    assert_eq!(log.stdout, "the end\n");
    node.kubectl(&["-n", "attach-slow", "delete", "pod", "talker"])
        .must();
}

/// Runs `command` in a terminal, with `input` as the keyboard.
fn in_terminal(command: &str) -> Client {
    require_programs(&["script"]);
    Client::start(Command::new("script").args(["-qec", command, "/dev/null"]))
}

fn a_terminal_is_attached_and_resized() {
    let node = namespace("attach-tty");
    let script = "test -t 0 && echo a terminal; while read line; do echo got $line; stty size; done; sleep 3600";
    pod(
        &node,
        "attach-tty",
        "shell",
        script,
        "    stdin: true\n    tty: true\n",
    );
    let mut client = in_terminal(&format!(
        "stty rows 33 cols 111; exec kubectl --kubeconfig {} -n attach-tty attach -it shell",
        node.kubeconfig().display()
    ));
    client.send("one\n");
    client.wait_for_line("got one");
    // kubectl first sends a size that is one larger, so that programs redraw.
    assert!(eventually(|| {
        client.send("again\n");
        client.prints_soon("33 111")
    }));
    drop(client);
    let mut client = in_terminal(&format!(
        "stty rows 44 cols 99; exec {} --kubeconfig {} -n attach-tty attach -it shell",
        env!("CARGO_BIN_EXE_coracle"),
        node.kubeconfig().display()
    ));
    client.send("two\n");
    client.wait_for_line("got two");
    assert!(eventually(|| {
        client.send("again\n");
        client.prints_soon("44 99")
    }));
    drop(client);
    // With a terminal, the log holds what the terminal showed.
    let log = node.kubectl(&["-n", "attach-tty", "logs", "shell"]).must();
    assert!(log.stdout.contains("got two\r\n"), "{:?}", log.stdout);
    node.kubectl(&["-n", "attach-tty", "delete", "pod", "shell"])
        .must();
}

fn run_interactively_and_remove() {
    let node = namespace("attach-run");
    let mut client = in_terminal(&format!(
        "kubectl --kubeconfig {} -n attach-run run shell -it --rm --restart=Never --image={} --command -- sh",
        node.kubeconfig().display(),
        crate::busybox::IMAGE
    ));
    node.wait_for("attach-run", "pod/shell", "{.status.phase}", "Running");
    client.send("echo $((40 + 2)) sheep\n");
    client.wait_for_line("42 sheep");
    client.send("exit\n");
    client.wait_for_line("deleted");
    let (code, errors) = client.wait();
    assert_eq!(code, Some(0), "{errors}");
    assert!(eventually(|| !node
        .kubectl(&["-n", "attach-run", "get", "pod", "shell"])
        .ok));
}

fn run_with_piped_input() {
    let node = namespace("attach-pipe");
    // Half a megabyte through the container and back, and then the end of input.
    let text: String = (0..50_000).map(|n| format!("line {n}\n")).collect();
    let mut command = node.kubectl_command();
    command.args([
        "-n",
        "attach-pipe",
        "run",
        "cat",
        "-i",
        "--rm",
        "-q",
        "--restart=Never",
        "--image",
        crate::busybox::IMAGE,
        "--command",
        "--",
        "cat",
    ]);
    let ran = crate::common::run_with_input(&mut command, &text).must();
    assert!(
        ran.stdout.starts_with(&text),
        "{} bytes of {}: {} … {}",
        ran.stdout.len(),
        text.len(),
        ran.stdout.get(..80).unwrap_or_default(),
        ran.stderr
    );
}
