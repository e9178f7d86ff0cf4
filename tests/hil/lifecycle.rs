//! Installation, joining, upgrade and removal of a node.

use crate::Case;
use crate::lab::Lab;
use crate::pods::container;
use std::path::{Path, PathBuf};

pub const SETUP: &[Case] = &[
    Case::new("install", install),
    Case::new("doctor", doctor),
    Case::new("up or join", up_or_join),
];

pub const TEARDOWN: &[Case] = &[
    Case::new("upgrade", upgrade),
    Case {
        always: true,
        ..Case::new("report", report)
    },
    Case {
        always: true,
        ..Case::new("uninstall", uninstall)
    },
];

/// Pods may be scheduled again soon after resource pressure ends. The default is five minutes.
const SHORT_PRESSURE_PERIOD: &str = "--eviction-pressure-transition-period 10s";

/// The archive that `cross/package.sh` has made for this architecture.
fn package(arch: &str) -> PathBuf {
    let name = format!("coracle-{}-{arch}.tar.gz", env!("CARGO_PKG_VERSION"));
    Path::new("dist").join(name)
}

fn install(lab: &Lab, number: usize) -> String {
    let board = &lab.boards[number];
    // Only with `HIL_RESET`.
    if board.is_node() {
        board.output_of("coracle reset --force --destroy-volumes");
    }
    board.output_of("traces > before");
    board.send(&package(&board.arch), "package.tar.gz");
    board.output_of("rm -rf package; mkdir package; gzip -dc package.tar.gz | tar -xf - -C package; mv package/*/* package/; package/install.sh");
    board.output_of("coracle version --client")
}

fn doctor(lab: &Lab, number: usize) -> String {
    let board = &lab.boards[number];
    // Raspberry Pi OS comes without the memory cgroup.
    let first = board.sh("coracle doctor --fix").stdout;
    if first
        .lines()
        .any(|line| line.starts_with("FAIL") && line.ends_with(": reboot"))
    {
        board.reboot();
    }

    let output = board.output_of("coracle doctor --fix");
    let warnings = output.lines().filter(|line| line.starts_with("warn"));
    format!("{} warnings", warnings.count())
}

fn up_or_join(lab: &Lab, number: usize) -> String {
    let board = &lab.boards[number];
    let (founder, name) = (&lab.boards[0], &board.entry.name);
    let how = if number == 0 {
        format!("CORACLE_OPTIONS=\"--node-name {name} {SHORT_PRESSURE_PERIOD}\"")
    } else {
        let token = founder.output_of("coracle token create --uses 1");
        let server = &founder.entry.address;
        format!(
            "CORACLE_OPTIONS=\"--node-name {name} --join {server} {SHORT_PRESSURE_PERIOD}\"\nCORACLE_TOKEN={token}"
        )
    };
    board.output_of(&format!(
        "cat > /etc/coracle/options <<'OPTIONS'\n{how}\nOPTIONS\n\
         if managed; then package/install.sh --start; else start_node; fi\nready {name} 180"
    ));
    founder.output_of("coracle node ls --no-headers | wc -l") + " nodes"
}

/// A working binary replaces the old one, a damaged one does not. Containers keep running in both cases.
fn upgrade(lab: &Lab, number: usize) -> String {
    let board = &lab.boards[number];
    let name = &board.entry.name;
    let pod = format!("on-{name}");
    let before = container(board, &pod);
    board
        .sh("head -c 1000000 package/coracle > damaged; chmod 755 damaged; coracle upgrade --binary damaged")
        .must_fail_with("damaged");
    let output = board.output_of("coracle upgrade --binary package/coracle");
    board.output_of(&format!("ready {name} 60"));
    assert_eq!(
        container(board, &pod),
        before,
        "the pod's container was restarted"
    );
    output.lines().last().unwrap_or_default().to_owned()
}

/// The board's model, system and logs, while they are still there.
fn report(lab: &Lab, number: usize) -> String {
    lab.boards[number].output_of("coracle report -")
}

fn uninstall(lab: &Lab, number: usize) -> String {
    let board = &lab.boards[number];
    board.output_of("package/install.sh --uninstall --yes --destroy-volumes");
    let left = board
        .output_of("rm -f /var/log/coracle.log; traces > after; grep -vxF -f before after || true");
    assert!(left.is_empty(), "left behind:\n{left}");
    board.output_of("rm -rf \"$here\"");
    "nothing is left".to_owned()
}
