//! The stall detector: logs work that holds an asynchronous thread for long, or waits long for a blocking one.

use crate::work::Fields;
use std::cell::Cell;
use std::fmt::{self, Display};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// Half of what a visitor or a resolver may wait.
const STALL_MIN: Duration = Duration::from_millis(250);

thread_local! {
    /// Counts the long slices of this thread that were logged or allowed, so that enclosing slices stay silent.
    static EXPLAINED: Cell<u32> = const { Cell::new(0) };
    static MAY_BLOCK: Cell<bool> = const { Cell::new(false) };
}

/// Runs one poll of `name`'s future.
pub fn time_slice<T>(name: &dyn Display, poll: impl FnOnce() -> T) -> T {
    let (began, explained) = (Instant::now(), EXPLAINED.get());
    let result = poll();
    end_slice(name, began.elapsed(), explained);
    result
}

/// Returns whether the slice was logged.
fn end_slice(name: &dyn Display, time: Duration, explained_before: u32) -> bool {
    if time < STALL_MIN || EXPLAINED.replace(explained_before.wrapping_add(1)) != explained_before {
        return false;
    }
    let has_waiting_tasks = !MAY_BLOCK.get() && Handle::try_current().is_ok();
    if has_waiting_tasks {
        tracing::info!("{name} held its thread for {} ms", time.as_millis());
    }
    has_waiting_tasks
}

/// Runs `code` on a thread for which no task waits.
pub fn allow_blocking<T>(code: impl FnOnce() -> T) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            MAY_BLOCK.set(self.0);
        }
    }

    let _restore = Restore(MAY_BLOCK.replace(true));
    time_slice(&"", code)
}

pub fn end_wait(name: &dyn Display, queued: Instant) {
    let time = queued.elapsed();
    if time >= STALL_MIN {
        tracing::info!("{name} waited for a thread for {} ms", time.as_millis());
    }
}

/// The innermost of a work's notes.
pub struct WorkName<'a>(pub &'a str);

impl Display for WorkName<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Fields::parse_all(self.0).last() {
            Some(fields) if fields.subject.is_empty() => formatter.write_str(fields.worker),
            Some(fields) => write!(formatter, "{} ({})", fields.worker, fields.subject),
            None => formatter.write_str("a task"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_innermost_long_slice_of_an_asynchronous_thread_is_logged() {
        let before = EXPLAINED.get();
        assert!(!end_slice(&"short", STALL_MIN / 2, before));
        assert!(end_slice(&"inner", STALL_MIN, before));
        assert!(!end_slice(&"outer", STALL_MIN, before));

        let before = EXPLAINED.get();
        assert!(!allow_blocking(|| end_slice(&"inner", STALL_MIN, before)));
        assert!(!end_slice(&"outer", STALL_MIN, before));
        assert!(end_slice(&"next", STALL_MIN, EXPLAINED.get()));
        let on_own_thread = std::thread::spawn(|| end_slice(&"own", STALL_MIN, 0));
        assert!(!on_own_thread.join().unwrap());
    }
}
