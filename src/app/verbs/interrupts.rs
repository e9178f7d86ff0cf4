//! Ctrl-C, for a command that has to clean up first.

use super::compose::INTERRUPTED;
use coracle_host::signals::ctrl_c;
use std::sync::OnceLock;
use tokio::sync::watch;

/// While one exists, Ctrl-C does not end the command.
pub struct Interrupts(watch::Receiver<()>);

impl Interrupts {
    pub fn listen() -> std::io::Result<Interrupts> {
        static SENDER: OnceLock<watch::Sender<()>> = OnceLock::new();
        let mut signals = ctrl_c()?;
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
