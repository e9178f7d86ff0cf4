//! A piece of work: its name, and running code under that name.

use crate::faults::{Cause, PAUSE};
use crate::history;
use crate::notes::{self, END, Scope};
use crate::panics::{self, Panicked};
use crate::stalls::{WorkName, time_slice};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::fmt::{Display, Write};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use tokio_util::sync::CancellationToken;

/// Separates the fields of a note.
const NEXT: char = '\x1f';
/// Holds the path of any object.
const FIELD_BYTES_MAX: usize = 900;

/// The treatment of a work that has failed twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// A long-running part of the node. Its next start waits.
    Part,
    /// A worker acts on an object. It skips this version of it.
    Object,
    /// A part's informer reads an object. It skips this version of it.
    Read,
    /// A request from outside. The same request is refused for a while.
    Request,
    /// Anything else that may fail alone, such as a connection. Nothing is set aside.
    Task,
}

const KINDS: [(Kind, char); 5] = [
    (Kind::Part, 'P'),
    (Kind::Object, 'O'),
    (Kind::Read, 'I'),
    (Kind::Request, 'R'),
    (Kind::Task, 'T'),
];

/// A note: kind, worker, subject and version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Work(String);

/// The fields of a note.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fields<'a> {
    pub kind: Kind,
    pub worker: &'a str,
    pub subject: &'a str,
    pub version: &'a str,
}

impl<'a> Fields<'a> {
    /// The notes of a slot, the outermost first.
    pub fn parse_all(notes: &'a str) -> impl Iterator<Item = Fields<'a>> {
        notes.split_terminator(END).filter_map(|note| {
            let mut fields = note.split(NEXT);
            let tag = fields.next()?;
            Some(Fields {
                kind: KINDS.iter().find(|(_, known)| tag.starts_with(*known))?.0,
                worker: fields.next()?,
                subject: fields.next()?,
                version: fields.next()?,
            })
        })
    }
}

/// Changes when a user changes or replaces the object, and for kinds with a generation not when its status changes.
pub fn object_version(uid: &str, generation: Option<i64>, resource_version: &str) -> String {
    match generation {
        Some(generation) => format!("{uid}/{generation}"),
        None => format!("{uid}/{resource_version}"),
    }
}

thread_local! {
    static PART: Cell<&'static str> = const { Cell::new("") };
}

/// The name of the part that this thread is running; empty outside of one.
pub fn current_part() -> &'static str {
    PART.get()
}

/// Without an early exit, so that it is vectorised: each request passes here.
fn has_control(text: &[u8]) -> bool {
    text.iter()
        .fold(false, |found, byte| found | byte.is_ascii_control())
}

impl Work {
    fn new(kind: Kind, worker: &str, subject: impl Display, version: &str) -> Work {
        let mut note = String::with_capacity(160);
        note.extend(
            KINDS
                .iter()
                .filter(|entry| entry.0 == kind)
                .map(|entry| entry.1),
        );
        note.push(NEXT);
        note.push_str(worker);
        for field in [&subject as &dyn Display, &version] {
            note.push(NEXT);
            let start = note.len();
            // Writing to a string cannot fail.
            let _ = write!(note, "{field}");
            note.truncate(note.floor_char_boundary(start + FIELD_BYTES_MAX));
            if has_control(note.as_bytes().get(start..).unwrap_or_default()) {
                let text = note.split_off(start);
                note.push_str(&text.replace(char::is_control, "?"));
            }
        }
        note.push(END);
        Work(note)
    }

    /// `path`: the object's path in the API. `version`: from [`object_version`].
    pub fn object(worker: &str, path: impl Display, version: &str) -> Work {
        Work::new(Kind::Object, worker, path, version)
    }

    /// An object that the current part's informer reads.
    pub fn read(path: impl Display, version: &str) -> Work {
        Work::new(Kind::Read, current_part(), path, version)
    }

    pub fn request(description: impl Display) -> Work {
        Work::new(Kind::Request, "API server", description, "")
    }

    pub fn task(name: &str) -> Work {
        Work::new(Kind::Task, name, "", "")
    }

    /// The work that this thread is doing, for another thread or task that helps with it.
    pub fn current() -> Work {
        Work(notes::of_scopes())
    }

    pub(crate) fn name(&self) -> WorkName<'_> {
        WorkName(&self.0)
    }

    fn fields(&self) -> Option<Fields<'_>> {
        Fields::parse_all(&self.0).next()
    }

    /// Whether its worker must skip it now. This may end after [`PAUSE`].
    pub fn is_set_aside(&self) -> bool {
        self.set_aside_version()
            .is_some_and(|version| self.fields().is_some_and(|own| own.version == version))
    }

    /// The version of this work's object that is set aside, which may be an older one.
    pub fn set_aside_version(&self) -> Option<String> {
        history::has_faults().then(|| history::set_aside_version(self.fields()?))?
    }

    /// Sets it aside at once, because its object cannot be decoded.
    pub fn set_aside_as_undecodable(&self, message: &str) {
        history::add(&self.0, Cause::Undecodable, message);
    }

    /// Forgets its faults, because its object is gone.
    pub fn forget(&self) {
        if let Some(fields) = self.fields() {
            history::forget(fields);
        }
    }

    /// Runs `code`, and catches its panic.
    pub fn run<T>(&self, code: impl FnOnce() -> T) -> Result<T, Panicked> {
        let (_scope, part) = (Scope::enter(&self.0), PART.get());
        time_slice(&self.name(), || panics::catch(code)).inspect_err(|_| PART.set(part))
    }

    /// Runs `future`, and catches its panic.
    pub async fn contain<F: Future + Unpin>(&self, mut future: F) -> Result<F::Output, Panicked> {
        poll_fn(
            |context| match self.run(|| Pin::new(&mut future).poll(context)) {
                Ok(polled) => polled.map(Ok),
                Err(panicked) => Poll::Ready(Err(panicked)),
            },
        )
        .await
    }

    /// Blames this work for what the thread does next, until the task yields or begins another work. An informer does so
    /// for the handling of its event.
    pub fn blame_what_follows(&self) {
        notes::leave(&self.0);
    }

    /// Runs a part that cannot be started again. Its panic aborts the process, unless a work inside it catches it.
    pub async fn part(
        name: &'static str,
        stop: &CancellationToken,
        mut future: impl Future<Output = ()> + Unpin,
    ) {
        let work = Work::new(Kind::Part, name, "", "");
        if work.is_set_aside() {
            tracing::error!(
                "{name} has failed repeatedly, and waits for {} s",
                PAUSE.as_secs()
            );
            if stop
                .run_until_cancelled(tokio::time::sleep(PAUSE))
                .await
                .is_none()
            {
                return;
            }
        }
        poll_fn(|context| {
            let _scope = Scope::enter(&work.0);
            let outer = PART.replace(name);
            let polled = time_slice(&name, || Pin::new(&mut future).poll(context));
            PART.set(outer);
            polled
        })
        .await;
    }

    /// Runs a part that its caller starts again after a panic.
    pub async fn restartable_part(
        name: &'static str,
        stop: &CancellationToken,
        future: impl Future<Output = ()> + Unpin,
    ) -> Result<(), Panicked> {
        let part = pin!(Work::part(name, stop, future));
        Work(String::new()).contain(part).await
    }

    /// Runs the part that `start` returns, and a new one after each panic.
    pub async fn restarting_part<F: Future<Output = ()>>(
        name: &'static str,
        stop: &CancellationToken,
        start: impl Fn() -> F,
    ) {
        while Work::restartable_part(name, stop, Box::pin(start()))
            .await
            .is_err()
        {
            tracing::error!("{name} panicked, and starts again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_text_stays_in_its_field() {
        let long = "ä".repeat(2000);
        for (text, expected) in [
            ("a\x1fb\x1eOc\n", "a?b?Oc?".to_owned()),
            (&long, "ä".repeat(450)),
        ] {
            let work = Work::object("w", text, "v");
            let expected = Fields {
                kind: Kind::Object,
                worker: "w",
                subject: &expected,
                version: "v",
            };
            assert_eq!(Fields::parse_all(&work.0).collect::<Vec<_>>(), [expected]);
        }
    }
}
