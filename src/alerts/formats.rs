//! A notification in the form that each receiver takes. Pure.

use super::alarm::{Notification, State};
use super::settings::Format;
use coracle_diagnosis::cause::Fix;
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

/// ntfy turns longer messages into attachments.
const TEXT_BYTES_MAX: usize = 3500;
/// Alertmanager would take silence for the alarm's end. It is this long because the board's clock may be in 1970.
const ALERT_LIFE: SignedDuration = SignedDuration::from_hours(100 * 365 * 24);
/// An alert may start or end this much too late.
const SKEW_MAX: SignedDuration = SignedDuration::from_mins(1);
const TEST_LIFE: SignedDuration = SignedDuration::from_mins(5);

/// Headers are constants, so users' texts only get into the body.
pub struct Post {
    pub headers: &'static [(&'static str, &'static str)],
    pub body: String,
}

fn title(notification: &Notification, cluster: &str) -> String {
    match notification.state {
        State::Firing => format!("{cluster}: somebody must act"),
        State::Resolved => format!("{cluster}: all is well again"),
        State::Test => format!("{cluster}: this is a test"),
    }
}

fn text(notification: &Notification, cluster: &str) -> String {
    let mut lines = vec![format!(
        "{} ({})",
        title(notification, cluster),
        notification.time
    )];
    for problem in &notification.problems {
        let object = problem
            .object
            .as_ref()
            .map(|object| format!(" [{object}]"))
            .unwrap_or_default();
        lines.push(format!("\n{}{object}", problem.title));
        lines.extend(problem.reasons.iter().cloned());
        lines.extend(problem.fix.iter().map(|fix| match fix {
            Fix::Advice(advice) => format!("fix: {advice}"),
            Fix::Command(command) => format!("$ {command}"),
        }));
    }
    if let more @ 1.. = notification
        .problem_count
        .saturating_sub(notification.problems.len())
    {
        lines.push(format!("\n`coracle status` has {more} more."));
    }
    let mut text = lines.join("\n");
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}

/// Alertmanager ends an alert by its own clock. Returns the notification with that time, if it differs from the board's.
pub fn at_receivers_time(notification: &Notification, receiver: Timestamp) -> Option<Notification> {
    let own: Timestamp = notification
        .time
        .as_str()
        .max(&notification.since)
        .parse()
        .ok()?;
    let ahead = own.duration_since(receiver);
    let is_misread = match notification.state {
        State::Firing | State::Resolved => ahead > SKEW_MAX,
        State::Test => ahead.abs() > SKEW_MAX,
    };
    is_misread.then(|| Notification {
        time: receiver.to_string(),
        since: receiver.to_string(),
        ..notification.clone()
    })
}

pub fn post(notification: &Notification, format: Format, cluster: &str) -> Post {
    const PLAIN: (&str, &str) = ("content-type", "text/plain; charset=utf-8");
    let (title, text) = (title(notification, cluster), text(notification, cluster));
    let body = match format {
        Format::Ntfy if notification.state == State::Firing => {
            return Post {
                headers: &[PLAIN, ("priority", "high"), ("tags", "warning")],
                body: text,
            };
        }
        Format::Ntfy => {
            return Post {
                headers: &[PLAIN, ("tags", "white_check_mark")],
                body: text,
            };
        }
        Format::Json => json!({
            "cluster": cluster, "state": notification.state, "time": notification.time, "since": notification.since, "title": title,
            "text": text, "problems": notification.problems, "problemCount": notification.problem_count,
        }),
        Format::Slack => {
            // Slack reads `<…>` as links and mentions. Mattermost and Discord read `@name` and `[…](…)` too.
            let text = text
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;");
            json!({"text": text.replace('@', "@\u{200b}").replace("](", "]\u{200b}("), "mrkdwn": false})
        }
        Format::Alertmanager => {
            let (name, life) = match notification.state {
                State::Firing => ("CoracleNeedsAttention", ALERT_LIFE),
                State::Resolved => ("CoracleNeedsAttention", SignedDuration::ZERO),
                State::Test => ("CoracleTest", TEST_LIFE),
            };
            // A board's clock may have gone back, and an end before the start is refused.
            let time = notification
                .time
                .as_str()
                .max(&notification.since)
                .parse::<Timestamp>()
                .unwrap_or_default();
            json!([{
                "labels": {"alertname": name, "cluster": cluster, "severity": "critical"},
                "annotations": {"summary": title, "description": text},
                "startsAt": notification.since, "endsAt": time.checked_add(life).unwrap_or(time).to_string(),
            }])
        }
    };
    Post {
        headers: &[("content-type", "application/json")],
        body: body.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn body(state: &str, format: Format, reason: &str) -> String {
        let problem = json!({"code": "PodsNotReady", "severity": "act", "title": "It fails.", "reasons": [reason]});
        let notification = json!({"state": state, "time": "2026-01-01T01:00:00Z", "since": "2026-01-01T00:00:00Z", "problems": [problem], "problemCount": 1});
        post(
            &serde_json::from_value(notification).unwrap(),
            format,
            "boat",
        )
        .body
    }

    #[test]
    fn users_texts_stay_text() {
        let slack: Value =
            serde_json::from_str(&body("firing", Format::Slack, "<!channel> @all [a](b) \""))
                .unwrap();
        assert!(
            slack["text"]
                .as_str()
                .unwrap()
                .ends_with("&lt;!channel&gt; @\u{200b}all [a]\u{200b}(b) \""),
            "{slack}"
        );
        assert!(
            (3400..=TEXT_BYTES_MAX)
                .contains(&body("firing", Format::Ntfy, &"€".repeat(9999)).len())
        );
    }

    #[test]
    fn an_alert_of_alertmanager_ends_with_the_same_labels() {
        let [firing, resolved] = ["firing", "resolved"].map(|state| {
            serde_json::from_str::<Value>(&body(state, Format::Alertmanager, "")).unwrap()
        });
        assert_eq!(firing[0]["labels"], resolved[0]["labels"]);
        assert_eq!(
            [&firing[0]["endsAt"], &resolved[0]["endsAt"]],
            ["2125-12-08T01:00:00Z", "2026-01-01T01:00:00Z"]
        );
    }

    #[test]
    fn an_alert_ends_by_the_receivers_clock() {
        let time = "2036-01-01T00:00:00Z";
        let resolved = json!({"state": "resolved", "time": time, "since": time, "problems": [], "problemCount": 0});
        let resolved = serde_json::from_value(resolved).unwrap();
        assert!(at_receivers_time(&resolved, time.parse().unwrap()).is_none());

        let corrected = at_receivers_time(&resolved, "2026-01-01T00:00:00Z".parse().unwrap());
        let body = post(&corrected.unwrap(), Format::Alertmanager, "boat").body;
        assert!(
            body.contains(r#""endsAt":"2026-01-01T00:00:00Z""#),
            "{body}"
        );
    }
}
