//! Removes from a report what its reader may not see. Pure.

use crate::Workload;
use crate::event::{Event, What};
use crate::query::Selection;
use crate::report::{Report, Withheld};

/// How far a right reaches into the past of the selected namespace, or of all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    Nothing,
    /// The right is only for this namespace. An earlier one of the same name may have been somebody else's.
    Since(i64),
    Everything,
}

impl Reach {
    /// The earliest Unix time that it covers.
    pub fn start(self) -> i64 {
        match self {
            Reach::Nothing => i64::MAX,
            Reach::Since(start) => start,
            Reach::Everything => i64::MIN,
        }
    }
}

/// A user's rights for one query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access {
    /// To list pods.
    pub workloads: Reach,
    /// To read their logs.
    pub logs: Reach,
    /// To get nodes.
    pub nodes: bool,
    /// To read the cluster's status. A problem's title may name objects of any namespace.
    pub status: bool,
}

impl Access {
    /// It trusts no node to have kept to the selection.
    pub fn restrict(self, selection: &Selection, report: &mut Report) {
        let is_readable = |workload: &Workload| {
            self.workloads != Reach::Nothing
                && (selection.has(workload) || *workload == Workload::others())
        };
        report
            .workloads
            .retain(|usage| is_readable(&usage.workload));
        if !self.nodes {
            report.nodes.clear();
            for missing in &mut report.missing {
                "it did not answer".clone_into(&mut missing.reason);
            }
        }

        let is_own = |event: &Event| {
            event.time.as_second() >= self.workloads.start()
                && (event.object()).is_some_and(|object| selection.has(object))
        };
        report.events.retain(|event| match event.what {
            What::Exit(_) => is_own(event),
            What::Problem(_) => self.status || (selection.namespace.is_some() && is_own(event)),
            What::Release { .. } => self.status,
            _ => self.nodes,
        });
        for event in &mut report.events {
            if event.time.as_second() < self.logs.start() {
                event.remove_last_lines();
            }
            if let Some(problem) = event.problem_mut().filter(|_| !self.status) {
                problem.title.clear();
                problem.subject.clear();
                event.summary = event.describe();
            }
        }

        let withheld = [
            (Withheld::Namespaces, self.workloads == Reach::Nothing),
            (Withheld::LastLines, self.logs == Reach::Nothing),
            (Withheld::Nodes, !self.nodes),
            (Withheld::Problems, !self.status),
        ];
        report.withheld = (withheld.into_iter())
            .filter_map(|(part, is_withheld)| is_withheld.then_some(part))
            .collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Query;
    use crate::recorder::tests::{Lab, START, exit, problem};

    const ADMIN: Access = Access {
        workloads: Reach::Everything,
        logs: Reach::Everything,
        nodes: true,
        status: true,
    };
    const TENANT: Access = Access {
        workloads: Reach::Since(START),
        logs: Reach::Since(START),
        nodes: false,
        status: false,
    };

    /// Which of the words are anywhere in the answer. The report is that of the whole cluster, as from a node that lies.
    fn seen(access: Access, query: &str) -> Vec<&'static str> {
        let mut lab = Lab::new();
        let [web, vault] = [("shop", "web"), ("bank", "vault")]
            .map(|(namespace, name)| Workload::new("Deployment", namespace, name));
        lab.run_minutes(2, &[web.clone(), vault.clone()]);
        lab.add(exit(&web, "line-of-web"));
        lab.add(exit(&vault, "line-of-vault"));
        let problems = vec![problem("WebCode", &web), problem("VaultCode", &vault)];
        lab.recorder.set_problems(lab.time(), problems, &|_| true);

        let mut report = lab.read("");
        access.restrict(&Query::parse(query).unwrap().selection, &mut report);
        let json = serde_json::to_string(&report).unwrap();
        let words = "\"web\" line-of-web WebCode vault line-of-vault title-of diskCapacity begins";
        words
            .split(' ')
            .filter(|word| json.contains(word))
            .collect()
    }

    #[test]
    fn each_right_shows_its_part_and_no_more() {
        let without_logs = |access| Access {
            logs: Reach::Nothing,
            ..access
        };
        let of_nodes = Access {
            workloads: Reach::Nothing,
            status: false,
            ..without_logs(ADMIN)
        };
        let later = Reach::Since(START + 3600);
        let successor = Access {
            logs: later,
            ..ADMIN
        };

        for (access, query, expected) in [
            (
                ADMIN,
                "",
                "\"web\" line-of-web WebCode vault line-of-vault title-of diskCapacity begins",
            ),
            (
                without_logs(ADMIN),
                "",
                "\"web\" WebCode vault title-of diskCapacity begins",
            ),
            (
                successor,
                "",
                "\"web\" WebCode vault title-of diskCapacity begins",
            ),
            (of_nodes, "", "diskCapacity begins"),
            (TENANT, "namespace=shop", "\"web\" line-of-web WebCode"),
            (without_logs(TENANT), "namespace=shop", "\"web\" WebCode"),
            (TENANT, "namespace=empty", ""),
        ] {
            assert_eq!(
                seen(access, query).join(" "),
                expected,
                "{access:?} {query}"
            );
        }
    }

    #[test]
    fn a_new_namespace_has_none_of_the_past_of_its_name() {
        let mut lab = Lab::new();
        let [old, new] = ["old", "new"].map(|name| Workload::new("Deployment", "shop", name));
        lab.run_minutes(5, std::slice::from_ref(&old));
        lab.add(exit(&old, "a password"));
        lab.run_minutes(2, &[]);
        let created = lab.now;
        lab.run_minutes(5, &[new]);

        let query = Query::parse("namespace=shop").unwrap().at(lab.now, created);
        let json = serde_json::to_string(&lab.recorder.read(query)).unwrap();
        assert!(
            json.contains("\"new\"") && !json.contains("\"old\""),
            "{json}"
        );
    }
}
