//! Three servers whose operations lose their client and their leader.

use crate::common::background::Background;
use crate::common::host::require_programs;
use crate::common::{CommandResult, TestNode, coracle, eventually, seen};
use crate::console::browser::Browser;
use crate::lab::Lab;
use serde_json::Value;

pub struct Servers {
    pub lab: Lab,
    /// The node whose network namespace has the browser.
    phone: usize,
}

impl Servers {
    pub fn start(options: &[&str]) -> Servers {
        require_programs(&["chromium"]);
        let mut lab = Lab::cluster_with(options, 3, 0);
        lab.await_voters(0, 3);
        let phone = lab.add_node();
        Servers { lab, phone }
    }

    pub fn node(&self) -> &TestNode {
        &self.lab.nodes[0]
    }

    pub fn call(&self, line: &str) -> CommandResult {
        self.node().coracle(&line.split(' ').collect::<Vec<_>>())
    }

    /// Dropping it sends SIGKILL.
    pub fn spawn(&self, line: &str) -> Background {
        let mut command = coracle();
        command.env("KUBECONFIG", self.node().kubeconfig());
        Background::start(command.args(line.split(' ')))
    }

    /// An administrator's console, at a phone's size.
    pub fn open_console(&self) -> Browser {
        let browser = Browser::start(&self.lab.network_namespace(self.phone));
        browser.resize(390, 844);
        browser.open(self.call("console --admin").must().stdout.trim());
        browser.see("Workloads");
        browser
    }

    /// The newest operation whose title begins with this. It is null if there is none, or no answer.
    pub fn operation(&self, title: &str) -> Value {
        let listed = self.call("operation ls -o json").stdout;
        let all: Vec<Value> = serde_json::from_str(&listed).unwrap_or_default();
        let is_it = |one: &Value| one["title"].as_str().unwrap().starts_with(title);
        seen(all.into_iter().rfind(is_it).unwrap_or_default())
    }

    /// Kills the leader while the operation is open, and starts it again.
    #[track_caller]
    pub fn kill_leader_during(&mut self, title: &str) {
        let leader = self.lab.await_voters(0, 3);
        let operation = self.operation(title);
        let state = operation["state"].as_str();
        assert!(
            matches!(state, Some("running" | "cancelling")),
            "{operation}"
        );

        self.lab.nodes[leader].kill_hard();
        let other = (leader + 1) % 3;
        let is_replaced = || self.lab.leader(other).is_some_and(|new| new != leader);
        assert!(eventually(is_replaced));
        self.lab.nodes[leader].up();
        self.lab.await_voters(0, 3);
    }

    /// Returns the operation.
    #[track_caller]
    pub fn await_end(&self, title: &str, state: &str) -> Value {
        let mut operation = Value::Null;
        let has_ended = eventually(|| {
            operation = self.operation(title);
            let state = operation["state"].as_str();
            matches!(state, Some("done" | "failed" | "cancelled"))
        });
        assert!(has_ended && operation["state"] == state, "{operation}");
        operation
    }
}
