//! Reports this process's state to the service manager: sd_notify(3).

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Environment variable with the service manager's socket.
/// <https://www.freedesktop.org/software/systemd/man/latest/sd_notify.html>
pub const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Whether a service manager wants notifications.
pub fn is_requested() -> bool {
    std::env::var_os(SOCKET_VARIABLE).is_some()
}

/// Sends one line; does nothing without a service manager.
pub fn notify(line: &str) -> io::Result<()> {
    std::env::var_os(SOCKET_VARIABLE).map_or(Ok(()), |named| send(&named, line))
}

/// A name that begins with `@` is an abstract socket.
fn send(named: &OsStr, line: &str) -> io::Result<()> {
    let address = match named.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(named)?,
    };
    UnixDatagram::unbound()?.send_to_addr(line.as_bytes(), &address)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_arrives() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let listening = UnixDatagram::bind(&path).unwrap();
        send(path.as_os_str(), "READY=1").unwrap();
        let mut bytes = [0; 64];
        let length = listening.recv(&mut bytes).unwrap();
        assert_eq!(&bytes[..length], b"READY=1");
        drop(listening);
        assert!(send(path.as_os_str(), "READY=1").is_err());
    }
}
