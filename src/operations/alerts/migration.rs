//! Reads the settings and the ledger that earlier releases have stored. Pure.

use super::alert::Alert;
use super::ledger::{Ledger, Notification, State};

/// 0.1.0 gave Alertmanager one alert without labels for a whole alarm. That alert ends like one whose problem is gone,
/// and problems that last get alerts of their own.
pub fn adopt_alarm(ledger: &mut Ledger) {
    let whole_alarm = |message: &Notification| {
        let mut alert = Alert::default();
        alert.since.clone_from(&message.since);
        "somebody must act".clone_into(&mut alert.summary);
        alert
    };

    let firing = ledger.firing.iter().filter(|message| !message.has_alerts);
    if ledger.open.is_empty() {
        ledger.open.extend(firing.map(whole_alarm));
    }

    let mut unsent = ledger.outbox.iter();
    let end = unsent.find(|message| message.state == State::Resolved && !message.has_alerts);
    ledger.ended.extend(end.map(whole_alarm));

    for message in ledger.firing.iter_mut().chain(&mut ledger.outbox) {
        message.has_alerts = true;
    }
}
