//! What a cluster that was restored on an empty board does as a rehearsal, and as the real one.

use crate::common::{eventually, run};
use crate::health::receiver::Receiver;
use crate::lab::Lab;
use crate::restores::restore;
use std::net::Ipv4Addr;

tests![a_restore_on_an_empty_board_is_declared];

struct Trial {
    lab: Lab,
    snapshot: String,
    address: Ipv4Addr,
    receiver: Receiver,
}

impl Trial {
    fn command(&self, node: usize, line: &str) -> String {
        let words: Vec<&str> = line.split(' ').collect();
        self.lab.nodes[node].coracle(&words).must().stdout
    }

    /// The spare board has the original's name, so the snapshot tells it to announce the address.
    fn start_spare(&mut self, options: &[&str]) -> usize {
        let spare = self.lab.add_node();
        self.lab.nodes[spare].name = self.lab.nodes[0].name.clone();
        restore(&self.lab, spare, &self.snapshot, options).must();
        self.lab.nodes[spare].up_unready();
        spare
    }

    fn has_address(&self, node: usize) -> bool {
        let addresses = run(self.lab.command_in(node, "ip").args(["-brief", "address"]));
        addresses.stdout.contains(&format!("{}/32", self.address))
    }

    fn await_status(&self, node: usize, text: &str) {
        let status = || self.lab.nodes[node].coracle(&["why"]).stdout;
        assert!(eventually(|| status().contains(text)), "{}", status());
    }

    fn heartbeats(&self) -> usize {
        self.receiver.bodies("GET").len()
    }
}

fn a_restore_on_an_empty_board_is_declared() {
    let lab = Lab::cluster(1, 0);
    let directory = tempfile::tempdir().unwrap();
    let [a, b, c, _] = lab.host().octets();
    let mut trial = Trial {
        snapshot: directory.path().join("snapshot").display().to_string(),
        address: Ipv4Addr::new(a, b, c, 240),
        receiver: Receiver::start(lab.host()),
        lab,
    };
    let (address, url) = (trial.address, trial.receiver.url.clone());
    for line in [
        format!(
            "create configmap -n kube-system coracle-load-balancer --from-literal=addresses={address}"
        ),
        "create service loadbalancer shop --tcp=80".to_owned(),
        format!("alerts set {url} --after=1s --heartbeat={url} --heartbeat-interval=1s"),
    ] {
        trial.command(0, &line);
    }
    assert!(eventually(|| trial.has_address(0) && trial.heartbeats() > 0));
    trial.command(0, &format!("snapshot save {}", trial.snapshot));

    trial.lab.nodes[0].stop();
    let heartbeats = trial.heartbeats();
    restore(&trial.lab, 0, &trial.snapshot, &["--force", "--rehearsal"])
        .must_fail_with("sets the whole cluster back");

    // Nothing shows whether the original is lost or only switched off.
    trial.lab.plug(0, false);
    let undeclared = trial.lab.add_node();
    restore(&trial.lab, undeclared, &trial.snapshot, &[])
        .must_fail_with("--confirm")
        .must_fail_with("--rehearsal");
    assert!(
        !trial.lab.nodes[undeclared]
            .data_dir()
            .join("store")
            .exists()
    );

    let rehearsal = trial.start_spare(&["--rehearsal"]);
    trial.await_status(rehearsal, "as a rehearsal");
    assert_eq!(trial.heartbeats(), heartbeats);
    assert!(!trial.has_address(rehearsal));
    trial.lab.nodes[rehearsal].stop();
    restore(&trial.lab, rehearsal, &trial.snapshot, &["--force"]).must_fail_with("--rehearsal");

    let confirmed = trial.start_spare(&["--confirm"]);
    assert!(eventually(
        || trial.has_address(confirmed) && trial.heartbeats() > heartbeats
    ));
}
