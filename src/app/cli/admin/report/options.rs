//! The options of the service and of the running node. A value is shown only if its option is listed here. All other
//! values count as secrets, and are hidden in the whole report.

use super::redact::{HIDDEN, Redactor};
use super::source::{self, Host, ReadError};
use super::system::is_listed;
use crate::Cli;
use crate::admin::service_file::{self, OPTIONS};
use crate::admin::up::config_file;
use clap::CommandFactory;
use coracle_host::processes::{node_processes, without_children};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;
use toml::{Table, Value};

const PUBLIC_OPTIONS: &str = "advertise allowed-unsafe-sysctls api-address apply-dir audit-log bridge cgroup-root \
    cluster-cidr config data-dir default-not-ready-toleration-seconds default-runtime \
    default-unreachable-toleration-seconds device eviction-hard eviction-soft hub-access hub-address hub-listen \
    image-dir image-gc-high-threshold image-gc-low-threshold ingress-address ingress-classes ingress-http \
    ingress-https join kube-reserved kubelet-listen listen load-balancer-addresses manifest-dir mesh-listen \
    node-monitor-grace-period node-name overlay pod-cidr pod-max-pids profile release-interval release-rate \
    release-wave release-window replace-voters-after resolv-conf role run-dir service-cidr shutdown-grace-period \
    site-name swap-behavior system-reserved tls-san upgrade-dir watchdog";
/// Variables whose names are shown.
const VARIABLES: &str = "CORACLE_COMMAND CORACLE_SECRETS_KEY CORACLE_TOKEN HTTP_PROXY HTTPS_PROXY \
    NO_PROXY RUST_LOG";
const PUBLIC_WORDS: &str = "up join witness demo true false";

pub fn is_public_option(name: &str) -> bool {
    is_listed(PUBLIC_OPTIONS, name)
}

#[derive(Default)]
pub struct Options {
    pub text: String,
    pub redactor: Redactor,
    /// The flags of `up`. Any other word may be a misplaced secret.
    flags: BTreeSet<String>,
    config_files: BTreeSet<String>,
}

pub fn read(host: &Host) -> Options {
    let cli = Cli::command();
    let commands = cli.find_subcommand("up").into_iter().chain([&cli]);
    let flags = commands
        .flat_map(|command| command.get_arguments())
        .filter_map(|flag| flag.get_long());
    let mut options = Options {
        flags: flags.map(str::to_owned).collect(),
        ..Options::default()
    };

    let service = format!("/{}", service_file::FILE);
    if let Some(text) = options.begin(&service, host.read(&service)) {
        options.add_service(&text);
    }

    let processes = without_children(&node_processes(&host.client.data_dir));
    if processes.is_empty() {
        options.text += "running node: none that this user can see\n";
    }
    for process in processes {
        options.add_process(process);
    }

    for path in std::mem::take(&mut options.config_files) {
        options.add_config(&path, host.read(&path));
    }

    // Registry credentials are only read to hide them.
    for path in [
        host.root.join("etc/coracle/registries.yaml"),
        host.root.join("root/.docker/config.json"),
        host.client.data_dir.join("registries.yaml"),
        host.client.data_dir.join("config.json"),
    ] {
        let text = source::read(&path);
        if !text.as_ref().is_err_and(ReadError::is_absent)
            && options.begin(&path.to_string_lossy(), text).is_some()
        {
            options.add_line(HIDDEN);
        }
    }
    options
}

impl Options {
    /// Writes the heading of a source, and learns the secrets in its text.
    fn begin(&mut self, name: &str, text: Result<String, ReadError>) -> Option<String> {
        let _ = writeln!(self.text, "{name}:");
        match &text {
            Ok(text) => self.redactor.learn_from(text),
            Err(error) => self.add_line(&error.line()),
        }
        text.ok()
    }

    fn add_line(&mut self, line: &str) {
        let _ = writeln!(self.text, "  {line}");
    }

    fn add_service(&mut self, text: &str) {
        self.add_variables(text.lines());
        let options = service_file::variable(text, OPTIONS).unwrap_or_default();
        self.add_arguments(options.split_whitespace());
    }

    fn add_process(&mut self, process: i32) {
        let read = |file: &str| source::read(Path::new(&format!("/proc/{process}/{file}")));
        if let Some(text) = self.begin("running node", read("cmdline")) {
            self.add_arguments(text.split_terminator('\0').skip(1));
        }
        if let Some(text) = self.begin("its environment", read("environ")) {
            self.add_variables(text.split('\0'));
        }
    }

    fn add_variables<'a>(&mut self, lines: impl Iterator<Item = &'a str>) {
        for (name, _) in lines.filter_map(|line| line.trim().split_once('=')) {
            if is_listed(VARIABLES, &name.to_ascii_uppercase()) {
                self.add_line(&format!("{name} is set"));
            }
        }
    }

    fn add_arguments<'a>(&mut self, words: impl Iterator<Item = &'a str>) {
        let mut words = words.peekable();
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--") else {
                let word = self.hide(word);
                self.add_line(word);
                continue;
            };

            match flag.split_once('=') {
                Some((name, value)) => self.add_option(name, value),
                None => self.add_option(
                    flag,
                    words
                        .next_if(|word| !word.starts_with("--"))
                        .unwrap_or_default(),
                ),
            }
        }
    }

    fn add_config(&mut self, path: &str, text: Result<String, ReadError>) {
        let Some(text) = self.begin(path, text) else {
            return;
        };

        let Ok(table) = toml::from_str::<Table>(&text) else {
            // The parser's error quotes a line, in the log and in the doctor's findings.
            for line in text.lines() {
                self.redactor.learn(line);
            }
            return self.add_line(&ReadError::NotToml.line());
        };
        for (name, value) in &table {
            self.add_value(name, value);
        }
    }

    fn add_value(&mut self, name: &str, value: &Value) {
        match value {
            Value::String(text) => self.add_option(name, text),
            Value::Integer(number) => self.add_option(name, &number.to_string()),
            Value::Boolean(is_on) => self.add_option(name, &is_on.to_string()),
            Value::Array(values) => values.iter().for_each(|value| self.add_value(name, value)),
            _ => self.add_option(name, HIDDEN),
        }
    }

    fn add_option(&mut self, name: &str, value: &str) {
        if name == config_file::FLAG {
            self.config_files.insert(value.to_owned());
        }

        let value = if is_listed(PUBLIC_OPTIONS, name) {
            value
        } else {
            self.hide(value)
        };
        if self.flags.contains(name) {
            self.add_line(&format!("--{name} {value}"));
        } else {
            self.add_line("an unknown option");
        }
    }

    fn hide<'a>(&mut self, value: &'a str) -> &'a str {
        if value.is_empty() || is_listed(PUBLIC_WORDS, value) {
            return value;
        }

        self.redactor.learn(value);
        HIDDEN
    }
}
