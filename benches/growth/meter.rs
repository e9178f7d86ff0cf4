//! Measures operations on one node.

use crate::common::TestNode;
use crate::gauge;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

const STEP: Duration = Duration::from_millis(250);
/// Steps without work after which the node counts as idle: longer than any pause of controllers and Services.
const QUIET_STEPS: usize = 8;
/// Longest wait for any state.
const PATIENCE: Duration = Duration::from_mins(10);

pub struct Cost {
    pub what: &'static str,
    /// Until the operation returned.
    pub seconds: f64,
    /// Of the node's process and the programs that it ran, until it was idle again.
    pub cpu_seconds: f64,
    pub peak_bytes: u64,
}

pub struct Meter {
    pub runtime: Runtime,
    pub node: TestNode,
    pub costs: Vec<Cost>,
}

impl Meter {
    pub fn start() -> Meter {
        let meter = Meter {
            runtime: Runtime::new().unwrap(),
            node: TestNode::start(),
            costs: Vec::new(),
        };
        meter.await_idle();
        meter
    }

    pub fn client(&self) -> kube::Client {
        self.runtime.block_on(crate::fleet::client(&self.node))
    }

    pub fn measure(&mut self, what: &'static str, operation: impl FnOnce(&mut Meter)) {
        let pid = self.node.pid();
        gauge::reset_peak(pid);
        let (began, mut before) = (Instant::now(), gauge::cpu_ticks_with_children(pid));
        operation(self);
        let seconds = began.elapsed().as_secs_f64();
        self.await_idle();
        if self.node.pid() != pid {
            before = 0;
        }
        let ticks = gauge::cpu_ticks_with_children(self.node.pid()) - before;
        self.costs.push(Cost {
            what,
            seconds,
            cpu_seconds: ticks as f64 / 100.0,
            peak_bytes: gauge::peak_bytes(self.node.pid()),
        });
    }

    /// Waits until `coracle get` prints `expected`.
    pub fn await_output(&self, arguments: &[&str], expected: &str) {
        let began = Instant::now();
        loop {
            let printed = self.node.coracle(&[&["get"], arguments].concat()).stdout;
            if printed.trim() == expected {
                return;
            }
            assert!(began.elapsed() < PATIENCE, "{arguments:?}: {printed}");
            std::thread::sleep(STEP);
        }
    }

    fn await_idle(&self) {
        let (pid, mut quiet) = (self.node.pid(), 0);
        while quiet < QUIET_STEPS {
            let before = gauge::cpu_ticks_with_children(pid);
            std::thread::sleep(STEP);
            let works = gauge::cpu_ticks_with_children(pid) - before > 2 || runs_nft(pid);
            quiet = if works { 0 } else { quiet + 1 };
        }
    }
}

/// A child's CPU time only counts once it has ended.
fn runs_nft(pid: u32) -> bool {
    let mut pgrep = std::process::Command::new("pgrep");
    crate::common::run(pgrep.args(["-x", "nft", "-P", &pid.to_string()])).ok
}
