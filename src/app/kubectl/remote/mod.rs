//! Streams to and from a container over one WebSocket, for exec, attach, port-forward and cp.
//! <https://kubernetes.io/blog/2024/08/20/websockets-transition/>

#[cfg(test)]
mod remote_tests;
mod session_result;
mod socket;
mod streams;
mod target;
mod workload;

pub use session_result::SessionResult;
pub use socket::{Socket, open};
pub use streams::{attach_stdio, copy_streams};
pub use target::{StreamArgs, Target};
pub use workload::{Purpose, find_pod, find_pods, pod_selector};

use std::process::ExitCode;

/// Converts the session's result to the process's exit code.
pub fn exit(finish: SessionResult) -> super::Outcome {
    match finish {
        SessionResult::Success => Ok(ExitCode::SUCCESS),
        SessionResult::Exit(code) => {
            eprintln!("command terminated with exit code {code}");
            Ok(ExitCode::from(u8::try_from(code & 0xff).unwrap_or(1)))
        }
        SessionResult::Failure(message) => anyhow::bail!("{message}"),
    }
}
