//! Idle connections to endpoints.

use super::connection::{Connection, Target};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// An idle connection costs some 5 KiB here, and a thread or process at many endpoints.
const IDLE_TIMEOUT: Duration = Duration::from_secs(25);
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

pub struct Pool {
    idle_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The oldest first.
    idle: VecDeque<Idle>,
    /// An empty pool has no timer.
    is_sweeping: bool,
}

pub struct Idle {
    pub connection: Box<Connection>,
    pub since: Instant,
}

impl Pool {
    pub fn new(idle_max: usize) -> Pool {
        Pool {
            idle_max,
            state: Mutex::default(),
        }
    }

    /// Takes the newest connection, so that those of a burst expire.
    pub fn take(&self, target: &Target) -> Option<Idle> {
        let idle = &mut self.state.lock().idle;
        let position = idle
            .iter_mut()
            .rposition(|idle| idle.connection.target == *target && idle.connection.is_ready())?;
        idle.remove(position)
    }

    pub fn put(self: &Arc<Self>, connection: Box<Connection>) {
        if connection.is_closed() {
            return;
        }

        let since = Instant::now();
        let mut state = self.state.lock();
        if state.idle.len() >= self.idle_max {
            state.idle.pop_front();
        }
        state.idle.push_back(Idle { connection, since });
        if !std::mem::replace(&mut state.is_sweeping, true) {
            tokio::spawn(self.clone().sweep());
        }
    }

    async fn sweep(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let mut state = self.state.lock();
            state.idle.retain_mut(|idle| {
                idle.since.elapsed() < IDLE_TIMEOUT
                    && (idle.connection.is_ready() || !idle.connection.is_closed())
            });
            if state.idle.is_empty() {
                *state = State::default();
                return;
            }
        }
    }
}
