//! One thing that is wrong, as `coracle status` and alerts show it.

mod code;
mod failing_pod;
mod workload;

pub use code::Code;
pub use failing_pod::FailingPod;
pub use workload::{controller, workload_of};

use crate::cause::{Cause, Fix, sentence};
use coracle_client::ClientError;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work, or soon will not, until somebody acts.
    Act,
    /// Everything works, but with less reserve.
    Watch,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// A [`Code`], or one that a node has reported. It is text, because other versions have other codes.
    #[serde(default)]
    pub code: String,
    pub severity: Severity,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub object: Option<ObjectName>,
    /// Tells problems with the same code and object apart, such as two ports of a Service.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub subject: String,
    /// A sentence.
    pub title: String,
    /// Deeper reasons, each of which explains the one before, and original messages.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub reasons: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub fix: Vec<Fix>,
    /// Objects that fail because of this problem, and are not listed on their own.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub affected: Vec<ObjectName>,
    /// The pod that explains it best.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub pod: Option<FailingPod>,
    /// The claims whose backups it is about. They still work, so they are not `affected`.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub backup_of: Vec<ObjectName>,
    /// A silenced problem has the severity `watch`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub silenced_until: Option<String>,
    /// If one of these objects is out of order, this problem is only a consequence.
    #[serde(skip)]
    pub depends_on: Vec<ObjectName>,
    /// If present, only those objects' problems with this subject are its cause.
    #[serde(skip)]
    pub depends_on_subject: Option<String>,
    /// The object still has time, so the status lists this as progress.
    #[serde(skip)]
    pub is_early: bool,
    /// It often passes within a minute, so no alert is sent yet.
    #[serde(skip)]
    pub may_recover: bool,
    /// It may be intended, so people only get a warning. It still fails a release.
    #[serde(skip)]
    pub may_be_standby: bool,
    /// A full quota keeps the object's pods from being created.
    #[serde(skip)]
    pub lacks_quota: bool,
    /// It is a failed run of a CronJob that has had another template since. It says nothing about the present one.
    #[serde(skip)]
    pub is_of_replaced_template: bool,
    /// What a check could not read, for lack of the right.
    #[serde(skip)]
    pub forbidden_read: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectName {
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub namespace: String,
    pub name: String,
}

impl std::fmt::Display for ObjectName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.kind.to_lowercase(), self.name)?;
        match self.namespace.as_str() {
            "" | "default" => Ok(()),
            namespace => write!(f, " in namespace {namespace}"),
        }
    }
}

impl ObjectName {
    pub fn new(kind: &str, namespace: &str, name: &str) -> ObjectName {
        ObjectName {
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Begins a line with this object. Titles often name it too, but without its namespace.
    pub fn before(&self, title: &str) -> String {
        let rest = title.strip_prefix(&format!("{} {}", self.kind, self.name));
        match rest.and_then(|rest| rest.split_once(' ')) {
            Some((":", clause)) => format!("{self}: {}", sentence(clause)),
            Some(("", _)) if self.namespace.is_empty() => title.to_owned(),
            _ => format!("{self}: {title}"),
        }
    }
}

impl Problem {
    pub fn new(code: Code, severity: Severity, object: ObjectName, cause: Cause) -> Problem {
        Problem::reported(code.as_str(), severity, object, cause)
    }

    /// With a code that a node has sent.
    pub fn reported(code: &str, severity: Severity, object: ObjectName, cause: Cause) -> Problem {
        Problem {
            object: Some(object),
            ..Problem::of_cause(code, severity, cause)
        }
    }

    pub fn without_object(code: Code, severity: Severity, cause: Cause) -> Problem {
        Problem::of_cause(code.as_str(), severity, cause)
    }

    fn of_cause(code: &str, severity: Severity, cause: Cause) -> Problem {
        // Users' texts must not move a terminal's cursor or add lines.
        let plain = |text: String| text.replace(char::is_control, " ");
        let because = cause.because.iter().map(|why| sentence(why));
        let message = Some(cause.message).filter(|message| !message.is_empty());
        Problem {
            code: code.to_owned(),
            severity,
            object: None,
            title: plain(sentence(&cause.problem)),
            reasons: because.chain(message).map(plain).collect(),
            fix: cause.fix,
            subject: String::new(),
            affected: Vec::new(),
            pod: None,
            backup_of: Vec::new(),
            silenced_until: None,
            depends_on: Vec::new(),
            depends_on_subject: None,
            is_early: false,
            may_recover: false,
            may_be_standby: false,
            lacks_quota: false,
            is_of_replaced_template: false,
            forbidden_read: None,
        }
    }

    /// Whether it is about this object, or makes it fail.
    pub fn concerns(&self, object: &ObjectName) -> bool {
        self.object.as_ref() == Some(object) || self.affected.contains(object)
    }

    pub fn with_subject(mut self, subject: impl Into<String>) -> Problem {
        self.subject = subject.into();
        self
    }

    pub fn depending_on(mut self, objects: impl IntoIterator<Item = ObjectName>) -> Problem {
        self.depends_on.extend(objects);
        self
    }

    /// Makes it the consequence of one problem among those of `object`, such as that of one listener.
    pub fn following(mut self, object: &ObjectName, root: &Problem) -> Problem {
        self.depends_on_subject = Some(root.subject.clone());
        self.depending_on([object.clone()]).early_if(root.is_early)
    }

    pub fn early_if(mut self, is_early: bool) -> Problem {
        self.is_early = is_early;
        self
    }

    /// A check that could not be made. Somebody without the right to it still learns the rest.
    pub fn unknown(what: &str, error: &ClientError) -> Problem {
        let cause = Cause::new(format!("cannot check {what}")).said(&error.to_string());
        match error.code() {
            Some(403) => Problem {
                forbidden_read: Some(what.to_owned()),
                ..Problem::without_object(
                    Code::Unknown,
                    Severity::Watch,
                    cause.mend("ask as a user who may read them"),
                )
            },
            _ => Problem::without_object(
                Code::Unknown,
                Severity::Act,
                cause.mend("try again; if it stays so, look at the server's log"),
            ),
        }
    }

    /// Completes the cause of a consequence with this problem's reasons and remedy.
    pub fn explain(&self, consequence: Cause) -> Cause {
        let mut root = self.clone();
        root.reasons.insert(0, self.title.clone());
        Cause {
            problem: consequence.problem,
            ..root.into_cause()
        }
    }

    /// As `coracle why` prints it.
    pub fn into_cause(self) -> Cause {
        let clause = |sentence: String| {
            // A name such as `HTTPRoute` keeps its capital.
            let first_word = sentence.split(' ').next().unwrap_or_default();
            if first_word.chars().skip(1).any(char::is_uppercase) {
                return sentence;
            }

            let mut letters = sentence.chars();
            letters
                .next()
                .into_iter()
                .flat_map(char::to_lowercase)
                .chain(letters)
                .collect()
        };
        Cause {
            because: self.reasons.into_iter().map(clause).collect(),
            fix: self.fix,
            ..Cause::new(self.title)
        }
    }
}
