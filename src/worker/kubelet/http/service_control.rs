//! The parameters of `exec` that only Compose services have: restarts, signals, pauses, and another user.

use super::{HttpError, Server, value};
use crate::inventory::{PodView, RestartRequest};
use coracle_records::compose_control::exec::{PAUSE, RESTART, SIGNAL, USER};
use coracle_runtime::RunId;
use std::io;
use std::time::Duration;

/// A process freezes only after the disk access that it waits for.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(20);
const FREEZE_POLL: Duration = Duration::from_millis(20);

fn require_service(view: &PodView, container: &str) -> Result<(), HttpError> {
    match crate::spec::compose::options(&view.pod, container) {
        Ok(Some(_)) => Ok(()),
        _ => Err(HttpError::bad_request(format!(
            "container \"{container}\" is no Compose service"
        ))),
    }
}

fn number(query: &[(String, String)], name: &str) -> Result<Option<i32>, HttpError> {
    let parse = |text: &str| {
        let number = text.parse().ok().filter(|number| *number >= 0);
        number.ok_or_else(|| HttpError::bad_request(format!("{name} must be a number")))
    };
    value(query, name).map(parse).transpose()
}

/// Returns whether the query asked for a restart, a signal or a pause.
pub async fn run(
    server: &Server,
    view: &PodView,
    container: &str,
    query: &[(String, String)],
) -> Result<bool, HttpError> {
    let (grace_seconds, signal) = (number(query, RESTART)?, number(query, SIGNAL)?);
    let pause = number(query, PAUSE)?;
    if grace_seconds.or(signal).or(pause).is_none() {
        return Ok(false);
    }
    require_service(view, container)?;

    let uid = view.pod.metadata.uid.as_deref().unwrap_or_default();
    let attempt = view
        .containers
        .get(container)
        .and_then(|state| state.attempt);
    let Some(attempt) = attempt.filter(|_| !view.is_finished) else {
        return Err(HttpError::bad_request(format!(
            "container \"{container}\" is not running"
        )));
    };
    let run = RunId {
        container: container.to_owned(),
        attempt,
    };

    if let Some(pause) = pause {
        set_paused(server, view, container, pause > 0).await?;
    }
    if let Some(signal @ 1..) = signal {
        // As under Docker, a signal ends a pause.
        set_paused(server, view, container, false).await?;
        let sent = server.ctx.runtime.kill_container(uid, &run, signal).await;
        sent.map_err(|error| HttpError::internal(error.to_string()))?;
    }
    if let Some(grace_seconds) = grace_seconds {
        let grace_seconds = grace_seconds.into();
        server
            .pods
            .restart(uid, RestartRequest { run, grace_seconds });
    }
    Ok(true)
}

async fn set_paused(
    server: &Server,
    view: &PodView,
    container: &str,
    is_paused: bool,
) -> Result<(), HttpError> {
    let Some(state) = view.containers.get(container).filter(|state| state.running) else {
        return Ok(());
    };
    let cgroup = format!("{}/{}", crate::spec::resources::cgroup(&view.pod), state.id);
    let limiter = server.ctx.runtime.limiter();
    let uid = view.pod.metadata.uid.as_deref().unwrap_or_default();

    let result = if is_paused {
        let freezing = async {
            while !limiter.freeze(&cgroup)? {
                // The client may leave before this has ended.
                server.pods.wake(uid);
                tokio::time::sleep(FREEZE_POLL).await;
            }
            Ok(())
        };
        let frozen = tokio::time::timeout(FREEZE_TIMEOUT, freezing).await;
        frozen.unwrap_or_else(|_| {
            limiter.thaw(&cgroup)?;
            Err(io::Error::other("a process hangs in the kernel"))
        })
    } else {
        limiter.thaw(&cgroup)
    };

    server.pods.wake(uid);
    let verb = if is_paused { "pause" } else { "unpause" };
    result.map_err(|error| {
        HttpError::internal(format!("cannot {verb} container \"{container}\": {error}"))
    })
}

/// The user for a command. The API server checks Pod Security, and the node `runAsNonRoot`.
pub fn user(
    view: &PodView,
    container: &str,
    query: &[(String, String)],
) -> Result<Option<String>, HttpError> {
    let Some(user) = value(query, USER) else {
        return Ok(None);
    };
    require_service(view, container)?;

    let mut containers = crate::spec::containers(&view.pod);
    let own = containers.find(|(_, own)| own.name == container);
    let of_container = own.and_then(|(_, own)| own.security_context.as_ref()?.run_as_non_root);
    let of_pod = view
        .pod
        .spec
        .as_ref()
        .and_then(|spec| spec.security_context.as_ref()?.run_as_non_root);
    if of_container.or(of_pod) == Some(true) && coracle_records::compose::may_be_root(user) {
        return Err(HttpError::bad_request(
            "the container has runAsNonRoot, so the user must be a number above 0".to_owned(),
        ));
    }
    Ok(Some(user.to_owned()))
}
