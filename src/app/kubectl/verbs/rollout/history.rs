//! Chooses and prints the revisions of workloads.

use crate::print::document;
use coracle_client::revisions::{Revision, previous, without_hash};
use serde_json::Value;

/// The revision with this number; 0 selects all.
pub fn select(revisions: &[Revision], number: i64) -> Result<Vec<&Revision>, anyhow::Error> {
    let found: Vec<&Revision> = revisions
        .iter()
        .filter(|revision| number == 0 || revision.number == number)
        .collect();
    anyhow::ensure!(
        number == 0 || !found.is_empty(),
        "unable to find the specified revision"
    );
    Ok(found)
}

/// The revision to roll back to: the one with this number; 0 selects the previous one.
pub fn rollback_target(revisions: &[Revision], number: i64) -> Result<&Revision, anyhow::Error> {
    if number == 0 {
        return previous(revisions)
            .ok_or_else(|| anyhow::anyhow!("no last revision to roll back to"));
    }
    revisions
        .iter()
        .find(|revision| revision.number == number)
        .ok_or_else(|| anyhow::anyhow!("unable to find specified revision {number} in history"))
}

pub fn table(revisions: &[Revision]) -> String {
    use std::fmt::Write;
    if revisions.is_empty() {
        return "No rollout history found.".to_owned();
    }
    let mut text = "REVISION  CHANGE-CAUSE\n".to_owned();
    for revision in revisions {
        let cause = match revision.cause.as_str() {
            "" => "<none>",
            cause => cause,
        };
        // Writing to a string does not fail.
        let _ = writeln!(text, "{:<10}{cause}", revision.number);
    }
    text
}

/// Formats a pod template for display.
pub fn template_text(template: &Value) -> Result<String, anyhow::Error> {
    let yaml = document::yaml(&without_hash(template))?;
    let mut text = "Pod Template:\n".to_owned();
    for line in yaml.lines() {
        text.push_str("  ");
        text.push_str(line);
        text.push('\n');
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn revisions(numbers: &[i64]) -> Vec<Revision> {
        numbers
            .iter()
            .map(|number| Revision {
                number: *number,
                cause: String::new(),
                template: json!({}),
                object: json!({}),
            })
            .collect()
    }

    #[test]
    fn targets() {
        let all = revisions(&[1, 3, 4]);
        let number = |to: i64| {
            rollback_target(&all, to)
                .map(|revision| revision.number)
                .ok()
        };
        assert_eq!(number(0), Some(3));
        assert_eq!(number(1), Some(1));
        assert_eq!(number(2), None);
        assert!(rollback_target(&revisions(&[1]), 0).is_err());
        assert!(table(&all).starts_with("REVISION  CHANGE-CAUSE\n1         <none>\n"));
    }
}
