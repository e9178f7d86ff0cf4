//! Where a member's tasks run.
//!
//! A write passes a dozen short tasks, and on a runtime with several threads most of these steps wake another thread.
//! So openraft and the tasks that each write or heartbeat wakes share the transport's thread. They must never block it:
//! whatever may wait for the disk goes to the blocking pool or to [`Threads::on_workers`].

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// Far above the delay on an overloaded board, and short enough for operators to keep Leases of 15 s.
const WORKERS_DELAY_MAX: Duration = Duration::from_secs(6);

/// An empty task that was sent to the workers, and when.
type Probe = (Instant, JoinHandle<()>);

#[derive(Debug, Clone)]
pub struct Threads {
    transport: Option<Handle>,
    /// The runtime that opened the member.
    workers: Handle,
    probe: Arc<Mutex<Option<Probe>>>,
}

impl Threads {
    pub fn new(transport: Option<Handle>) -> Threads {
        Threads {
            transport,
            workers: Handle::current(),
            probe: Arc::default(),
        }
    }

    pub fn transport(&self) -> &Handle {
        self.transport.as_ref().unwrap_or(&self.workers)
    }

    /// Runs `work` on the workers, until the future is dropped. `None`: they have shut down.
    pub async fn on_workers<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        if self.transport.is_none() {
            return Some(work.await);
        }
        AbortOnDropHandle::new(self.workers.spawn(work)).await.ok()
    }

    /// Whether the workers have not run a task for long. A leader then serves nobody, and must fall silent to be replaced.
    /// Busy workers are no reason: a successor would get the same load.
    pub fn are_workers_stuck(&self) -> bool {
        if self.transport.is_none() {
            return false;
        }
        let mut probe = self.probe.lock();
        if let Some((sent, task)) = &*probe
            && !task.is_finished()
        {
            return sent.elapsed() >= WORKERS_DELAY_MAX;
        }
        *probe = Some((Instant::now(), self.workers.spawn(std::future::ready(()))));
        false
    }
}
