//! Receivers that refuse, pause, or are not who they should be.

use super::alarms::ledger_after;
use crate::alertmanager::{Alertmanager, Repeats, updates};
use crate::formats;
use crate::ledger::{Ledger, State};
use crate::outbox::send_next;
use crate::webhook::{SendError, Webhook};
use coracle_alert_settings::Settings;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc;

struct Receiver {
    url: String,
    settings: Settings,
    requests: mpsc::Receiver<String>,
}

impl Receiver {
    /// `answer` gets a whole request, and returns the response from its status code on.
    fn start(answer: impl Fn(&str) -> String + Send + 'static) -> Receiver {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/hook", listener.local_addr().unwrap());
        let (log, requests) = mpsc::channel();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mut reader = BufReader::new(&stream);
                let mut request = String::new();
                while reader.read_line(&mut request).unwrap() > 2 {}
                let length = request
                    .lines()
                    .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                reader
                    .take(length.unwrap_or(0))
                    .read_to_string(&mut request)
                    .unwrap();

                let response = format!("HTTP/1.0 {}", answer(&request));
                log.send(request).unwrap();
                (&stream).write_all(response.as_bytes()).unwrap();
            }
        });
        Receiver {
            url,
            settings: Settings::default(),
            requests,
        }
    }

    fn refusing(word: &'static str, status: u16) -> Receiver {
        Receiver::start(move |request| {
            format!(
                "{} X\r\n\r\n",
                if request.contains(word) { status } else { 200 }
            )
        })
    }

    fn webhook(&self) -> Webhook<'_> {
        Webhook {
            url: &self.url,
            settings: &self.settings,
        }
    }

    fn last_body(&self) -> Value {
        let request = self.requests.try_iter().last().unwrap();
        serde_json::from_str(request.split_once("\r\n\r\n").unwrap().1).unwrap()
    }
}

#[tokio::test]
async fn a_refused_message_is_shortened_and_then_skipped() {
    let waiting = Vec::from(ledger_after("aaa...").outbox);
    // The outcome is the number of settled messages, and whether one was lost.
    for (word, status, failures, want) in [
        ("node/a", 413, 0, Some((1, false))),
        ("must act", 400, 0, Some((1, true))),
        ("node/a", 403, 0, None),
        ("node/a", 403, 3, Some((1, false))),
        ("must act", 500, 3, Some((2, true))),
        ("", 404, 9, None),
        ("must act", 503, 9, None),
        ("must act", 302, 9, None),
    ] {
        let receiver = Receiver::refusing(word, status);
        let sent = send_next(receiver.webhook(), formats::slack, &waiting, failures).await;
        assert_eq!(
            sent.ok().map(|sent| (sent.settled, sent.refusal.is_some())),
            want,
            "{word} {status}"
        );
    }
}

#[tokio::test]
async fn a_request_for_a_pause_is_named_and_blocks_no_test() {
    let receiver = Receiver::start(|request| {
        let status = if request.contains("a test") { 200 } else { 429 };
        format!("{status} X\r\nRetry-After: 2000\r\n\r\n")
    });
    let waiting = Vec::from(ledger_after("aaa...").outbox);
    let sent = send_next(receiver.webhook(), formats::slack, &waiting, 9).await;
    assert_eq!(
        receiver.webhook().describe(&sent.unwrap_err()),
        "127.0.0.1 answers 429 Too Many Requests, and asks for a pause (Retry-After)"
    );
    assert_eq!(receiver.requests.try_iter().count(), 1);

    let test = formats::Post::json(&Value::from("a test"));
    receiver.webhook().post(test).await.unwrap();
}

#[tokio::test]
async fn a_captive_portal_is_no_receiver() {
    for (body, status_elsewhere, is_portal) in [
        ("ok", 200, false),
        (r#"{"message": "<html>"}"#, 200, false),
        ("<html><body>Thanks!</body></html>", 200, false),
        ("<html><form>Alarme</form></html>", 404, false),
        ("\n<!DOCTYPE html><p>Bienvenue au port", 200, true),
        ("<html><form><button>OK</button></form>", 200, true),
    ] {
        let receiver = Receiver::start(move |request| {
            let status = if request.contains(" /hook ") {
                200
            } else {
                status_elsewhere
            };
            format!("{status} X\r\nContent-Type: text/html\r\n\r\n{body}")
        });
        let sent = receiver
            .webhook()
            .post(formats::Post::json(&Value::Null))
            .await;
        assert_eq!(
            sent.err()
                .map(|error| matches!(error, SendError::Unconfirmed(_))),
            is_portal.then_some(true),
            "{body}"
        );
        assert_eq!(
            receiver.webhook().heartbeat(None).await.is_err(),
            is_portal,
            "{body}"
        );
    }
}

#[tokio::test]
async fn a_redirected_heartbeat_is_judged_by_its_answer() {
    for (body, is_confirmed) in [
        ("OK", true),
        ("OK (not found)", false),
        ("<html><a href=/sso>Sign in</a></html>", false),
    ] {
        let receiver = Receiver::start(move |request| match request.split(' ').nth(1) {
            Some("/hook") => "302 X\r\nLocation: /next\r\n\r\n".to_owned(),
            Some("/next") => format!("200 X\r\n\r\n{body}"),
            _ => "404 X\r\n\r\n".to_owned(),
        });
        let sent = receiver.webhook().heartbeat(None).await;
        assert_eq!(sent.is_ok(), is_confirmed, "{body}: {sent:?}");
    }
}

#[tokio::test]
async fn the_heartbeat_names_the_release() {
    let receiver = Receiver::refusing("POST", 405);
    receiver
        .webhook()
        .heartbeat(Some("release 7"))
        .await
        .unwrap();

    let request = receiver.requests.recv().unwrap();
    assert!(
        request.starts_with("GET /hook ") && request.contains("coracle-release: release 7"),
        "{request}"
    );
}

#[tokio::test]
async fn alerts_start_and_end_by_the_receivers_clock() {
    for (date, year) in [("Mon, 01 Jan 2001", "2001"), ("Mon, 01 Jan 2091", "2091")] {
        let receiver =
            Receiver::start(move |_| format!("200 X\r\nDate: {date} 12:00:00 GMT\r\n\r\n"));
        Alertmanager::new(receiver.webhook())
            .deliver(&updates(&ledger_after("+++bbbbbb")))
            .await
            .unwrap();

        let body = receiver.last_body();
        let [firing, resolved] = [0, 1].map(|index| body[index]["endsAt"].as_str().unwrap());
        assert!(
            firing > "2100" && resolved.starts_with(&format!("{year}-01-01T11:59:5")),
            "{body}"
        );
    }
}

#[test]
fn an_end_is_repeated_with_growing_pauses() {
    let mut ledger = ledger_after("+++bbbbbb");
    let mut repeats = Repeats::default();
    repeats.record(updates(&ledger));
    ledger.confirm_ends(&ledger.ended.clone());
    assert!(ledger.ended.is_empty());

    // The next sender has only the stored ledger.
    let ledger: Ledger = serde_json::from_slice(&serde_json::to_vec(&ledger).unwrap()).unwrap();
    assert_eq!(updates(&ledger)[1].state, State::Resolved);

    let mut pauses = Vec::new();
    while !repeats.are_complete() && pauses.len() < 100 {
        pauses.push(repeats.next_pause().as_secs());
        repeats.record(updates(&ledger));
    }
    assert_eq!((pauses.len(), pauses[0]), (25, 10));
    assert!(pauses.is_sorted());
    assert_eq!(repeats.next_pause().as_secs(), 900);

    repeats.record(updates(&ledger_after("ccc")));
    assert_eq!(repeats.next_pause().as_secs(), 10);
}

#[tokio::test]
async fn a_refused_alert_does_not_take_the_others_along() {
    let receiver = Receiver::refusing(r#""name":"a""#, 400);
    let sent = Alertmanager::new(receiver.webhook())
        .deliver(&updates(&ledger_after("+++")))
        .await;
    assert!(sent.unwrap_err().is_refusal());
    assert_eq!(receiver.last_body()[0]["labels"]["name"], "b");
}
