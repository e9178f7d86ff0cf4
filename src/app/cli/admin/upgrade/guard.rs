//! `coracle upgrade-guard`: runs the trial of a new binary with the signals and the watchdog of the node's process.

use crate::admin::up::log_to_stderr;
use crate::admin::up::stop_signals::StopSignals;
use coracle_node::process::watchdog;
use coracle_upgrade::node::Record;
use coracle_upgrade::node::guard::{RUNNING_BINARY, exec_node, finish, run_trial};
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

/// Makes a data directory readable for an older binary. It is a parameter so that the program for witnesses needs no sled.
type PrepareDowngrade = fn(&Path) -> Result<(), anyhow::Error>;

/// Runs the guard: tests the new binary, installs it if it was Ready, and becomes a node again.
pub fn run(arguments: &[OsString], prepare_downgrade: PrepareDowngrade) -> ExitCode {
    log_to_stderr("info");
    let Some((data_dir, node)) = arguments.split_first() else {
        eprintln!("this verb is internal; to upgrade a node, use `coracle upgrade --binary PATH`");
        return ExitCode::FAILURE;
    };
    let data_dir = Path::new(data_dir);
    let record = match Record::read(data_dir) {
        Ok(Some(record)) => record,
        other => {
            tracing::error!("found no record of an upgrade: {other:?}");
            return exec_node(Path::new(RUNNING_BINARY), node);
        }
    };

    let ended = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(anyhow::Error::from)
        .and_then(|runtime| {
            let trial = async {
                let mut signals = StopSignals::new()?;
                if record.is_downgrade() {
                    let data_dir = data_dir.to_owned();
                    tokio::task::spawn_blocking(move || prepare_downgrade(&data_dir)).await??;
                }
                run_trial(data_dir, &record, node, signals.wait()).await
            };
            // The service manager's watchdog waits for this process; the board's watchdog is served by the new node.
            runtime.block_on(watchdog::run_with_watchdogs(None, data_dir, trial))
        });
    finish(data_dir, &record, node, ended)
}
