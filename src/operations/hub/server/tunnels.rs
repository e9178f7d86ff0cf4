//! Accepts QUIC's packets over TCP, from sites without UDP.
//!
//! QUIC knows each tunnel by an alias. Behind a shared NAT, its real address and port may be those of a site on UDP.

use super::links::LINKS_MAX;
use crate::OnDrop;
use coracle_mesh::transport::{MeshSocket, tunnel_alias};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// A tunnel without an admitted link is closed after this time.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(30);
/// Tunnels without an admitted link. The oldest makes room.
const UNUSED_MAX: usize = 512;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub struct Tunnel {
    pub source: IpAddr,
    pub has_link: AtomicBool,
    pub closed: CancellationToken,
}

impl Tunnel {
    fn is_unused(&self) -> bool {
        !self.has_link.load(Ordering::Relaxed)
    }

    async fn until_unused(&self) {
        sleep(UNUSED_TIMEOUT).await;
        while !self.is_unused() {
            sleep(UNUSED_TIMEOUT).await;
        }
    }
}

/// By alias.
#[derive(Clone, Default)]
pub struct Tunnels(Arc<Mutex<BTreeMap<SocketAddr, Arc<Tunnel>>>>);

impl Tunnels {
    pub fn get(&self, address: SocketAddr) -> Option<Arc<Tunnel>> {
        let alias = SocketAddr::new(address.ip().to_canonical(), address.port());
        self.0.lock().get(&alias).cloned()
    }

    pub async fn accept_all(&self, listener: TcpListener, socket: &MeshSocket) {
        let tunnels_max = reserve_descriptors();
        let mut tasks = JoinSet::new();
        let mut unused = VecDeque::<Arc<Tunnel>>::new();
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept(), if tasks.len() < tunnels_max => accepted,
                Some(_) = tasks.join_next() => continue,
            };
            let Ok((stream, source)) = accepted else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let alias = tunnel_alias(rand::random());
            if self.get(alias).is_some() {
                continue;
            }

            let tunnel = Arc::new(Tunnel {
                source: source.ip().to_canonical(),
                has_link: AtomicBool::new(false),
                closed: CancellationToken::new(),
            });
            make_room(&mut unused, tunnel.source);
            unused.push_back(tunnel.clone());
            self.0.lock().insert(alias, tunnel.clone());

            let moving = socket.tunnel(alias, stream);
            let all = self.clone();
            tasks.spawn(async move {
                let _open = OnDrop(|| {
                    all.0.lock().remove(&alias);
                    tunnel.closed.cancel();
                });
                tokio::select! {
                    () = moving => {}
                    () = tunnel.until_unused() => {}
                    () = tunnel.closed.cancelled() => {}
                }
            });
        }
    }
}

/// A source that floods the port closes its own tunnels first.
fn make_room(unused: &mut VecDeque<Arc<Tunnel>>, source: IpAddr) {
    unused.retain(|tunnel| tunnel.is_unused() && !tunnel.closed.is_cancelled());
    if unused.len() < UNUSED_MAX {
        return;
    }

    let position = unused.iter().position(|tunnel| tunnel.source == source);
    if let Some(oldest) = unused.remove(position.unwrap_or(0)) {
        oldest.closed.cancel();
    }
}

/// Returns the limit of tunnels. They get at most half of the file descriptors, because the store needs some too.
fn reserve_descriptors() -> usize {
    let wanted = 2 * (LINKS_MAX + UNUSED_MAX);
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap_or((1024, 1024));
    let raised = hard.min(wanted as nix::libc::rlim_t).max(soft);
    let limit = setrlimit(Resource::RLIMIT_NOFILE, raised, hard).map_or(soft, |()| raised);
    usize::try_from(limit).unwrap_or(wanted).min(wanted) / 2
}
