//! Messages between the node process and a shim: `u32` length (little endian), then postcard.
//!
//! postcard numbers variants and fields by position, and shims outlive upgrades and rollbacks: only add at the end.

use super::types::{
    AttachSpec, ContainerSpec, ContainerStatus, ExecOverrides, ExecSpec, Exit, RunId, SandboxSpec,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::path::PathBuf;
use std::time::Duration;

/// Maximum message size. The largest is a container's spec with its environment; Kubernetes objects have at most 1.5
/// MiB.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// Size of the length before every message.
pub const LENGTH_BYTES: usize = 4;

/// File in a pod's run directory with the shim's configuration, also needed to remove the pod.
pub const CONFIG_FILE: &str = "shim.config";
pub const SOCKET_FILE: &str = "shim.sock";
/// A link to the run directory of the pod whose network namespace the shim enters.
pub const NETWORK_OWNER_LINK: &str = "network-owner";
/// The same for its IPC namespace and `/dev/shm`.
pub const IPC_OWNER_LINK: &str = "ipc-owner";
/// The shim has taken the pod's link down, because the container with a [`network_shared_file`] has ended.
pub const NETWORK_CUT_FILE: &str = "network-cut";
pub const PID_FILE: &str = "shim.pid";
/// The shim creates it whenever it slows down a flood of output.
pub const LOG_FLOOD_FILE: &str = "log.flood";

/// The node creates it when another pod enters the network namespace that this container guards.
pub fn network_shared_file(container: &str) -> String {
    format!("network-shared-{container}")
}

/// Configuration of a shim.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ShimConfig {
    pub spec: SandboxSpec,
    pub cgroup_root: String,
}

impl ShimConfig {
    pub fn pod_cgroup(&self) -> String {
        format!("{}/{}", self.cgroup_root, self.spec.cgroup)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ToShim {
    pub id: u64,
    pub request: Request,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    State,
    Start {
        id: String,
        spec: Box<ContainerSpec>,
    },
    Kill {
        run: RunId,
        signal: i32,
    },
    Remove {
        run: RunId,
    },
    /// Sent with the process's three streams as ancillary data.
    Exec {
        container: String,
        spec: ExecSpec,
    },
    Shutdown,
    /// Processes that this connection starts with `Exec` are killed when it closes. No response.
    Tether,
    /// Sent with three streams as ancillary data. The connection then belongs to this client.
    Attach {
        container: String,
        streams: AttachSpec,
    },
    /// Sets the size of the terminal that this connection is attached to. No response.
    Resize {
        columns: u16,
        rows: u16,
    },
    /// `Exec` as `USER[:GROUP]`.
    ExecAs {
        container: String,
        spec: ExecSpec,
        user: String,
    },
    /// Aborts the [`crate::Pause`] in this file after the limit. It replaces an earlier limit. Shims of 0.4.0 hang up.
    LimitPause {
        file: PathBuf,
        limit: Duration,
    },
    /// `Exec` with other settings than the container's. Shims of 0.4.0 hang up.
    ExecWith {
        container: String,
        spec: ExecSpec,
        overrides: ExecOverrides,
    },
}

impl Request {
    /// The oldest of the requests that can say this, so that running shims understand it.
    pub fn exec(container: String, spec: ExecSpec, overrides: ExecOverrides) -> Request {
        if overrides != ExecOverrides::of_user(overrides.user.clone()) {
            return Request::ExecWith {
                container,
                spec,
                overrides,
            };
        }
        match overrides.user {
            Some(user) => Request::ExecAs {
                container,
                spec,
                user,
            },
            None => Request::Exec { container, spec },
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub enum FromShim {
    Reply {
        id: u64,
        response: Response,
    },
    ContainerExited {
        run: RunId,
        exit: Exit,
    },
    ExecExited {
        code: i32,
    },
    /// The client was detached. With a reason, its output is incomplete.
    Detached {
        reason: Option<String>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    State {
        spec: SandboxSpec,
        pid: i32,
        containers: Vec<ContainerStatus>,
    },
    Started(ContainerStatus),
    Done,
    NotRunning,
    Failed(String),
}

/// Encodes a message with its length in front.
pub fn encode<T: Serialize>(message: &T) -> Result<Vec<u8>, String> {
    let body = postcard::to_vec(message).map_err(|e| format!("encoding a shim message: {e}"))?;
    if body.len() > MESSAGE_BYTES_MAX {
        return Err(format!(
            "a message of {} bytes to a shim exceeds the limit of {MESSAGE_BYTES_MAX}",
            body.len()
        ));
    }
    let mut framed = Vec::with_capacity(LENGTH_BYTES + body.len());
    framed.extend_from_slice(&(body.len() as u32).to_le_bytes());
    framed.extend_from_slice(&body);
    Ok(framed)
}

/// Decodes and removes the first complete message in `buffer`.
pub fn decode<T: DeserializeOwned>(buffer: &mut Vec<u8>) -> Result<Option<T>, String> {
    let Some(length) = buffer.first_chunk::<LENGTH_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_le_bytes(*length) as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(format!(
            "a shim message has an invalid length of {length} bytes"
        ));
    }
    let Some(body) = buffer.get(LENGTH_BYTES..LENGTH_BYTES + length) else {
        return Ok(None);
    };
    let message =
        postcard::from_bytes(body).map_err(|e| format!("decoding a shim message: {e}"))?;
    buffer.drain(..LENGTH_BYTES + length);
    if buffer.is_empty() {
        buffer.shrink_to_fit();
    }
    Ok(Some(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_decoded_in_order() {
        let mut wire = encode(&7u32).unwrap();
        wire.extend(encode(&9u32).unwrap());
        let mut buffer = Vec::new();
        let mut numbers = Vec::new();
        for byte in wire {
            buffer.push(byte);
            while let Some(number) = decode::<u32>(&mut buffer).unwrap() {
                numbers.push(number);
            }
        }
        assert_eq!(numbers, [7, 9]);
    }

    #[test]
    fn a_length_above_the_limit_is_refused() {
        let mut buffer = u32::MAX.to_le_bytes().to_vec();
        assert!(decode::<u32>(&mut buffer).is_err());
    }
}
