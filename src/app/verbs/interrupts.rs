//! Ctrl-C, for a command that has to clean up first.

use super::compose::INTERRUPTED;
use std::sync::OnceLock;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

/// While one exists, Ctrl-C does not end the command.
pub struct Interrupts(watch::Receiver<()>);

impl Interrupts {
    pub fn listen() -> std::io::Result<Interrupts> {
        static SENDER: OnceLock<watch::Sender<()>> = OnceLock::new();
        let mut signals = signal(SignalKind::interrupt())?;
        let sender = SENDER.get_or_init(|| {
            // Tokio keeps its handler for good, so this also ends the command once nobody listens.
            let sender = watch::Sender::new(());
            let listeners = sender.clone();
            coracle_containment::spawn(async move {
                while signals.recv().await.is_some() {
                    if listeners.send(()).is_err() {
                        std::process::exit(INTERRUPTED.into());
                    }
                }
            });
            sender
        });
        Ok(Interrupts(sender.subscribe()))
    }

    pub async fn next(&mut self) {
        // The sender is static.
        let _ = self.0.changed().await;
    }
}

/// The signals that ask a command to end. While one exists, they do not end it.
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
}

impl StopSignals {
    pub fn new() -> std::io::Result<StopSignals> {
        Ok(StopSignals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    pub async fn wait(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
