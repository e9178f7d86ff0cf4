//! Reports the operations that have failed after their client had gone. A client that has shown the end removes the record.

use crate::record::Record;
use coracle_client::Client;
use coracle_diagnosis::cause::Cause;
use coracle_diagnosis::health::Source;
use coracle_diagnosis::problem::{Code, ObjectName, Problem, Severity};
use coracle_object::clock;
use coracle_orders::State;
use futures::future::BoxFuture;

/// A watching client has removed the record by then.
const UNSEEN_AFTER_SECONDS: i64 = 3;
/// A leader begins an operation at once, unless it runs an earlier release or cannot store the record.
const OVERDUE_AFTER_SECONDS: i64 = 120;

/// Has a client that may read the records.
pub struct UnseenFailures(pub Client);

impl Source for UnseenFailures {
    fn problems(&self) -> BoxFuture<'_, Vec<Problem>> {
        Box::pin(async {
            let records = match Record::list(&self.0).await {
                Ok(records) => records,
                Err(error) => return vec![Problem::unknown("operations", &error)],
            };

            let now = clock::now().as_second();
            let mut problems = Vec::new();
            for (index, record) in records.iter().enumerate() {
                match record {
                    Ok(record) => {
                        problems.extend(problem(record, records.split_at(index + 1).1, now));
                    }
                    Err(error) => {
                        let cause = Cause::new(error.to_string());
                        let code = Code::OperationFailed;
                        problems.push(Problem::without_object(code, Severity::Watch, cause));
                    }
                }
            }
            problems
        })
    }
}

/// The message of a failure may quote a Job's log, so only those who could order the operation get it.
fn problem(record: &Record, later: &[Result<Record, crate::Error>], now: i64) -> Option<Problem> {
    let operation = record.operation();
    let (id, title, subject) = (&operation.id, &operation.title, &operation.subject);
    let age = clock::age_seconds(operation.since, now);
    let is_overtaken = later.iter().flatten().any(|other| {
        other.status.state == State::Done && other.operation().concerns(subject, &operation.scope)
    });

    let cause = match operation.state {
        State::Failed if age >= UNSEEN_AFTER_SECONDS && !is_overtaken => {
            Cause::new(format!("the {title} has failed"))
                .mend("read the cause, which ends this report, and order it again")
                .command(format!("coracle operation follow {id}"))
        }
        State::Waiting if age >= OVERDUE_AFTER_SECONDS => {
            Cause::new(format!("the leader has not begun the {title}"))
                .mend("upgrade a leader of an earlier release, or cancel it")
                .command(format!("coracle operation cancel {id}"))
        }
        _ => return None,
    };
    let object = ObjectName::new(&subject.kind, &subject.namespace, &subject.name);
    Some(Problem::new(Code::OperationFailed, Severity::Watch, object, cause).with_subject(id))
}
