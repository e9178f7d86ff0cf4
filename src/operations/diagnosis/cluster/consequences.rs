//! Makes one problem of a cause and its consequences. Pure.

use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_node_health::HostCode;
use std::collections::{BTreeMap, BTreeSet};

/// Longer than the chain from an Ingress to a node. It also ends a cycle.
const DEPTH_MAX: usize = 8;
/// These only say that something does not move.
const WITHOUT_CAUSE: [Code; 3] = [
    Code::ObjectNotReady,
    Code::RolloutStalled,
    Code::CronJobOverdue,
];

fn is_one_of(problem: &Problem, codes: &[Code]) -> bool {
    codes.iter().any(|code| problem.code == *code)
}

fn is_urgent(problem: &Problem) -> bool {
    problem.severity == Severity::Act && !problem.is_early
}

/// Whether others fail with the problem's object. A worn card or an overdue backup stops no pod.
fn is_outage(problem: &Problem) -> bool {
    match problem.object.as_ref().map(|object| object.kind.as_str()) {
        Some("Node") => {
            problem.code == HostCode::PodsCutOff
                || problem.code == HostCode::DiskRefusesWrites
                || is_one_of(
                    problem,
                    &[
                        Code::NodeUnreachable,
                        Code::NodeNotReady,
                        Code::NodePressure,
                        Code::NodeRebooting,
                        Code::StorageFault,
                    ],
                )
        }
        Some("PersistentVolumeClaim") => is_one_of(
            problem,
            &[
                Code::ClaimNotBound,
                Code::ObjectNotReady,
                Code::DeletionStuck,
                Code::VolumeUnavailable,
                Code::VolumeWaitsForRoom,
            ],
        ),
        _ => true,
    }
}

/// Drops what another problem of the same object says better.
pub fn drop_repetitions(problems: &mut Vec<Problem>) {
    let explained: BTreeSet<ObjectName> = (problems.iter())
        .filter(|problem| {
            is_urgent(problem) && !problem.may_recover && !is_one_of(problem, &WITHOUT_CAUSE)
        })
        .filter_map(|problem| problem.object.clone())
        .collect();

    // A node's fault may be both a condition and in its report.
    let mut seen = BTreeSet::new();
    problems.retain(|problem| {
        let is_explained = problem
            .object
            .as_ref()
            .is_some_and(|object| explained.contains(object));
        !(is_explained && is_one_of(problem, &WITHOUT_CAUSE))
            && seen.insert((problem.object.clone(), problem.title.clone()))
    });
}

/// Removes each consequence, and lists its object as affected by its cause.
pub fn fold(mut problems: Vec<Problem>) -> Vec<Problem> {
    let causes = direct_causes(&problems);
    let root = |start: usize| {
        let mut chain =
            std::iter::successors(Some(start), |at| causes.get(at).copied()).take(DEPTH_MAX);
        chain.find(|at| !causes.contains_key(at)).unwrap_or(start)
    };

    let mut affected: BTreeMap<usize, BTreeSet<ObjectName>> = BTreeMap::new();
    for (at, problem) in problems.iter_mut().enumerate() {
        let objects = problem.affected.drain(..).chain(problem.object.clone());
        affected.entry(root(at)).or_default().extend(objects);
    }

    let roots = problems
        .into_iter()
        .enumerate()
        .filter_map(|(at, mut problem)| {
            let objects = affected.remove(&at)?.into_iter();
            problem.affected = objects
                .filter(|object| problem.object.as_ref() != Some(object))
                .collect();
            Some(problem)
        });
    roots.collect()
}

/// For the position of each consequence, that of its cause.
fn direct_causes(problems: &[Problem]) -> BTreeMap<usize, usize> {
    let mut outages: BTreeMap<(&ObjectName, Option<&str>), usize> = BTreeMap::new();
    let mut failing: BTreeMap<&ObjectName, usize> = BTreeMap::new();
    for (at, problem) in problems
        .iter()
        .enumerate()
        .filter(|(_, problem)| is_urgent(problem))
    {
        // The pods of a workload with a missing reference may still run.
        if is_outage(problem) && problem.code != Code::ReferenceMissing {
            for object in problem.object.iter().chain(&problem.affected) {
                for subject in [None, Some(problem.subject.as_str())] {
                    outages.entry((object, subject)).or_insert(at);
                }
            }
        }
        if is_one_of(problem, &[Code::PodsNotReady, Code::PodsNotCreated]) {
            failing.extend(problem.object.iter().map(|object| (object, at)));
        }
    }

    let no_quorum = problems
        .iter()
        .position(|problem| problem.code == Code::NoQuorum);
    let mut causes = BTreeMap::new();
    for (at, problem) in problems.iter().enumerate() {
        let subject = problem.depends_on_subject.as_deref();
        let mut found = problem
            .depends_on
            .iter()
            .filter_map(|object| outages.get(&(object, subject)).copied());
        let cause = found
            .find(|cause| *cause != at)
            .or(no_quorum.filter(|_| is_one_of(problem, &WITHOUT_CAUSE)));
        causes.extend(cause.map(|cause| (at, cause)));
    }

    // A missing reference and the pods that fail for it are one problem, which the first of these pods explains.
    for (at, problem) in problems
        .iter()
        .enumerate()
        .filter(|(_, problem)| problem.code == Code::ReferenceMissing)
    {
        let names_it = |other: &usize| {
            let texts = problems
                .get(*other)
                .into_iter()
                .flat_map(|other| other.reasons.iter().chain([&other.title]));
            texts.flat_map(|text| text.split(['"', ' '])).any(|word| {
                problem
                    .depends_on
                    .iter()
                    .any(|missing| missing.name == word)
            })
        };
        let users = problem.object.iter().chain(&problem.affected);
        let mut group: Vec<usize> = users
            .filter_map(|user| failing.get(user).copied())
            .filter(names_it)
            .collect();
        group.push(at);

        let head = causes.get(&at).or(group.first()).copied().unwrap_or(at);
        causes.extend(
            group
                .into_iter()
                .filter(|member| *member != head)
                .map(|member| (member, head)),
        );
    }
    causes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cause::Cause;

    fn name(kind: &str) -> ObjectName {
        ObjectName::new(kind, "", "x")
    }

    fn problem(code: Code, kind: &str, needs: &str) -> Problem {
        Problem::new(
            code,
            Severity::Act,
            name(kind),
            Cause::new("it lacks \"x\""),
        )
        .depending_on([name(needs)])
    }

    fn folded(problems: Vec<Problem>) -> Vec<String> {
        let problems = fold(problems).into_iter();
        problems
            .map(|problem| format!("{} +{}", problem.code, problem.affected.len()))
            .collect()
    }

    #[test]
    fn only_an_urgent_outage_takes_in_its_consequences() {
        let with = |cause| {
            let pods = problem(Code::PodsNotReady, "Deployment", "Node");
            folded(vec![
                problem(Code::ServiceWithoutPods, "Service", "Deployment"),
                pods,
                cause,
            ])
        };
        let dead = problem(Code::NodeUnreachable, "Node", "");
        assert_eq!(with(dead.clone()), ["NodeUnreachable +2"]);
        assert_eq!(
            with(dead.early_if(true)),
            ["PodsNotReady +1", "NodeUnreachable +0"]
        );
        assert_eq!(
            with(problem(Code::CardWorn, "Node", "")),
            ["PodsNotReady +1", "CardWorn +0"]
        );
    }

    #[test]
    fn a_cycle_loses_no_problem() {
        let cycle = vec![
            problem(Code::ObjectNotReady, "A", "B"),
            problem(Code::ObjectNotReady, "B", "A"),
        ];
        assert_eq!(folded(cycle).len(), 2);
    }

    #[test]
    fn one_missing_secret_is_one_problem() {
        let mut reference = problem(Code::ReferenceMissing, "Deployment", "Secret");
        reference.affected = vec![name("DaemonSet"), name("CronJob")];
        let mut all = vec![
            problem(Code::PodsNotReady, "Deployment", ""),
            problem(Code::PodsNotReady, "DaemonSet", ""),
            reference,
        ];
        assert_eq!(folded(all.clone()), ["PodsNotReady +2"]);

        all[1].title = "It has no image.".to_owned();
        assert_eq!(folded(all).len(), 2);
    }
}
