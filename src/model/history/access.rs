//! Removes from a report what its reader may not see. Pure.

use crate::Workload;
use crate::event::{Event, What};
use crate::query::{NodeQuery, Selection};
use crate::report::{Report, Withheld};

/// Which records a right covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reach {
    Nothing,
    /// Only those of the namespace with this UID. Another one of the same name may have been somebody else's, and so may a
    /// record without a UID.
    Namespace(String),
    Everything,
}

impl Reach {
    fn covers(&self, event: &Event) -> bool {
        match self {
            Reach::Nothing => false,
            Reach::Namespace(uid) => event.namespace_uid() == Some(uid),
            Reach::Everything => true,
        }
    }
}

/// A user's rights for one query.
#[derive(Debug, Clone, PartialEq, Eq)]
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
    /// Only a node can tell apart the usage of namespaces with the same name, so it must get this query.
    pub fn narrow(&self, mut query: NodeQuery) -> NodeQuery {
        if let Reach::Namespace(uid) = &self.workloads {
            query.namespace_uid = Some(uid.clone());
        }
        query
    }

    /// It trusts no node to have kept to the selection.
    pub fn restrict(&self, selection: &Selection, report: &mut Report) {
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
            self.workloads.covers(event)
                && (event.object()).is_some_and(|object| selection.has(object))
        };
        report.events.retain(|event| match event.what {
            What::Exit(_) => is_own(event),
            What::Problem(_) => self.status || (selection.namespace.is_some() && is_own(event)),
            What::Release { .. } => self.status,
            _ => self.nodes,
        });
        for event in &mut report.events {
            if !self.logs.covers(event) {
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
    use crate::recorder::tests::{Lab, UID, exit, problem};

    const ADMIN: Access = Access {
        workloads: Reach::Everything,
        logs: Reach::Everything,
        nodes: true,
        status: true,
    };

    fn tenant(uid: &str) -> Access {
        Access {
            workloads: Reach::Namespace(uid.to_owned()),
            logs: Reach::Namespace(uid.to_owned()),
            nodes: false,
            status: false,
        }
    }

    /// Which of the words are anywhere in the answer. The report is that of the whole cluster, as from a node that lies.
    fn seen(access: &Access, query: &str) -> Vec<&'static str> {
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
        let successor = Access {
            logs: Reach::Namespace("other".to_owned()),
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
            (tenant(UID), "namespace=shop", "\"web\" line-of-web WebCode"),
            (
                without_logs(tenant(UID)),
                "namespace=shop",
                "\"web\" WebCode",
            ),
            (tenant(UID), "namespace=empty", ""),
            (tenant("other"), "namespace=shop", "\"web\""),
        ] {
            assert_eq!(
                seen(&access, query).join(" "),
                expected,
                "{access:?} {query}"
            );
        }
    }

    /// Each namespace runs `web` for another number of hours. The times tell nothing, as after a restore or a wrong clock.
    #[test]
    fn namespaces_of_one_name_share_no_record() {
        let mut lab = Lab::new();
        let web = Workload::new("Deployment", "shop", "web");
        for (uid, hours) in [(Some("first"), 40), (None, 2), (Some("second"), 37)] {
            lab.namespace_uid = uid.map(str::to_owned);
            lab.run_hours(hours, std::slice::from_ref(&web));

            let mut what = exit(&web, uid.unwrap_or("unknown"));
            if let What::Exit(exit) = &mut what {
                exit.namespace_uid.clone_from(&lab.namespace_uid);
            }
            lab.add(what);
            let mut found = problem("Code", &web);
            found.namespace_uid.clone_from(&lab.namespace_uid);
            lab.recorder
                .set_problems(lab.time(), vec![found], &|_| true);
        }
        lab.recorder.close();
        lab.boot();

        for (access, expected) in [
            (tenant("first"), (40, "first", 1)),
            (tenant("second"), (37, "second", 1)),
            (tenant("third"), (0, "", 0)),
            (ADMIN, (79, "first unknown second", 3)),
        ] {
            let query = Query::parse("namespace=shop&period=604800").unwrap();
            let mut report = lab.recorder.read(access.narrow(query.at(lab.now)));
            access.restrict(&query.selection, &mut report);

            let totals = report
                .workloads
                .iter()
                .map(|it| it.series.total.milliseconds);
            let exits = report.events.iter().filter_map(Event::exit);
            let lines = Vec::from_iter(exits.map(|exit| exit.last_lines.concat())).join(" ");
            let problems = report.events.iter().filter_map(Event::problem).count();
            let hours = totals.sum::<u64>() / 3_600_000;
            assert_eq!((hours, lines.as_str(), problems), expected, "{access:?}");
        }
    }
}
