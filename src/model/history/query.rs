//! What a reader asks a server, and what the server asks each node.

use crate::Workload;
use crate::event::{Event, What};
use serde::{Deserialize, Serialize};

pub const HOUR: i64 = 3600;
pub const DAY: i64 = 24 * HOUR;
/// Nodes keep 30 days and a little more.
pub const PERIOD_MAX: i64 = 31 * DAY;
/// For answers with many series. They then stay below a few MB.
pub const POINTS_MAX: i64 = 200;
/// For one node or one workload: each hour of the month.
pub const SINGLE_POINTS_MAX: i64 = PERIOD_MAX / HOUR;
/// Each is a multiple of the record's resolution for its periods, and divides a day.
const STEP_MINUTES: [i64; 11] = [1, 3, 15, 30, 60, 120, 180, 240, 360, 720, 1440];

/// Which part of the cluster is meant.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    pub node: Option<String>,
    pub namespace: Option<String>,
    /// `KIND/NAME` or `NAME`, in that namespace. The kind may have any case.
    pub workload: Option<String>,
}

impl Selection {
    pub fn of(workload: &Workload) -> Selection {
        Selection {
            node: None,
            namespace: Some(workload.namespace.clone()),
            workload: Some(workload.to_string()),
        }
    }

    pub fn has(&self, workload: &Workload) -> bool {
        let is_named = |wanted: &String| match wanted.split_once('/') {
            Some((kind, name)) => {
                kind.eq_ignore_ascii_case(&workload.kind) && name == workload.name
            }
            None => *wanted == workload.name,
        };
        (self.namespace.iter()).all(|namespace| *namespace == workload.namespace)
            && self.workload.iter().all(is_named)
    }

    /// `recorder` is the node that has the event. `has_workloads`: it has run some of the selected ones, so that its own
    /// events explain their gaps.
    pub(crate) fn has_event(&self, event: &Event, recorder: &str, has_workloads: bool) -> bool {
        let is_selected_node = self.node.iter().all(|node| node == recorder);
        let object = event.object();
        match (&event.what, &self.node) {
            (What::Problem(_), Some(node)) if self.namespace.is_none() => {
                object.is_some_and(|object| object.kind == "Node" && object.name == *node)
            }
            (What::Problem(_), _) => {
                self.namespace.is_none() || object.is_some_and(|object| self.has(object))
            }
            (What::Exit(exit), _) => is_selected_node && self.has(&exit.workload),
            (What::Release { .. }, node) => node.is_none(),
            _ => is_selected_node && (self.namespace.is_none() || has_workloads),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    pub selection: Selection,
    /// Seconds back from the cluster time.
    pub period: i64,
    /// The most slots that the reader wants. With 0 it gets only events.
    pub points: i64,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuery {
    #[error("the history has no parameter {0}")]
    Parameter(String),
    #[error("{0} must be a whole number, and a period at least 1")]
    Number(String),
    #[error("a workload needs its namespace")]
    NoNamespace,
    #[error("{0} is no name of a node or a namespace")]
    Name(String),
}

impl Query {
    /// A period or a number of points beyond its limit gets the limit.
    pub fn parse(text: &str) -> Result<Query, InvalidQuery> {
        let mut query = Query {
            selection: Selection::default(),
            period: DAY,
            points: POINTS_MAX,
        };
        for (key, value) in form_urlencoded::parse(text.as_bytes()) {
            let number = |least: i64| {
                let number = value.parse::<i64>().ok().filter(|number| *number >= least);
                number.ok_or_else(|| InvalidQuery::Number(key.to_string()))
            };
            let name = || match coracle_object::names::check_subdomain(&value) {
                Ok(()) => Ok(Some(value.to_string())),
                Err(_) => Err(InvalidQuery::Name(format!("{value:?}"))),
            };
            match &*key {
                "period" => query.period = number(1)?.min(PERIOD_MAX),
                "points" => query.points = number(0)?,
                "node" => query.selection.node = name()?,
                "namespace" => query.selection.namespace = name()?,
                "workload" => query.selection.workload = Some(value.to_string()),
                _ => return Err(InvalidQuery::Parameter(format!("{key:?}"))),
            }
        }

        if query.selection.workload.is_some() && query.selection.namespace.is_none() {
            return Err(InvalidQuery::NoNamespace);
        }
        Ok(query)
    }

    pub fn parameters(&self) -> Vec<(&'static str, String)> {
        let Selection {
            node,
            namespace,
            workload,
        } = self.selection.clone();
        let all = [
            ("period", Some(self.period.to_string())),
            ("points", Some(self.points.to_string())),
            ("node", node),
            ("namespace", namespace),
            ("workload", workload),
        ];
        all.into_iter()
            .filter_map(|(key, value)| Some((key, value?)))
            .collect()
    }

    /// Fixes the slots, so that all nodes use the same.
    pub fn at(&self, now: i64) -> NodeQuery {
        let Selection {
            node,
            namespace,
            workload,
        } = &self.selection;
        let is_single = workload.is_some() || (node.is_some() && namespace.is_none());
        let points = self.points.min(if is_single {
            SINGLE_POINTS_MAX
        } else {
            POINTS_MAX
        });

        let resolution = crate::recorder::resolution(self.period);
        let mut steps = STEP_MINUTES.into_iter().map(|minutes| minutes * 60);
        let step = steps.find(|step| *step >= resolution && step * points >= self.period);
        let step = step.unwrap_or(DAY);

        let begin = now - self.period;
        NodeQuery {
            selection: self.selection.clone(),
            since: begin - begin.rem_euclid(step),
            until: now,
            step,
            events_since: begin,
            has_usage: points > 0,
            namespace_uid: None,
        }
    }
}

/// Times are Unix seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeQuery {
    pub selection: Selection,
    /// The start of the first slot.
    pub since: i64,
    pub until: i64,
    pub step: i64,
    pub events_since: i64,
    pub has_usage: bool,
    /// Leaves out the workloads and objects that are not known to be in the namespace with this UID.
    pub namespace_uid: Option<String>,
}

impl NodeQuery {
    pub(crate) fn has_namespace_uid(&self, recorded: Option<&str>) -> bool {
        self.namespace_uid.is_none() || self.namespace_uid.as_deref() == recorded
    }

    /// Whether usage between these times may be wanted.
    pub(crate) fn overlaps(&self, first: i64, last: i64) -> bool {
        self.has_usage && last >= self.since && first <= self.until
    }

    /// The start of the slot for usage that begins at `start`.
    pub(crate) fn slot(&self, start: i64) -> Option<i64> {
        let into_slot = start.checked_sub(self.since)?.checked_rem(self.step)?;
        self.overlaps(start, start).then_some(start - into_slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_step_is_the_finest_that_the_record_has_and_the_reader_takes() {
        for (text, step) in [
            ("period=3600", 60),
            ("period=3601", 900),
            ("", 900),
            ("points=72", 1800),
            ("period=86401", HOUR),
            ("period=604800&points=72", 3 * HOUR),
            ("period=99999999&points=9999", 4 * HOUR),
            ("period=99999999&points=9999&node=pi", HOUR),
            ("period=99999999&points=1", DAY),
        ] {
            assert_eq!(Query::parse(text).unwrap().at(0).step, step, "{text}");
        }
    }

    #[test]
    fn a_slip_is_refused_by_name() {
        for (text, message) in [
            ("namspace=shop", "no parameter \"namspace\""),
            ("period=1h", "period must be a whole number"),
            ("period=0", "period must be a whole number"),
            ("workload=web", "needs its namespace"),
            ("namespace=", "is no name"),
            ("node=../secrets", "is no name"),
        ] {
            let error = Query::parse(text).unwrap_err().to_string();
            assert!(error.contains(message), "{text}: {error}");
        }
    }

    proptest! {
        #[test]
        fn a_query_survives_its_text(text in "((period|points|node|namespace|workload)=[-a1-9/% ]{0,12}&){0,4}") {
            if let Ok(query) = Query::parse(&text) {
                let mut again = form_urlencoded::Serializer::new(String::new());
                let again = again.extend_pairs(query.parameters()).finish();
                prop_assert_eq!(Query::parse(&again), Ok(query.clone()));

                let slots = query.at(1_800_000_000);
                prop_assert!((slots.until - slots.since) / slots.step <= SINGLE_POINTS_MAX);
            }
        }
    }
}
