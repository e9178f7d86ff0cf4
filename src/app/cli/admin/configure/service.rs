//! Controls the installed service, and waits for its node.

use coracle_upgrade::node::{UpgradeError, node_process, own_client};
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const START_TIMEOUT: Duration = Duration::from_mins(2);
/// A node answers before all of its parts have started.
const STABLE_TIME: Duration = Duration::from_secs(3);
/// The service pauses for up to 2 s after each exit, so this much time without a process means several exits.
const DOWN_TIME_MAX: Duration = Duration::from_secs(6);

#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    #[error("neither systemd nor OpenRC runs here; pass the flags to `coracle up`")]
    NoManager,
    #[error("cannot restart the service: {0}")]
    Restart(io::Error),
    #[error("cannot {0} the service: {1}")]
    Control(&'static str, io::Error),
    #[error("the node does not start: {0}")]
    Exits(String),
    #[error("the node runs, but is not up after two minutes; see `coracle status`")]
    Slow,
}

#[derive(Clone, Copy)]
pub enum ServiceManager {
    Systemd,
    OpenRc,
}

pub fn output(program: &str, arguments: &[&str]) -> io::Result<String> {
    let output = Command::new(program).args(arguments).output()?;
    if !output.status.success() {
        return Err(io::Error::other(
            String::from_utf8_lossy(&output.stderr).trim(),
        ));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

async fn is_up(data_dir: &Path) -> bool {
    match own_client(data_dir) {
        Ok(Some(client)) => {
            let asking = client.send_value(http::Method::GET, "/api/v1/namespaces/default", None);
            matches!(timeout(ANSWER_TIMEOUT, asking).await, Ok(Ok(_)))
        }
        Ok(None) => coracle_node::local_view::is_served(data_dir),
        Err(_) => false,
    }
}

#[derive(Debug, thiserror::Error)]
pub enum StartFailure {
    #[error("no process of the node stays")]
    NoProcess,
    #[error("{}", ServiceError::Slow)]
    Slow,
}

/// Waits until a process other than `previous` is up.
pub async fn await_node(data_dir: &Path, previous: Option<i32>) -> Result<(), StartFailure> {
    let began = Instant::now();
    let mut down_time = Duration::ZERO;
    while began.elapsed() < START_TIMEOUT {
        match node_process(data_dir) {
            Err(UpgradeError::NotRunning(_)) => down_time += POLL_INTERVAL,
            Ok(process) if Some(process) == previous => down_time += POLL_INTERVAL,
            Ok(process) if is_up(data_dir).await => {
                sleep(STABLE_TIME).await;
                if node_process(data_dir).ok() == Some(process) {
                    return Ok(());
                }
                down_time += STABLE_TIME;
            }
            _ => {}
        }
        if down_time >= DOWN_TIME_MAX {
            return Err(StartFailure::NoProcess);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(StartFailure::Slow)
}

impl ServiceManager {
    pub fn detect() -> Result<ServiceManager, ServiceError> {
        if Path::new("/run/systemd/system").exists() {
            Ok(ServiceManager::Systemd)
        } else if Path::new("/run/openrc").exists() {
            Ok(ServiceManager::OpenRc)
        } else {
            Err(ServiceError::NoManager)
        }
    }

    /// Whether the packages have installed Coracle's service.
    pub fn has_service(self) -> bool {
        match self {
            ServiceManager::Systemd => output("systemctl", &["cat", "coracle"]).is_ok(),
            ServiceManager::OpenRc => output("rc-service", &["--exists", "coracle"]).is_ok(),
        }
    }

    /// Makes the service start at each boot.
    pub fn enable(self) -> Result<(), ServiceError> {
        let enabled = match self {
            ServiceManager::Systemd => output("systemctl", &["enable", "coracle"]),
            ServiceManager::OpenRc => output("rc-update", &["add", "coracle", "default"]),
        };
        enabled
            .map(drop)
            .map_err(|error| ServiceError::Control("enable", error))
    }

    pub fn start(self) -> Result<(), ServiceError> {
        self.control("start")
            .map_err(|error| ServiceError::Control("start", error))
    }

    pub fn stop(self) -> Result<(), ServiceError> {
        self.control("stop")
            .map_err(|error| ServiceError::Control("stop", error))
    }

    fn control(self, verb: &str) -> io::Result<()> {
        let done = match self {
            ServiceManager::Systemd => output("systemctl", &[verb, "coracle"]),
            ServiceManager::OpenRc => output("rc-service", &["coracle", verb]),
        };
        done.map(drop)
    }

    pub async fn restart(self, data_dir: &Path) -> Result<(), ServiceError> {
        // It stays if it was started without the service.
        let previous = node_process(data_dir).ok();
        self.control("restart").map_err(ServiceError::Restart)?;

        let started = await_node(data_dir, previous).await;
        started.map_err(|failure| match failure {
            StartFailure::NoProcess => ServiceError::Exits(self.last_error()),
            StartFailure::Slow => ServiceError::Slow,
        })
    }

    /// The last lines of the service's log.
    pub fn log(self, lines: u32) -> io::Result<String> {
        let lines = lines.to_string();
        match self {
            ServiceManager::Systemd => output(
                "journalctl",
                &["--unit=coracle", "--lines", &lines, "--output=cat"],
            ),
            ServiceManager::OpenRc => output("tail", &["-n", &lines, "/var/log/coracle.log"]),
        }
    }

    fn last_error(self) -> String {
        match self.log(50) {
            Ok(log) => {
                let last = log
                    .lines()
                    .rev()
                    .find_map(|line| line.strip_prefix("error: "));
                last.unwrap_or("see the service's log").to_owned()
            }
            Err(error) => format!("its log cannot be read: {error}"),
        }
    }
}
