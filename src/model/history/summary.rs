//! An event as a sentence. It has no times of day, because only the client knows the reader's time zone.

use crate::Workload;
use crate::event::{Ending, Event, Exit, ExitReason, Problem, ProblemState, ReleaseStage, What};
use crate::usage::Kib;
use coracle_object::time::human_duration;

impl Event {
    pub(crate) fn describe(&self) -> String {
        let node = &self.node;
        match &self.what {
            What::Exit(exit) => describe_exit(exit),
            What::Problem(problem) => {
                describe_problem(problem, problem.until.as_second() - self.time.as_second())
            }
            What::Start { after, .. } => match after {
                Ending::PowerCut => format!("Node {node} booted after a power cut or a reset."),
                Ending::Shutdown => format!("Node {node} booted."),
                Ending::Crash => format!("Coracle started on {node} after a crash or a kill."),
                Ending::Stop => format!("Coracle restarted on {node}."),
                Ending::Nothing => format!("The history of node {node} begins."),
            },
            What::Upgrade { from, to } => format!("Node {node} went from {from} to {to}."),
            What::ClockStep { seconds } => {
                let direction = if *seconds < 0 { "back" } else { "ahead" };
                let distance = human_duration(seconds.saturating_abs());
                format!("The clock of node {node} jumped {direction} by {distance}.")
            }
            What::Damage { file } => {
                format!("Node {node} lost a part of its history: the file {file} was damaged.")
            }
            What::Release { number, stage } => match stage {
                ReleaseStage::Trial => format!("The trial of release {number} began."),
                ReleaseStage::Kept => format!("Release {number} was kept."),
                ReleaseStage::Undone => format!("Release {number} was undone."),
                ReleaseStage::Refused => format!("Release {number} was refused."),
                ReleaseStage::Other => format!("The state of release {number} changed."),
            },
            What::Unknown => format!("Node {node} recorded an event that this version lacks."),
        }
    }
}

fn with_namespace(object: &Workload) -> String {
    match object.namespace.as_str() {
        "" | "default" => object.to_string(),
        namespace => format!("{object} in namespace {namespace}"),
    }
}

fn describe_exit(exit: &Exit) -> String {
    let Exit {
        pod,
        container,
        exit_code,
        memory_peak,
        memory_limit,
        ..
    } = exit;
    let how = match exit.reason {
        ExitReason::OutOfMemory if memory_peak.reaches(*memory_limit) => {
            format!("ran out of memory at its limit of {memory_limit}")
        }
        ExitReason::OutOfMemory if *memory_peak != Kib::NONE => {
            format!("ran out of memory at {memory_peak}")
        }
        ExitReason::OutOfMemory => "ran out of memory".to_owned(),
        ExitReason::Error => format!("exited with code {exit_code}"),
        ExitReason::Unhealthy => "was stopped, because its probe failed".to_owned(),
        ExitReason::Evicted => "was evicted".to_owned(),
        ExitReason::StartError => "could not start".to_owned(),
        ExitReason::Unknown => "ended for an unknown reason".to_owned(),
    };
    let workload = with_namespace(&exit.workload);
    let lacking = (exit.log_error.as_ref())
        .map_or_default(|error| format!(" Its last lines are missing: {error}."));
    format!("{workload}: container {container} of pod {pod} {how}.{lacking}")
}

fn describe_problem(problem: &Problem, seconds: i64) -> String {
    let Problem { code, title, .. } = problem;
    let object = match &problem.object {
        Some(object) if !object.namespace.is_empty() => with_namespace(object) + ": ",
        _ => String::new(),
    };
    let title = if title.is_empty() {
        "It had a problem."
    } else {
        title
    };

    let duration = human_duration(seconds.max(0));
    let outcome = match problem.state {
        ProblemState::Lasting => "It still lasts".to_owned(),
        ProblemState::Ended => format!("It ended after {duration}"),
        ProblemState::Unobserved => format!("It was last seen after {duration}"),
    };
    let recurrences = match problem.recurrences {
        0 => String::new(),
        1 => ", with one break".to_owned(),
        count => format!(", with {count} breaks"),
    };
    format!("{object}{title} {outcome}{recurrences} ({code}).")
}
