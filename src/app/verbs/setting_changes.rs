//! What a verb has changed in stored settings: one line `NAME: OLD -> NEW` for each.

use std::fmt::Display;

const UNSET: &str = "(none)";
const HIDDEN: &str = "(hidden)";

/// Each method compares one setting, and adds a line if it differs.
#[derive(Debug, Default)]
pub struct SettingChanges {
    lines: Vec<String>,
}

impl SettingChanges {
    /// For a setting that may be shown. `None` means that it is not set.
    pub fn value<T: Display>(&mut self, name: &str, old: Option<T>, new: Option<T>) {
        let [old, new] = [old, new].map(|value| value.map(|value| value.to_string()));
        if old != new {
            self.add(name, old, new);
        }
    }

    pub fn list<T: Display>(&mut self, name: &str, old: &[T], new: &[T]) {
        let [old, new] = [old, new].map(|items| {
            let texts: Vec<String> = items.iter().map(ToString::to_string).collect();
            (!texts.is_empty()).then(|| texts.join(","))
        });
        self.value(name, old, new);
    }

    /// For a password or a key, and for a file's content.
    pub fn secret<T: PartialEq>(&mut self, name: &str, old: Option<T>, new: Option<T>) {
        self.redacted(name, old, new, |_| HIDDEN.to_owned());
    }

    /// For a setting of which only `public_part` may be shown, such as the host of a URL.
    pub fn redacted<T: PartialEq>(
        &mut self,
        name: &str,
        old: Option<T>,
        new: Option<T>,
        public_part: impl Fn(T) -> String,
    ) {
        if old == new {
            return;
        }

        let [old, mut new] = [old, new].map(|value| value.map(&public_part));
        if old == new {
            new = new.map(|text| text + " (changed)");
        }
        self.add(name, old, new);
    }

    fn add(&mut self, name: &str, old: Option<String>, new: Option<String>) {
        let [old, new] = [old, new].map(|text| match text {
            None => UNSET.to_owned(),
            Some(text) if text.is_empty() || text.contains(char::is_control) => format!("{text:?}"),
            Some(text) => text,
        });
        self.lines.push(format!("{name}: {old} -> {new}"));
    }

    /// Call it once the settings are stored.
    pub fn print(&self) {
        print!("{self}");
    }
}

impl Display for SettingChanges {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.lines.is_empty() {
            return writeln!(formatter, "No setting has changed.");
        }
        writeln!(formatter, "{}", self.lines.join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_has_one_line_without_its_secret() {
        let mut changes = SettingChanges::default();
        changes.value("same", Some(1), Some(1));
        changes.secret("same", Some("a"), Some("a"));
        assert_eq!(changes.to_string(), "No setting has changed.\n");

        changes.value("keep", Some(24), None);
        changes.value("note", Some(""), Some("a\nb"));
        changes.list("domain", &[], &["a", "b"]);
        changes.secret("token", Some("old"), Some("new"));
        assert_eq!(
            changes.to_string(),
            "keep: 24 -> (none)\n\
             note: \"\" -> \"a\\nb\"\n\
             domain: (none) -> a,b\n\
             token: (hidden) -> (hidden) (changed)\n"
        );
    }
}
