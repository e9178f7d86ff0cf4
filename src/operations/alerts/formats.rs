//! A notification as text or JSON, within its receivers' limits. Pure.

use super::alert::Recovery;
use super::ledger::{Notification, State};
use coracle_diagnosis::problem::Problem;
use serde_json::{Value, json};

/// ntfy turns messages above 4,096 bytes into attachments.
const TEXT_BYTES_MAX: usize = 3500;
/// Discord refuses more than 2,000 characters. Slack advises 4,000, and Mattermost splits at 16,383.
const CHAT_BYTES_MAX: usize = 2000;
const SHORT_BYTES_MAX: usize = 450;
const TITLE_BYTES_MAX: usize = 200;
const LINE_BYTES_MAX: usize = 500;

/// A refused message is sent again in the next size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    Full,
    Short,
    /// Without the problems' texts, which a filter may dislike.
    Headline,
}

pub const SIZES: &[Size] = &[Size::Full, Size::Short, Size::Headline];

/// Headers are constants, so users' texts only get into the body.
#[derive(Clone, PartialEq, Eq)]
pub struct Post {
    pub headers: &'static [(&'static str, &'static str)],
    pub body: String,
}

impl Post {
    pub fn json(body: &Value) -> Post {
        Post {
            headers: &[("content-type", "application/json")],
            body: body.to_string(),
        }
    }
}

/// Makes the request for a notification of the named cluster.
pub type Render = fn(&Notification, &str, Size) -> Post;

/// Leaves out a link that does not fit, because a part of it would look whole.
pub fn cut(text: &str, bytes_max: usize) -> String {
    let mut text = text.to_owned();
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max - '…'.len_utf8()));
        let last_word = text.rsplit(char::is_whitespace).next().unwrap_or_default();
        let link_bytes = last_word.find("://").map_or(0, |at| last_word.len() - at);
        text.truncate(text.len() - link_bytes);
        text.push('…');
    }
    text
}

fn title(notification: &Notification, cluster: &str) -> String {
    match (notification.state, notification.silenced_count) {
        (State::Firing, _) if notification.new_count() == 0 => format!(
            "{cluster}: {} resolved, {} still open",
            notification.resolved_count, notification.known_count
        ),
        (State::Firing, _) => format!("{cluster}: somebody must act"),
        (State::Resolved, 0) => format!("{cluster}: all is well again"),
        (State::Resolved, count) => {
            format!("{cluster}: the reported problems are gone; still silenced: {count}")
        }
        (State::Test, _) => format!("{cluster}: this is a test"),
    }
}

fn summary(problem: &Problem) -> String {
    let title = cut(&problem.title, TITLE_BYTES_MAX);
    match &problem.object {
        Some(object) => format!("{} ({})", object.before(&title), problem.code),
        None => format!("{title} ({})", problem.code),
    }
}

fn resolved_line(recovery: &Recovery) -> String {
    match &recovery.object {
        Some(object) => format!("Resolved: {object} ({})", recovery.code),
        None => format!("Resolved: {}", cut(&recovery.title, TITLE_BYTES_MAX)),
    }
}

/// The two lines of `coracle status`.
fn details(problem: &Problem) -> String {
    let shortened = Problem {
        title: cut(&problem.title, LINE_BYTES_MAX),
        ..problem.clone()
    };
    let next_step = cut(&problem.next_step().to_string(), LINE_BYTES_MAX);
    format!("{}\n{next_step}", shortened.headline())
}

/// Names the changes. Leaves out details and then problems, from the end, until the escaped text fits.
fn text(
    notification: &Notification,
    cluster: &str,
    size: Size,
    full_bytes_max: usize,
    escape: fn(String) -> String,
) -> String {
    let title = title(notification, cluster);
    let headline = match &notification.release {
        Some(release) => format!("{title} ({}, {release})", notification.time),
        None => format!("{title} ({})", notification.time),
    };
    let new_count = notification.new_count();
    let compose = |listed: usize, detailed: usize| {
        let mut paragraphs = vec![headline.clone()];
        let problems = notification.problems.iter().take(listed.min(new_count));
        paragraphs.extend(problems.clone().take(detailed).map(details));
        paragraphs.extend(problems.skip(detailed).map(summary));
        match new_count.saturating_sub(listed) {
            0 => {}
            _ if listed == 0 => paragraphs.push("See `coracle status`.".to_owned()),
            more => paragraphs.push(format!("`coracle status` has {more} more.")),
        }

        let mut lines: Vec<_> = notification
            .resolved
            .iter()
            .take(listed)
            .map(resolved_line)
            .collect();
        if notification.resolved_count > lines.len() {
            lines.push(format!("Resolved in all: {}", notification.resolved_count));
        }
        if new_count > 0 && notification.known_count > 0 {
            lines.push(format!(
                "Still open from earlier: {}",
                notification.known_count
            ));
        }
        paragraphs.extend((!lines.is_empty()).then(|| lines.join("\n")));
        escape(paragraphs.join("\n\n"))
    };

    let bytes_max = match size {
        Size::Full => full_bytes_max,
        Size::Short => SHORT_BYTES_MAX,
        Size::Headline => return compose(0, 0),
    };
    let count = notification.problems.len().max(notification.resolved.len());
    let fewer_details = (0..=count).rev().map(|detailed| compose(count, detailed));
    let fewer_problems = (1..count).rev().map(|listed| compose(listed, 0));
    fewer_details
        .chain(fewer_problems)
        .find(|text| text.len() <= bytes_max)
        .unwrap_or_else(|| compose(0, 0))
}

pub fn ntfy(notification: &Notification, cluster: &str, size: Size) -> Post {
    const PLAIN: (&str, &str) = ("content-type", "text/plain; charset=utf-8");

    Post {
        headers: if notification.new_count() > 0 {
            &[PLAIN, ("priority", "high"), ("tags", "warning")]
        } else {
            &[PLAIN, ("tags", "white_check_mark")]
        },
        body: text(
            notification,
            cluster,
            size,
            TEXT_BYTES_MAX,
            std::convert::identity,
        ),
    }
}

pub fn slack(notification: &Notification, cluster: &str, size: Size) -> Post {
    // Slack reads `<…>` as links and mentions. Mattermost and Discord read `@name`, `[…](…)` and `[…]: …` too.
    fn escape(text: String) -> String {
        text.replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
            .replace('@', "@\u{200b}")
            .replace("](", "]\u{200b}(")
            .replace("]:", "]\u{200b}:")
    }

    let text = text(notification, cluster, size, CHAT_BYTES_MAX, escape);
    Post::json(&json!({"text": text, "mrkdwn": false}))
}

pub fn json(notification: &Notification, cluster: &str, size: Size) -> Post {
    let brief = |problem: &Problem| Problem {
        title: cut(&problem.title, TITLE_BYTES_MAX),
        reasons: Vec::new(),
        fix: Vec::new(),
        affected: Vec::new(),
        backup_of: Vec::new(),
        pod: None,
        ..problem.clone()
    };
    let problems = match size {
        Size::Full => notification.problems.clone(),
        Size::Short => notification.problems.iter().take(1).map(brief).collect(),
        Size::Headline => Vec::new(),
    };
    let resolved = match size {
        Size::Full => notification.resolved.as_slice(),
        Size::Short | Size::Headline => &[],
    };

    let text = text(
        notification,
        cluster,
        size,
        TEXT_BYTES_MAX,
        std::convert::identity,
    );
    Post::json(&json!({
        "cluster": cluster, "state": notification.state, "time": notification.time, "since": notification.since,
        "title": title(notification, cluster), "text": text, "release": notification.release, "problems": problems,
        "problemCount": notification.problem_count, "silencedCount": notification.silenced_count,
        "newCount": notification.new_count(), "resolved": resolved, "resolvedCount": notification.resolved_count,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn firing(title: &str, reason: &str, count: usize) -> Notification {
        let problem =
            json!({"code": "PodsNotReady", "severity": "act", "title": title, "reasons": [reason]});
        Notification {
            problems: vec![serde_json::from_value(problem).unwrap(); count],
            problem_count: count,
            ..Notification::new(
                State::Firing,
                "2026-01-01T01:00:00Z",
                Some("release 7".to_owned()),
            )
        }
    }

    fn chat_text(message: &Notification, size: Size) -> String {
        let body: Value = serde_json::from_str(&slack(message, "boat", size).body).unwrap();
        body["text"].as_str().unwrap().to_owned()
    }

    #[test]
    fn a_link_is_whole_or_left_out() {
        let text = "open https://a.test/b?c=d and wait for it";
        assert_eq!(cut(text, 24), "open https…");
        assert_eq!(cut(text, 32), "open https://a.test/b?c=d and…");
    }

    #[test]
    fn users_texts_stay_text() {
        let text = chat_text(
            &firing("It fails.", "<!channel> @all [a](b) \"", 1),
            Size::Full,
        );
        assert!(
            text.contains("&lt;!channel&gt; @\u{200b}all [a]\u{200b}(b) \""),
            "{text}"
        );
    }

    #[test]
    fn details_are_left_out_before_problems() {
        let text = chat_text(&firing("It fails.", &"€".repeat(9999), 10), Size::Full);
        assert_eq!(
            [text.matches("It fails.").count(), text.matches('…').count()],
            [10, 2]
        );
    }

    proptest::proptest! {
        #[test]
        fn every_text_fits_and_names_the_release(words in "[&@<a€😀]{0,600}", count in 1..=10_usize) {
            let message = firing(&words, &words, count);
            proptest::prop_assert!(ntfy(&message, "boat", Size::Full).body.len() <= TEXT_BYTES_MAX);
            proptest::prop_assert!(chat_text(&message, Size::Full).contains("PodsNotReady"));
            for (size, bytes_max) in SIZES.iter().zip([2000, 450, 100]) {
                let text = chat_text(&message, *size);
                proptest::prop_assert!(text.len() <= bytes_max && text.contains("release 7"));
            }
        }
    }
}
