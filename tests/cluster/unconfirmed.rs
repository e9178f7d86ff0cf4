//! What a cluster that was restored on an empty board does before anybody confirms it.

use crate::common::{eventually, run, seen};
use crate::health::receiver::Receiver;
use crate::lab::Lab;
use crate::restores::restore;
use std::net::Ipv4Addr;

tests![a_restore_serves_unless_it_is_a_rehearsal_and_displaces_nothing];

const MARK: &str = "(unconfirmed restore)";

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

fn a_restore_serves_unless_it_is_a_rehearsal_and_displaces_nothing() {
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

    // The original's kernel still answers for the address, but no mesh shows that it lives.
    trial.lab.nodes[0].stop();
    let heartbeats = trial.heartbeats();
    restore(&trial.lab, 0, &trial.snapshot, &["--force", "--rehearsal"])
        .must_fail_with("sets the whole cluster back");
    let spare = trial.start_spare(&[]);
    trial.await_status(spare, &format!("cannot announce {address}"));
    assert!(!trial.has_address(spare));
    let alerts = || trial.receiver.bodies("POST").concat();
    assert!(eventually(|| seen(alerts()).contains(MARK)));
    trial.command(spare, "alerts test");
    trial.lab.nodes[spare].stop();

    // Now the original is lost.
    trial.lab.plug(0, false);
    let rehearsal = trial.start_spare(&["--rehearsal"]);
    trial.await_status(rehearsal, "as a rehearsal");
    let real = trial.start_spare(&[]);
    assert!(eventually(|| trial.has_address(real)));
    assert!(!trial.has_address(rehearsal));
    assert_eq!(trial.heartbeats(), heartbeats);

    trial.lab.nodes[rehearsal].stop();
    trial.lab.nodes[real].stop();
    trial.lab.plug(real, false);
    let confirmed = trial.start_spare(&["--confirm"]);
    assert!(eventually(
        || trial.has_address(confirmed) && trial.heartbeats() > heartbeats
    ));
}
