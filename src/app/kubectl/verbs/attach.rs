//! `coracle attach`: attaches to a running container.

use crate::Outcome;
use crate::connect::{ClientArgs, Session};
use crate::remote::{SessionResult, Socket, StreamArgs, Target, attach_stdio, exit, open};
use coracle_object::json_fields::{list, text};
use coracle_streaming::channel::V5;
use serde_json::Value;

#[derive(Debug, clap::Args)]
pub struct AttachArgs {
    /// The pod or workload: `web`, `pod/web`, `deploy/web`, `svc/web` or `job/backup`.
    #[arg(value_name = "POD | TYPE/NAME")]
    pod: String,
    #[command(flatten)]
    streams: StreamArgs,
}

pub async fn run(args: AttachArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    connect(&session, &args.pod, &args.streams)
        .await?
        .run()
        .await
}

/// An open connection to a container.
pub struct Attachment {
    socket: Socket,
    stdin: bool,
    tty: bool,
    /// Printed after a terminal's session.
    hint: Option<String>,
}

impl Attachment {
    /// Stays attached until the container ends or the user detaches.
    pub async fn run(self) -> Outcome {
        let result = attach_stdio(self.socket, self.stdin, self.tty).await?;
        if let Some(hint) = self.hint.filter(|_| result == SessionResult::Success) {
            eprintln!("{hint}");
        }
        exit(result)
    }
}

/// Waits until the pod runs, and attaches to it.
pub async fn connect(
    session: &Session,
    pod: &str,
    streams: &StreamArgs,
) -> Result<Attachment, anyhow::Error> {
    let target = Target::find(session, pod, streams.pod_running_timeout).await?;
    let container = target.container(streams.container.as_deref(), streams.quiet)?;
    let spec = target.container_spec(&container)?;
    let container_tty = spec["tty"] == true;
    let tty = streams.terminal() && {
        if !container_tty && !streams.quiet {
            eprintln!("error: Unable to use a TTY - container {container} did not allocate one");
        }
        container_tty
    };
    if tty && !streams.quiet {
        eprintln!("If you don't see a command prompt, try pressing enter.");
    }
    let query = query(&container, streams.stdin, container_tty);
    let socket = open(&session.client, &target.path("attach"), &query, V5).await?;
    let hint = reattach_hint(session, &target.pod, &container);
    Ok(Attachment {
        socket,
        stdin: streams.stdin,
        tty,
        hint: hint.filter(|_| tty && streams.stdin && !streams.quiet),
    })
}

/// Query of an attach request. `tty`: whether the container has a terminal.
pub fn query(container: &str, stdin: bool, tty: bool) -> Vec<(&'static str, String)> {
    let yes = || "true".to_owned();
    let mut query = vec![("container", container.to_owned()), ("stdout", yes())];
    if stdin {
        query.push(("stdin", yes()));
    }
    query.push((if tty { "tty" } else { "stderr" }, yes()));
    query
}

/// Prints how to attach again, if the container may still run or runs again. The texts are kubectl's.
pub fn print_reattach_hint(session: &Session, target: &Target, container: &str) {
    if let Some(hint) = reattach_hint(session, &target.pod, container) {
        eprintln!("{hint}");
    }
}

fn reattach_hint(session: &Session, pod: &Value, container: &str) -> Option<String> {
    if text(pod, "/spec/restartPolicy") != "Always" {
        return None;
    }
    let name = text(pod, "/metadata/name");
    let command = session.command(&format!("attach {name} -c {container} -i -t"));
    let mut ephemeral = list(pod, "/spec/ephemeralContainers").iter();
    Some(
        if ephemeral.any(|entry| text(entry, "/name") == container) {
            format!(
                "Session ended, the ephemeral container will not be restarted but may be reattached using '{command}' if it is still running"
            )
        } else {
            format!("Session ended, resume using '{command}' command when the pod is running")
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::FakeServer;
    use serde_json::json;

    #[test]
    fn hints_have_the_namespace() {
        let mut session = FakeServer::default().session();
        let mut pod = json!({"metadata": {"name": "web"}, "spec": {"restartPolicy": "Always", "ephemeralContainers": [{"name": "d"}]}});
        let hint = reattach_hint(&session, &pod, "main").unwrap_or_default();
        assert_eq!(
            hint,
            "Session ended, resume using 'coracle attach web -c main -i -t' command when the pod is running"
        );
        session.namespace = "shop".to_owned();
        let hint = reattach_hint(&session, &pod, "d").unwrap_or_default();
        assert!(
            hint.contains("using 'coracle -n shop attach web -c d -i -t' if"),
            "{hint}"
        );
        pod["spec"]["restartPolicy"] = json!("Never");
        assert_eq!(reattach_hint(&session, &pod, "main"), None);
    }
}
