//! Explains why a container exited: its exit code, its signal, and what killed it.
//! <https://tldp.org/LDP/abs/html/exitcodes.html>, signal(7)

use super::config::{explain_start, memory_limit_advice};
use super::containers::Container;
use super::pod_facts::PodFacts;
use crate::cause::{Cause, PodFault};
use coracle_client::reasons::kubelet::Probe;
use coracle_object::json_fields::{integer, text};
use serde_json::Value;

const PAGE_SIZE: &str = "on a Raspberry Pi 5, some images need pages of 4 KiB: `coracle doctor` on the node says how to get them";

/// The next step for the container after its exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterExit {
    /// It waits for its restart (CrashLoopBackOff).
    BackOff,
    /// It restarts soon.
    Restarts,
    /// It does not restart.
    Stopped,
}

/// In short: `exited with code 1 (Error)`.
pub fn summary(end: &Value) -> String {
    let reason = text(end, "/reason");
    let code = integer(end, "/exitCode");
    match reason {
        "" => format!("exited with code {code}"),
        reason => format!("exited with code {code} ({reason})"),
    }
}

pub fn crash_loop(facts: &PodFacts, part: &Container) -> Cause {
    match part.last_exit() {
        Some(end) => cause(facts, part, end, AfterExit::BackOff),
        None => Cause::new(format!(
            "{} keeps exiting (CrashLoopBackOff)",
            part.description()
        ))
        .with_fault(PodFault::Crashing)
        .mend("read its log")
        .command(part.logs(facts, true)),
    }
}

pub fn cause(facts: &PodFacts, part: &Container, end: &Value, after: AfterExit) -> Cause {
    let who = part.description();
    let times = part.restarts();
    let how = summary(end);
    let problem = match after {
        AfterExit::BackOff => format!(
            "{who} keeps exiting (CrashLoopBackOff, {times} restarts so far); its last run {how}"
        ),
        AfterExit::Restarts => format!("{who} {how} and is about to restart"),
        AfterExit::Stopped => format!("{who} {how} and does not restart"),
    };
    let fault = match after {
        _ if text(end, "/reason") == "OOMKilled" => PodFault::OutOfMemory,
        AfterExit::BackOff | AfterExit::Restarts => PodFault::Crashing,
        AfterExit::Stopped => PodFault::Other,
    };

    let cause = explain(facts, part, end, after, Cause::new(problem))
        .said(text(end, "/message"))
        .in_container(part.name)
        .with_fault(fault);
    if after == AfterExit::Stopped && text(&facts.pod, "/status/phase") == "Failed" {
        return cause
            .mend("a failed pod never restarts: after the fix, delete it and create it again")
            .command(facts.command(&format!("delete pod {}", facts.name())));
    }
    cause
}

fn explain(
    facts: &PodFacts,
    part: &Container,
    end: &Value,
    after: AfterExit,
    cause: Cause,
) -> Cause {
    let code = integer(end, "/exitCode");
    let reason = text(end, "/reason");
    let message = text(end, "/message");
    let logs = part.logs(facts, after == AfterExit::BackOff);
    if reason == "OOMKilled" {
        return out_of_memory(part, cause).command(logs);
    }
    if matches!(reason, "StartError" | "ContainerCannotRun") {
        return explain_start(facts, part, message, cause);
    }
    if let Some(probe_failure) = killed_by_probe(facts, part, code) {
        return cause
            .because(format!("the node killed it: {probe_failure}"))
            .mend("find out why the probe fails; if the program is only slow, add a startupProbe, or raise timeoutSeconds and failureThreshold")
            .command(logs);
    }
    if let Some(event) = facts
        .event(&["FailedPostStartHook"], part.name)
        .filter(|_| code == 137 || code == 143)
    {
        return cause
            .because("its postStart hook failed, so the node killed it")
            .because(format!("the hook failed with: {}", text(event, "/message")))
            .mend("correct lifecycle.postStart in the manifest")
            .command(logs);
    }
    match code {
        0 => cause
            .because("its program exits by itself, and the pod's restart policy restarts it")
            .mend("keep the program running in the foreground; if it is meant to finish, use restartPolicy: OnFailure or a Job")
            .command(logs),
        126 => cause
            .because("its command exists but cannot be executed: it lacks the executable permission, or is not a program (exit code 126)")
            .mend("make it executable in the image (chmod +x), check its `#!` line, and check that it is built for this processor")
            .command(logs),
        127 => cause
            .because("its command was not found (exit code 127): a misspelt name, a path that is not in the image, or a missing library")
            .mend("correct `command` and `args` in the manifest; check which files the image has")
            .command(facts.command(&format!(
                "debug {} --copy-to={}-look --container={} -it -- sh",
                facts.name(),
                facts.name(),
                part.name
            )))
            .command(logs),
        137 => cause
            .because("it was killed with SIGKILL (exit code 137): by a user on the node, after its grace period, or by the kernel because the node ran out of memory")
            .mend("check whether the node ran out of memory, and what uses it")
            .command("coracle top node")
            .command("sudo dmesg | grep -i 'killed process'"),
        143 => cause
            .because("it was stopped with SIGTERM (exit code 143)")
            .mend("find out what stopped it: read its events and its log")
            .command(facts.command(&format!("events --for pod/{}", facts.name())))
            .command(logs),
        129..=192 => explain_signal(code - 128, cause).command(logs),
        _ => cause
            .because(format!("its program exited with code {code}; its log should say why"))
            .mend("read the log, and correct the program, its arguments or its environment")
            .command(logs),
    }
}

fn explain_signal(signal: i64, cause: Cause) -> Cause {
    match signal {
        11 => cause
            .because("its program crashed with a segmentation fault (SIGSEGV, exit code 139)")
            .mend("this is a bug of the program or a library, or the image is for another processor: try another version")
            .mend(PAGE_SIZE),
        7 => cause
            .because("its program crashed with a bus error (SIGBUS): often /dev/shm or a mapped file is full")
            .mend("give it more shared memory: an emptyDir with medium: Memory at /dev/shm"),
        4 => cause
            .because("its program used an instruction this processor does not have (SIGILL)")
            .mend("use an image built for this processor model (an older ARM or x86 level)"),
        31 => cause
            .because("its program used a system call that its seccomp profile forbids (SIGSYS)")
            .mend("allow the call in the profile, or use seccompProfile.type: RuntimeDefault"),
        6 => cause
            .because("its program aborted itself (SIGABRT): a failed assertion, or an allocation that failed")
            .mend("read its log")
            .mend(PAGE_SIZE),
        2 => cause.because("it was interrupted (SIGINT)").mend("find out what stopped it"),
        _ => cause
            .because(format!("it was killed by signal {signal}"))
            .mend("read its log"),
    }
}

fn out_of_memory(part: &Container, cause: Cause) -> Cause {
    let limit = text(part.spec, "/resources/limits/memory");
    let cause = if limit.is_empty() {
        cause.because("it used more memory than the pod or the node had (OOMKilled); the container itself has no limit")
    } else {
        cause.because(format!(
            "it used more memory than its limit of {limit} (OOMKilled)"
        ))
    };
    cause.mend(memory_limit_advice(part).unwrap_or_else(|| {
        "raise resources.limits.memory in the manifest, or make the program use less".to_owned()
    }))
}

/// The message of a failed liveness or startup probe, if that is why the node killed the container.
fn killed_by_probe(facts: &PodFacts, part: &Container, code: i64) -> Option<String> {
    // After SIGTERM a program may exit with any code. Codes 126 and 127 mean that it never started, so no probe killed
    // it.
    if matches!(code, 126 | 127) {
        return None;
    }
    let killing = facts.event(&["Killing"], part.name)?;
    let probe = Probe::of_killing(text(killing, "/message"))?;
    let kind = probe.name();
    let failure = facts
        .events
        .iter()
        .filter(|event| text(event, "/reason") == "Unhealthy")
        .map(super::pod_facts::event_message)
        .find(|said| Probe::of_unhealthy(said) == Some(probe));
    Some(failure.map_or_else(
        || format!("its {kind} probe failed"),
        |said| format!("its {kind} probe failed ({})", said.trim()),
    ))
}
