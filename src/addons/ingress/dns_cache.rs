//! Caches the answers of the node's resolver. Concurrent requests share one look-up.

use futures::future::{BoxFuture, FutureExt, Shared};
use parking_lot::Mutex;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// The system's resolver does not tell a record's lifetime.
const LIFETIME: Duration = Duration::from_secs(30);
const FAILURE_LIFETIME: Duration = Duration::from_secs(2);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
const NAMES_MAX: usize = 128;

/// Each look-up blocks one of the threads that the node also needs for its files.
static LOOKUPS: Semaphore = Semaphore::const_new(2);

type Addresses = Result<Arc<[IpAddr]>, Arc<io::Error>>;

#[derive(Default)]
pub struct DnsCache(Mutex<Vec<Entry>>);

struct Entry {
    name: String,
    started: Instant,
    answer: Shared<BoxFuture<'static, Addresses>>,
}

impl DnsCache {
    pub async fn look_up(&self, name: &str) -> Addresses {
        match name.parse::<IpAddr>() {
            Ok(address) => Ok([address].into()),
            Err(_) => self.answer(name).await,
        }
    }

    fn answer(&self, name: &str) -> Shared<BoxFuture<'static, Addresses>> {
        let now = Instant::now();
        let mut entries = self.0.lock();
        entries.retain(|entry| match entry.answer.peek() {
            Some(Err(_)) => now < entry.started + FAILURE_LIFETIME,
            _ => now < entry.started + LIFETIME,
        });
        if let Some(entry) = entries.iter().find(|entry| entry.name == name) {
            return entry.answer.clone();
        }

        // In a task, the look-up ends and returns its permit even if every client has left.
        let task = coracle_containment::spawn(resolve(name.to_owned()));
        let answer = async {
            timeout(LOOKUP_TIMEOUT, task)
                .await
                .map_err(io::Error::from)??
        };
        let answer = answer
            .map(|result: io::Result<_>| result.map_err(Arc::new))
            .boxed()
            .shared();
        if entries.len() == NAMES_MAX {
            entries.remove(0);
        }
        entries.push(Entry {
            name: name.to_owned(),
            started: now,
            answer: answer.clone(),
        });
        answer
    }
}

async fn resolve(name: String) -> io::Result<Arc<[IpAddr]>> {
    let _permit = timeout(LOOKUP_TIMEOUT, LOOKUPS.acquire()).await?;
    let found = coracle_client::resolve::lookup(&name, 0).await?;
    Ok(found.iter().map(|socket| socket.ip()).collect())
}
