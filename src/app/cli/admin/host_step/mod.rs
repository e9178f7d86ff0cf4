//! The internal verb by which a kubelet performs a [`HostStep`]. It prints what the step finds, and an error as one sentence.

mod reboot;

use super::configure::service::ServiceManager;
use super::{doctor, report};
use anyhow::{Context, bail};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::output;
use coracle_kubectl::print::table_args::OutputArgs;
use coracle_records::host_step::{HostStep, LOG_LINES_MAX};
use std::path::PathBuf;
use std::process::ExitCode;

pub fn main(arguments: &[String]) -> ExitCode {
    coracle_tls::install_default();
    perform(arguments)
        .and_then(|code| output::finish().map(|()| code))
        .unwrap_or_else(|error| {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        })
}

fn perform(arguments: &[String]) -> Outcome {
    let [data_dir, step] = arguments else {
        bail!("only a node runs this verb");
    };
    let data_dir = PathBuf::from(data_dir);

    match serde_json::from_str(step)? {
        HostStep::Log { lines } => {
            let manager = ServiceManager::detect().ok();
            let manager = manager.context(
                "neither systemd nor OpenRC runs on this node, so its log is where it was started",
            )?;
            let log = manager.log(lines.min(LOG_LINES_MAX));
            print!("{}", log.context("cannot read the service's log")?);
        }
        HostStep::Doctor => return Ok(doctor::run(false, OutputArgs::default(), &data_dir)),
        HostStep::Report => {
            let client = ClientArgs {
                kubeconfig: Some(data_dir.join("admin.kubeconfig")),
                data_dir,
                ..ClientArgs::default()
            };
            print!("{}", report::text(client));
        }
        HostStep::CheckReboot => reboot::check().map(drop)?,
        HostStep::Reboot { boot_id } => reboot::begin(&boot_id)?,
    }
    Ok(ExitCode::SUCCESS)
}
