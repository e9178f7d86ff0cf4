//! Runs one lifecycle hook: `exec`, `httpGet` or `sleep`.
//! <https://kubernetes.io/docs/concepts/containers/container-lifecycle-hooks/>
//!
//! Hooks have no timeout of their own; the caller aborts them.

use crate::containers::exec_output::wait_with_output;
use crate::containers::probes;
use crate::containers::probes::target;
use crate::containers::probes::target::Target;
use crate::containers::redact::redact_with_variables;
use coracle_records::compose::Hook;
use coracle_runtime::{ExecOverrides, ExecSpec, Runtime};
use k8s_openapi::api::core::v1::{Container, HTTPGetAction, LifecycleHandler};
use std::time::Duration;

/// Maximum hook output quoted in a failure message.
const OUTPUT_BYTES_MAX: usize = 1024;
/// Kubernetes version of this API, as in `/version`.
const USER_AGENT: &str = "kube-lifecycle/1.37";

/// The pod a hook runs for.
pub struct PodTarget {
    pub uid: String,
    /// As in messages: `name_namespace(uid)`.
    pub pod: String,
    pub pod_ip: String,
}

impl PodTarget {
    fn failure(&self, kind: &str, container: &str, error: &str) -> String {
        format!(
            "{kind} lifecycle hook for Container \"{container}\" in Pod \"{}\" failed - error: {error}",
            self.pod
        )
    }
}

/// Runs `handler`. The error is upstream's message, without the command or path, which may have a password.
pub async fn run(
    runtime: &Runtime,
    pod: &PodTarget,
    container: &Container,
    handler: &LifecycleHandler,
) -> Result<(), String> {
    if let Some(exec) = &handler.exec {
        let hook = Hook {
            command: exec.command.clone().unwrap_or_default(),
            ..Hook::default()
        };
        return run_commands(runtime, pod, &container.name, vec![hook]).await;
    }
    if let Some(get) = &handler.http_get {
        return run_http_get(pod, container, get)
            .await
            .map_err(|error| pod.failure("HTTP", &container.name, &error));
    }
    if let Some(sleep) = &handler.sleep {
        tokio::time::sleep(Duration::from_secs(sleep.seconds.max(0).unsigned_abs())).await;
        return Ok(());
    }
    Err("Cannot run handler: it is neither exec, httpGet nor sleep".to_string())
}

/// Runs them in order, until one fails.
pub async fn run_commands(
    runtime: &Runtime,
    pod: &PodTarget,
    container: &str,
    hooks: Vec<Hook>,
) -> Result<(), String> {
    for hook in hooks {
        let overrides = ExecOverrides {
            user: hook.user,
            working_dir: hook.working_dir,
            env: hook.environment,
            is_privileged: hook.is_privileged,
        };
        let ran = run_exec(runtime, &pod.uid, container, hook.command, overrides).await;
        ran.map_err(|(error, output)| {
            pod.failure("Exec", container, &format!("{error}, message: {output:?}"))
        })?;
    }
    Ok(())
}

/// Runs a command in the container. The error holds its output.
pub async fn run_exec(
    runtime: &Runtime,
    uid: &str,
    container: &str,
    args: Vec<String>,
    overrides: ExecOverrides,
) -> Result<(), (String, String)> {
    let spec = ExecSpec {
        args,
        tty: false,
        stdin: false,
    };
    let variables = overrides.env.clone();
    let session = runtime
        .exec_tethered(uid, container, &spec, overrides)
        .await;
    let session = session.map_err(|e| (e.to_string(), String::new()))?;
    let (code, output) = wait_with_output(session, OUTPUT_BYTES_MAX).await;
    let code = code.map_err(|e| (e.to_string(), String::new()))?;
    if code == 0 {
        return Ok(());
    }
    let output = redact_with_variables(runtime, uid, &spec.args, variables, &output);
    Err((format!("command exited with {code}: {output}"), output))
}

/// Any response is a success: upstream only requires that the connection works.
async fn run_http_get(
    pod: &PodTarget,
    container: &Container,
    get: &HTTPGetAction,
) -> Result<(), String> {
    let host = target::host_or_pod_ip(get.host.as_deref(), &pod.pod_ip);
    let Target::Http { url, mut headers } = target::http_get(get, container, host)? else {
        return Err("no request".to_string());
    };
    if !headers
        .iter()
        .any(|(name, _)| name.eq_ignore_ascii_case("user-agent"))
    {
        headers.push(("User-Agent".to_string(), USER_AGENT.to_string()));
    }
    probes::http::send(&url, &headers).await
}
