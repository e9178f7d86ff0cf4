//! A value of the project that knows its key, so that refusals and warnings can name its line.

use super::Refusals;
use crate::{Error, Project};
use coracle_object::duration;
use coracle_object::json_fields::Fields;
use serde_json::Value;
use std::cell::RefCell;
use std::fmt::Display;

/// More refusals or warnings than anybody reads.
const MESSAGES_MAX: usize = 200;

/// Collects the refusals and warnings of one translation.
pub struct Report<'a> {
    project: &'a Project,
    refusals: RefCell<Vec<Error>>,
    warnings: RefCell<Vec<Error>>,
}

impl<'a> Report<'a> {
    pub fn new(project: &'a Project) -> Self {
        Report {
            project,
            refusals: RefCell::default(),
            warnings: RefCell::default(),
        }
    }

    pub fn root(&'a self) -> Setting<'a> {
        Setting {
            report: self,
            path: Vec::new(),
            value: &self.project.model,
        }
    }

    /// Returns the warnings, unless something was refused.
    pub fn finish(&self) -> Result<Vec<String>, Refusals> {
        let refusals = self.refusals.take();
        if !refusals.is_empty() {
            return Err(Refusals(refusals));
        }
        Ok(self.warnings.take().iter().map(Error::to_string).collect())
    }
}

/// The loader has checked the types. A missing key reads as empty.
#[derive(Clone)]
pub struct Setting<'a> {
    report: &'a Report<'a>,
    path: Vec<String>,
    pub value: &'a Value,
}

impl<'a> Setting<'a> {
    pub fn project(&self) -> &'a Project {
        self.report.project
    }

    /// The last key of the path, such as a service's name.
    pub fn key(&self) -> &str {
        self.path.last().map_or("", String::as_str)
    }

    pub fn get(&self, key: &str) -> Self {
        self.child(key.to_owned(), self.value.field(key))
    }

    /// An entry of a top-level section, such as `volumes`.
    pub fn definition(&self, section: &str, name: &str) -> Self {
        self.report.root().get(section).get(name)
    }

    /// The items of a list, or the entries of a mapping.
    pub fn children(&self) -> Vec<Self> {
        match self.value {
            Value::Array(items) => items
                .iter()
                .enumerate()
                .map(|(index, item)| self.child(index.to_string(), item))
                .collect(),
            Value::Object(entries) => entries
                .iter()
                .map(|(key, value)| self.child(key.clone(), value))
                .collect(),
            _ => Vec::new(),
        }
    }

    fn child(&self, key: String, value: &'a Value) -> Self {
        let mut path = self.path.clone();
        path.push(key);
        Setting {
            report: self.report,
            path,
            value,
        }
    }

    /// Whether the value is neither false nor empty.
    pub fn is_set(&self) -> bool {
        match self.value {
            Value::Null => false,
            Value::Bool(flag) => *flag,
            Value::Number(_) => true,
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(entries) => !entries.is_empty(),
        }
    }

    pub fn is_written(&self) -> bool {
        let path: Vec<&str> = self.path.iter().map(String::as_str).collect();
        self.project().is_written(&path)
    }

    /// Other text comes from a variable or a command line, so it may be a password.
    pub fn is_literal(&self) -> bool {
        let path: Vec<&str> = self.path.iter().map(String::as_str).collect();
        self.project().is_literal(&path, self.text())
    }

    pub fn is_false(&self) -> bool {
        self.value.as_bool() == Some(false)
    }

    pub fn or(self, fallback: Self) -> Self {
        if self.is_set() { self } else { fallback }
    }

    pub fn text(&self) -> &'a str {
        self.value.as_str().unwrap_or_default()
    }

    pub fn texts(&self) -> Vec<&'a str> {
        let items = self.value.as_array().into_iter().flatten();
        items.filter_map(Value::as_str).collect()
    }

    /// Also reads digits in a string, which is the model's form of sizes.
    pub fn integer<T: TryFrom<i64>>(&self) -> Option<T> {
        let number = self.value.as_i64().or_else(|| self.text().parse().ok());
        let number = number.and_then(|number| T::try_from(number).ok());
        if number.is_none() && self.is_set() {
            self.refuse(format!(
                "{} is not a whole number in the allowed range",
                self.value
            ));
        }
        number
    }

    /// A duration, rounded up.
    pub fn seconds(&self) -> Option<i32> {
        let nanoseconds =
            duration::parse_ns(self.text()).and_then(|signed| u64::try_from(signed).ok());
        let seconds =
            nanoseconds.and_then(|count| i32::try_from(count.div_ceil(1_000_000_000)).ok());
        if seconds.is_none() && self.is_set() {
            self.refuse("the duration is negative or too long");
        }
        seconds
    }

    pub fn refuse(&self, message: impl Display) {
        self.record(&self.report.refusals, &message);
    }

    pub fn warn(&self, message: impl Display) {
        self.record(&self.report.warnings, &message);
    }

    fn record(&self, messages: &RefCell<Vec<Error>>, message: &dyn Display) {
        let path: Vec<&str> = self.path.iter().map(String::as_str).collect();
        let error = self.project().error(&path, message);
        let mut messages = messages.borrow_mut();
        if messages.len() < MESSAGES_MAX && !messages.contains(&error) {
            messages.push(error);
        }
    }
}
