//! Requests to end a command. Once a listener has existed, its request no longer ends the process.

use crate::system::{Terminations, terminations};
use std::io;

pub use crate::system::{CtrlC, ctrl_c};

/// Ctrl-C, and SIGTERM or on Windows the closing of the console.
pub struct StopRequests {
    ctrl_c: CtrlC,
    terminations: Terminations,
}

impl StopRequests {
    pub fn new() -> io::Result<StopRequests> {
        Ok(StopRequests {
            ctrl_c: ctrl_c()?,
            terminations: terminations()?,
        })
    }

    pub async fn wait(&mut self) {
        tokio::select! {
            _ = self.ctrl_c.recv() => {}
            _ = self.terminations.recv() => {}
        }
    }
}
