//! Faults of unattended boards: power cuts, unplugged cables, full memory and disks, wrong clocks.

use crate::board::run_switch;
use crate::lab::Lab;
use crate::{Case, pods};
use std::io::{BufRead, BufReader};
use std::time::{Duration, Instant};

pub const CASES: &[Case] = &[
    Case {
        possible: |board| board.power_off.is_some() && board.power_on.is_some(),
        why_not: "its power cannot be switched",
        ..Case::new("power cut", power_cut)
    },
    Case {
        possible: |board| board.cable_out.is_some() && board.cable_in.is_some(),
        why_not: "its cable cannot be switched",
        ..Case::new("cable out and in", cable)
    },
    Case::new("memory pressure", memory_pressure),
    Case::new("full disk", full_disk),
    Case::new("wrong clock", wrong_clock),
];

/// Acknowledged writes before the power is cut. Later cuts add some, so that they hit another moment.
const WRITES: u64 = 3;

fn power_cut(lab: &Lab, number: usize) -> String {
    let cuts = std::env::var("HIL_POWER_CUTS")
        .map_or(1, |text| text.parse().expect("HIL_POWER_CUTS is a number"));
    let name = &lab.boards[number].entry.name;
    let mut acknowledged = 0;
    let mut slowest = 0.0_f64;
    for cut in 0..cuts {
        acknowledged = cut_while_writing(lab, number, acknowledged, WRITES + cut % 7);
        let back = Instant::now();
        lab.boards[number].power_on();
        lab.boards[number].output_of(&format!("start_node; ready {name} 180"));
        slowest = slowest.max(back.elapsed().as_secs_f64());
        let listed = lab.boards[number].output_of("coracle get configmaps -o name");
        let lost: Vec<_> = (1..=acknowledged)
            .map(|write| format!("configmap/cut-{name}-{write}"))
            .filter(|write| !listed.lines().any(|line| line == write))
            .collect();
        assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    }
    lab.boards[number].output_of(&format!(
        "coracle wait --for=condition=Ready pod/on-{name} --timeout=120s"
    ));
    format!(
        "{cuts} cuts, {acknowledged} acknowledged writes, 0 lost; Ready {slowest:.0} s after power is back at most"
    )
}

/// Cuts the board's power after this many more writes through its own API. Returns the number of the last acknowledged
/// write.
fn cut_while_writing(lab: &Lab, number: usize, before: u64, writes: u64) -> u64 {
    let board = &lab.boards[number];
    let name = &board.entry.name;
    // The last write may be stored although its answer was lost, so `already exists` is accepted.
    let mut writer = board.start(&format!(
        "write={before}\nwhile write=$((write + 1)); do\n  said=$(coracle create configmap cut-{name}-$write --from-literal=n=$write 2>&1) ||\n    \
         case $said in *'already exists'*) ;; *) say_why \"$said\" ;; esac\n  echo $write\ndone"
    ));
    let mut last = before;
    for line in BufReader::new(writer.stdout.take().unwrap()).lines() {
        let Ok(line) = line else { break };
        last = line.parse().unwrap_or(last);
        if last == before + writes {
            board.power_off();
        }
    }
    let _ = writer.wait();
    assert!(
        last >= before + writes,
        "{name} stopped writing after {last}"
    );
    last
}

/// The other boards notice the missing one if they still have a quorum. Its pod keeps running, and the node is Ready
/// again once the cable is back.
fn cable(lab: &Lab, number: usize) -> String {
    /// Longer than the time after which a silent node counts as NotReady.
    const OUT: Duration = Duration::from_secs(50);
    let board = &lab.boards[number];
    let Some(other) = lab.other(number) else {
        return "not tested: there is only one board".to_owned();
    };
    let name = &board.entry.name;
    let pod = format!("on-{name}");
    let before = pods::container(other, &pod);
    run_switch(board.entry.cable_out.as_ref());
    let start = Instant::now();
    let missed = if lab.boards.len() > 2 {
        other.sh(&format!(
            "missed() {{ coracle get node {name} --no-headers | grep -qw NotReady; }}; until_true 120 missed"
        ))
        .ok
    } else {
        std::thread::sleep(OUT);
        true
    };
    let out = start.elapsed().as_secs();
    run_switch(board.entry.cable_in.as_ref());
    assert!(missed, "{name} was not reported as NotReady");
    other.output_of(&format!("ready {name} 120"));
    assert_eq!(
        pods::container(other, &pod),
        before,
        "its pod was restarted"
    );
    format!("unplugged for {out} s; its pod kept running")
}

/// A pod that uses up all memory is killed or evicted. The node and other pods keep running.
fn memory_pressure(lab: &Lab, number: usize) -> String {
    let board = &lab.boards[number];
    let name = &board.entry.name;
    let before = board.output_of("node_process");
    let greedy = format!("greedy-{name}");
    let manifest = pods::manifest(&greedy, board, "/bin/tail, /dev/zero");
    board.output_of(&format!("coracle apply -f - <<'POD'\n{manifest}POD"));
    board.output_of(&format!(
        "ended() {{ coracle get pod {greedy} --no-headers | grep -qE 'OOMKilled|Evicted|Error'; }}\n\
         until_true 180 ended || {{ coracle describe pod {greedy} >&2; say_why 'it still has its memory'; }}"
    ));
    let status = &board.object(&format!("pod {greedy}"))["status"];
    let killed = &status["containerStatuses"][0]["state"]["terminated"]["reason"];
    let reason = status["reason"]
        .as_str()
        .or(killed.as_str())
        .unwrap_or_default()
        .to_owned();
    board.output_of(&format!(
        "coracle delete pod {greedy}; ready {name} 60; coracle wait --for=condition=Ready pod/on-{name} --timeout=60s"
    ));
    assert_eq!(
        board.output_of("node_process"),
        before,
        "the node was restarted"
    );
    format!("the greedy pod: {reason}")
}

/// Fills the disk to the last byte, then frees the space.
fn full_disk(lab: &Lab, number: usize) -> String {
    let board = &lab.boards[number];
    let name = &board.entry.name;
    let before = board.output_of("node_process");
    let answered = board.output_of(
        "file=0; for size in 4096 1024 256 64 16 4 1; do\n  while file=$((file + 1)); fallocate -l ${size}M ballast-$file 2>/dev/null; do :; done\ndone\n\
         dd if=/dev/zero of=ballast bs=4k 2>/dev/null\n\
         coracle create configmap full-disk --from-literal=a=b 2>&1 || true\n\
         answers() { coracle get nodes; }; until_true 30 answers; answered=$?\n\
         rm ballast*; [ $answered = 0 ] || say_why 'it does not answer'",
    );
    // Boards share the cluster's namespace, so the name has the board's name in it.
    board.output_of(&format!(
        "room() {{ coracle create configmap room-{name} --from-literal=a=b; }}; until_true 60 room || say_why 'the API refuses writes although there is space again'\n\
         coracle delete configmap full-disk --ignore-not-found; ready {name} 60"
    ));
    assert_eq!(
        board.output_of("node_process"),
        before,
        "the node was restarted"
    );
    // The node may have evicted the pod to free space.
    pods::pod(lab, number);
    format!("write on the full disk: {answered}")
}

/// Boards without a battery for their clock start in 1970.
fn wrong_clock(lab: &Lab, number: usize) -> String {
    let board = &lab.boards[number];
    let name = &board.entry.name;
    board.output_of("stop_node; date -s @86400; start_node");
    board.output_of(&format!("ready {name} 120"));
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = now.expect("this machine's clock is right").as_secs();
    board.output_of(&format!("date -s @{now}; ready {name} 60"));
    "Ready in 1970".to_owned()
}
