//! A container's state: its newest run, the previous one, and what delays the next one.

use super::backoff::Backoff;
use super::compose::ServiceState;
use super::health::{self, HealthStatus, Unhealthy};
use coracle_runtime::{self as runtime, Exit};

/// Exit code of a run whose end was not observed (power cut); the same as containerd's.
pub const EXIT_CODE_LOST: i32 = 255;
/// Exit code of a run that was lost while it was being stopped (upstream: `ContainerStatusUnknown`, 137).
pub const EXIT_CODE_KILLED: i32 = 137;
/// Upstream's reason and message of a run that ended because all containers restart.
pub const RESTARTING_ALL: &str = "RestartingAllContainers";
pub const RESTARTING_ALL_MESSAGE: &str =
    "The container is removed because RestartAllContainers in place";
/// Exit code if the container could not be started (upstream: `RunContainerError`, 128).
pub const EXIT_CODE_NOT_STARTED: i32 = 128;

/// The image for a container's next run.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum ImageState {
    /// Not checked for this attempt.
    #[default]
    Unknown,
    Pulling {
        /// Why the previous pull failed.
        last_error: Option<String>,
    },
    /// Present and accepted by the pull policy.
    Ready,
    /// Not available; retried after `retry_ms`.
    Failed {
        reason: &'static str,
        message: String,
        failed_ms: i64,
        retry_ms: i64,
    },
}

impl ImageState {
    pub fn is_pulling(&self) -> bool {
        matches!(self, ImageState::Pulling { .. })
    }

    /// The state when a pull begins: it remembers a failure, so that the status shows it until the pull has ended.
    pub fn start_pull(&self) -> ImageState {
        let last_error = match self {
            ImageState::Failed {
                reason: "ErrImagePull",
                message,
                ..
            } => Some(message.clone()),
            _ => None,
        };
        ImageState::Pulling { last_error }
    }
}

/// One run of a container.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Run {
    #[default]
    Never,
    Running {
        attempt: u32,
        id: String,
        started_ms: i64,
    },
    Ended(Ended),
}

/// A finished run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    pub attempt: u32,
    pub id: String,
    pub exit: Exit,
    /// `Completed`, `Error`, `OOMKilled`, `StartError`, `ContainerStatusUnknown`…
    pub reason: String,
    pub message: Option<String>,
    /// It was stopped because a startup or liveness probe failed, which counts as a failure whatever the exit code.
    pub unhealthy: bool,
}

/// Why a container cannot start now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocked {
    pub reason: &'static str,
    pub message: String,
    pub retry_ms: i64,
}

/// Progress of stopping a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StopProgress {
    #[default]
    None,
    /// The `preStop` hook is running.
    Hook,
    /// The hook has finished, or there is none: the stop signal can be sent.
    SignalDue,
    /// The stop signal was sent.
    SignalSent { at_ms: i64 },
    /// SIGKILL was sent.
    Killed { at_ms: i64 },
}

/// Why and until when a single container is being stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StopRequest {
    /// Send SIGKILL at this time.
    pub deadline_ms: i64,
    /// The event's message: `Container a failed liveness probe, will be restarted`.
    pub message: String,
}

/// A failed start: `RunContainerError`, `PostStartHookError`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartFailure {
    pub reason: &'static str,
    pub message: String,
    pub at_ms: i64,
}

/// State of one container across its runs.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ContainerRecord {
    pub run: Run,
    /// The run before `run` (`lastState`).
    pub previous: Option<Ended>,
    /// Attempt number of the next start.
    pub next_attempt: u32,
    /// Full image name and ID of the newest run, as reported.
    pub image: String,
    pub image_id: String,
    pub image_state: ImageState,
    /// The pull takes long, but data arrives.
    pub pull_advances: bool,
    pub crash_backoff: Backoff,
    pub pull_backoff: Backoff,
    pub blocked: Option<Blocked>,
    /// The run belongs to the current sandbox.
    pub in_current_sandbox: bool,
    /// The runtime no longer has the exited run.
    pub removed_from_runtime: bool,
    /// The user the newest run was started as.
    pub user: Option<runtime::ProcessUser>,
    /// Progress of stopping the current run.
    pub stop: StopProgress,
    /// Set if the current run is stopped while its pod keeps running.
    pub ending: Option<StopRequest>,
    /// The current run's `postStart` hook has not finished.
    pub post_start: bool,
    /// Why the newest run failed to start.
    pub failure: Option<StartFailure>,
    /// The newest run's image, as written in the spec; empty: unknown.
    pub spec_image: String,
    /// Restart whatever the restart policy, because the definition changed.
    pub must_restart: bool,
    /// Probe results of the newest run; `None` if it has no probes or none has started.
    pub health: Option<HealthStatus>,
    /// Set if the run is being stopped because a probe failed.
    pub unhealthy: Option<Unhealthy>,
    /// The newest run whose end the node's history knows.
    pub recorded_attempt: Option<u32>,
    /// Only for a Compose service.
    pub service: Option<Box<ServiceState>>,
}

impl ContainerRecord {
    pub fn is_running(&self) -> bool {
        matches!(self.run, Run::Running { .. })
    }

    pub fn ended(&self) -> Option<&Ended> {
        match &self.run {
            Run::Ended(ended) => Some(ended),
            _ => None,
        }
    }

    pub fn succeeded(&self) -> bool {
        self.ended().is_some_and(|e| e.exit.code == 0)
    }

    /// Running, and done with its `postStart` hook. Before that, upstream does not report it as running.
    pub fn is_up(&self) -> bool {
        self.is_running() && !self.post_start
    }

    /// Requests a stop of the current run while the pod keeps running; `message` is for the event. An earlier request
    /// stays.
    pub fn request_stop(&mut self, message: String, grace_s: i64, now_ms: i64) {
        if self.is_running() && self.ending.is_none() {
            self.ending = Some(StopRequest {
                deadline_ms: now_ms.saturating_add(grace_s.max(0).saturating_mul(1000)),
                message,
            });
        }
    }

    /// Attempt number of the newest run, reported as `restartCount`.
    pub fn attempt(&self) -> Option<u32> {
        match &self.run {
            Run::Never => None,
            Run::Running { attempt, .. } => Some(*attempt),
            Run::Ended(ended) => Some(ended.attempt),
        }
    }

    /// The newest run's ID; empty before the first one.
    pub fn id(&self) -> &str {
        match &self.run {
            Run::Never => "",
            Run::Running { id, .. } => id,
            Run::Ended(ended) => &ended.id,
        }
    }

    /// Start of the newest run in Unix milliseconds; 0 before the first one.
    pub fn started_ms(&self) -> i64 {
        match &self.run {
            Run::Never => 0,
            Run::Running { started_ms, .. } => *started_ms,
            Run::Ended(ended) => ended.exit.started_at_ms,
        }
    }

    /// Records a started run.
    pub fn started(&mut self, status: &runtime::ContainerStatus) {
        if let Run::Ended(ended) = std::mem::take(&mut self.run) {
            self.previous = Some(ended);
        }
        self.reset_run_state(status.run.attempt);
        self.removed_from_runtime = false;
        self.run = Run::Running {
            attempt: status.run.attempt,
            id: status.id.clone(),
            started_ms: 0,
        };
        self.observe(status);
    }

    /// Resets all state that belongs to a single run.
    fn reset_run_state(&mut self, attempt: u32) {
        self.next_attempt = attempt + 1;
        self.image_state = ImageState::Unknown;
        self.blocked = None;
        self.in_current_sandbox = true;
        self.stop = StopProgress::None;
        self.ending = None;
        self.post_start = false;
        self.failure = None;
        self.must_restart = false;
    }

    /// Updates the current run from the runtime's status.
    pub fn observe(&mut self, status: &runtime::ContainerStatus) {
        if self.attempt() != Some(status.run.attempt) || matches!(self.run, Run::Ended(_)) {
            return;
        }
        if status.user.is_some() {
            self.user.clone_from(&status.user);
        }
        match &status.state {
            runtime::ContainerState::Running { started_at_ms, .. } => {
                self.run = Run::Running {
                    attempt: status.run.attempt,
                    id: status.id.clone(),
                    started_ms: *started_at_ms,
                };
            }
            runtime::ContainerState::Exited(exit) => {
                let mut ended =
                    Ended::from_exit(status.run.attempt, status.id.clone(), exit.clone());
                ended.unhealthy = health::failed(self).is_some();
                self.run = Run::Ended(ended);
                self.clear_stop_state();
            }
        }
    }

    /// Records a run that failed to start.
    pub fn start_failed(&mut self, attempt: u32, message: &str, now_ms: i64) {
        if let Run::Ended(ended) = std::mem::take(&mut self.run) {
            self.previous = Some(ended);
        }
        self.reset_run_state(attempt);
        // The runtime has nothing left of it.
        self.removed_from_runtime = true;
        self.failure = Some(StartFailure {
            reason: "RunContainerError",
            message: message.to_string(),
            at_ms: now_ms,
        });
        self.run = Run::Ended(Ended {
            attempt,
            id: String::new(),
            exit: Exit {
                code: EXIT_CODE_NOT_STARTED,
                signal: None,
                oom_killed: false,
                // Upstream reports the epoch for a process that never started.
                started_at_ms: 0,
                finished_at_ms: now_ms,
                message: Some(message.to_string()),
            },
            reason: "StartError".to_string(),
            message: Some(message.to_string()),
            unhealthy: false,
        });
    }

    /// Gives a container that never had a process this exit code and reason.
    pub fn end_without_run(
        &mut self,
        attempt: u32,
        (code, reason): (i32, &str),
        message: Option<String>,
        now_ms: i64,
    ) {
        self.reset_run_state(attempt);
        self.removed_from_runtime = true;
        self.run = Run::Ended(Ended {
            attempt,
            id: String::new(),
            exit: Exit {
                code,
                signal: None,
                oom_killed: false,
                started_at_ms: now_ms,
                finished_at_ms: now_ms,
                message: None,
            },
            reason: reason.to_owned(),
            message,
            unhealthy: false,
        });
    }

    /// Prepares a restart of all the pod's containers: the result of this one's last run no longer counts.
    pub fn reset(&mut self, now_ms: i64) {
        let (id, started_ms) = match std::mem::take(&mut self.run) {
            Run::Never => return,
            Run::Running { id, started_ms, .. } => (id, started_ms),
            Run::Ended(ended) => (ended.id, ended.exit.started_at_ms),
        };
        self.clear_stop_state();
        self.removed_from_runtime = true;
        self.in_current_sandbox = false;
        self.must_restart = true;
        self.run = Run::Ended(Ended {
            attempt: self.next_attempt.saturating_sub(1),
            id,
            exit: Exit {
                code: EXIT_CODE_KILLED,
                signal: None,
                oom_killed: false,
                started_at_ms: started_ms,
                finished_at_ms: now_ms,
                message: None,
            },
            reason: RESTARTING_ALL.to_string(),
            message: Some(RESTARTING_ALL_MESSAGE.to_string()),
            unhealthy: false,
        });
    }

    /// True while it waits to restart together with all others.
    pub fn is_reset(&self) -> bool {
        self.must_restart && self.ended().is_some_and(|e| e.reason == RESTARTING_ALL)
    }

    /// True if it restarts because its definition changed, so that earlier failures no longer count.
    pub fn is_redefined(&self) -> bool {
        self.must_restart && !self.is_reset()
    }

    /// The current run has ended: clears its stop state.
    fn clear_stop_state(&mut self) {
        self.ending = None;
        self.post_start = false;
    }

    /// The run ended with its sandbox, unobserved. `should_run`: nobody had requested a stop.
    pub fn lost(&mut self, now_ms: i64, should_run: bool) {
        self.removed_from_runtime = true;
        self.in_current_sandbox = false;
        if !matches!(self.run, Run::Running { .. }) {
            return;
        }
        self.clear_stop_state();
        let (code, reason, message) = if should_run {
            (EXIT_CODE_LOST, "Unknown", None)
        } else {
            let message = "The container could not be located when the pod was terminated";
            (
                EXIT_CODE_KILLED,
                "ContainerStatusUnknown",
                Some(message.to_string()),
            )
        };
        if let Run::Running {
            attempt,
            id,
            started_ms,
        } = std::mem::take(&mut self.run)
        {
            self.run = Run::Ended(Ended {
                attempt,
                id,
                exit: Exit {
                    code,
                    signal: None,
                    oom_killed: false,
                    started_at_ms: started_ms,
                    finished_at_ms: now_ms,
                    message: None,
                },
                reason: reason.to_string(),
                message,
                unhealthy: false,
            });
        }
    }
}

impl StartFailure {
    /// When the failure becomes visible in the status: at the end of the run, which may be later than the failure.
    pub fn shown_from(&self, ended: Option<&Ended>) -> i64 {
        ended.map_or(self.at_ms, |e| e.exit.finished_at_ms.max(self.at_ms))
    }
}

impl Ended {
    pub fn from_exit(attempt: u32, id: String, exit: Exit) -> Ended {
        let reason = if exit.message.is_some() {
            "StartError"
        } else if exit.oom_killed {
            "OOMKilled"
        } else if exit.code == 0 {
            "Completed"
        } else {
            "Error"
        };
        let message = exit.message.clone();
        Ended {
            attempt,
            id,
            exit,
            reason: reason.to_string(),
            message,
            unhealthy: false,
        }
    }
}
