use super::ledger::Ledger;
use super::*;

const MINUTE: Duration = Duration::from_mins(1);
const DUTY: Duty = Duty {
    code: HostCode::DutyOverdue,
    subject: Cow::Borrowed("a"),
    task: Cow::Borrowed("work"),
    remedy: "help",
    is_urgent: true,
    timeout: Duration::from_hours(1),
    retry_time: Duration::from_mins(30),
};

#[test]
fn a_loop_that_hangs_or_only_reschedules_is_overdue() {
    let mut ledger = Ledger::default();
    let start = Instant::now();
    ledger.due_in(&DUTY, MINUTE * 10, start);
    ledger.due_in(&DUTY, MINUTE * 10, start + MINUTE * 60);

    assert!(ledger.delays(start + MINUTE * 12).is_empty());
    assert!(ledger.overdue(start + MINUTE * 69).is_empty());
    assert!(
        ledger.overdue(start + MINUTE * 70)["DutyOverdue/a"]
            .predicate
            .contains("no error is known")
    );

    ledger.succeeded(&DUTY, start + MINUTE * 71);
    assert!(ledger.overdue(start + MINUTE * 999).is_empty());
    assert_eq!(
        ledger.list(start + MINUTE * 72)[0].seconds_since_success,
        Some(60)
    );
}

#[test]
fn a_lasting_failure_keeps_its_text_whatever_other_subjects_do() {
    let mut ledger = Ledger::default();
    let start = Instant::now();
    ledger.failed(&DUTY, "file-1: full", start);
    assert!(ledger.overdue(start + MINUTE * 29).is_empty());
    let report = ledger.overdue(start + MINUTE * 30);
    let delays = ledger.delays(start + MINUTE * 30);
    assert_eq!(
        report["DutyOverdue/a"].predicate,
        "cannot work: file-1: full"
    );

    let later = start + MINUTE * 999;
    ledger.failed(&DUTY, "file-22: full", later);
    ledger.succeeded(
        &Duty {
            subject: "b".into(),
            ..DUTY
        },
        later,
    );
    assert_eq!(ledger.overdue(later), report);
    assert_eq!(ledger.delays(later), delays);

    ledger.failed(&DUTY, "denied", later);
    assert_ne!(ledger.overdue(later), report);
    ledger.retire(&DUTY);
    assert!(ledger.overdue(later).is_empty());
}

#[test]
fn restarts_hide_neither_a_failure_nor_a_hang() {
    for (error, expected) in [(Some("full"), 4), (None, 7)] {
        let mut delays = Delays::new();
        let start = Instant::now();
        let named_in = (1..20).find(|_| {
            let mut ledger = Ledger::default();
            ledger.inherited = std::mem::take(&mut delays);
            ledger.due_in(&DUTY, Duration::ZERO, start);
            if let Some(error) = error {
                ledger.failed(&DUTY, error, start);
            }
            delays = ledger.delays(start + MINUTE * 10);
            !ledger.overdue(start + MINUTE * 10).is_empty()
        });
        assert_eq!(named_in, Some(expected));
    }
}
