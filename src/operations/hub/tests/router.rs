//! A NAT router between one site and a hub.

use super::lab::{Lab, Task, spawn};
use crate::SiteSettings;
use std::net::SocketAddr;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;

#[derive(Clone, Copy, PartialEq)]
pub enum Passes {
    Udp,
    Tcp,
    Nothing,
}

pub struct Router {
    /// For a site named `shop` behind it.
    pub settings: SiteSettings,
    /// Every change also gives the site another outer port.
    pub passes: watch::Sender<Passes>,
    _task: Task,
}

impl Router {
    pub async fn start(lab: &Lab, passes: Passes) -> Router {
        let (udp, tcp) = loop {
            let udp = bind().await;
            if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
                break (udp, tcp);
            }
        };
        let mut settings = lab.settings("shop");
        let hub: SocketAddr = settings.addresses[0].parse().unwrap();
        settings.addresses = vec![udp.local_addr().unwrap().to_string()];
        settings.keep_alive_seconds = 1;

        let (passes, mut changes) = watch::channel(passes);
        let task = spawn(async move {
            // Old ports stay bound, so that the hub's packets reach no other test.
            let mut outer = Vec::new();
            loop {
                outer.push(bind().await);
                let passes = *changes.borrow_and_update();
                tokio::select! {
                    () = forward_udp(&udp, outer.last().unwrap(), hub), if passes == Passes::Udp => {}
                    () = forward_tcp(&tcp, hub), if passes == Passes::Tcp => {}
                    _ = changes.changed() => {}
                }
            }
        });
        Router {
            settings,
            passes,
            _task: task,
        }
    }
}

async fn bind() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").await.unwrap()
}

async fn forward_udp(inner: &UdpSocket, outer: &UdpSocket, hub: SocketAddr) {
    let mut outgoing = [0; 2048];
    let mut incoming = [0; 2048];
    let (_, mut site) = inner.peek_from(&mut outgoing).await.unwrap();
    loop {
        let _ = tokio::select! {
            Ok((length, source)) = inner.recv_from(&mut outgoing) => {
                site = source;
                outer.send_to(&outgoing[..length], hub).await
            }
            Ok(length) = outer.recv(&mut incoming) => inner.send_to(&incoming[..length], site).await,
        };
    }
}

async fn forward_tcp(listener: &TcpListener, hub: SocketAddr) {
    loop {
        let (mut inner, _) = listener.accept().await.unwrap();
        let mut outer = TcpStream::connect(hub).await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut inner, &mut outer).await;
    }
}
