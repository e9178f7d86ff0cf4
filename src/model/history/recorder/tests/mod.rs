//! A recorder with real files and a simulated clock.

mod events;

use super::*;
use crate::event::{Ending, Exit, ExitReason, ProblemState};
use crate::query::{DAY, HOUR, Query};
use crate::usage::{Kib, Usage};
use coracle_node_health::host_problems;
use proptest::prelude::*;
use std::fs;
use std::sync::atomic::{AtomicU32, Ordering};

/// Midnight, 9 January 2027.
pub const START: i64 = 1_799_452_800;
pub const UID: &str = "uid-of-shop";
const YEAR: i64 = 365 * DAY;
const MEMORY: Kib = Kib(50 << 10);

pub struct Lab {
    root: tempfile::TempDir,
    pub recorder: Recorder,
    pub now: i64,
    /// Of the next samples.
    pub namespace_uid: Option<String>,
    version: &'static str,
}

fn settings(root: &std::path::Path, version: &str) -> Settings {
    Settings {
        node: "pi".to_owned(),
        run_dir: root.join("run"),
        card_dir: root.join("card"),
        is_run_dir_in_memory: true,
        boot_id: "boot".to_owned(),
        version: version.to_owned(),
    }
}

impl Lab {
    pub fn new() -> Lab {
        let root = tempfile::tempdir().unwrap();
        let recorder = Recorder::open(settings(root.path(), "v1"), timestamp(START));
        recorder.save(0);
        Lab {
            root,
            recorder,
            now: START,
            namespace_uid: Some(UID.to_owned()),
            version: "v1",
        }
    }

    pub fn time(&self) -> Timestamp {
        timestamp(self.now)
    }

    fn sample(&mut self, seconds: i64, workloads: &[Workload]) {
        let usage = Usage {
            milliseconds: seconds as u64 * 1000,
            memory_mean: MEMORY,
            memory_peak: MEMORY,
            ..Usage::default()
        };
        let board = Board {
            usage,
            ..Board::default()
        };
        let pods = Vec::from_iter(workloads.iter().map(|workload| Sample {
            workload: workload.clone(),
            namespace_uid: self.namespace_uid.clone(),
            usage,
        }));
        self.recorder.add_usage(self.time(), Some(&board), &pods);
        self.now += seconds;
    }

    pub fn run_minutes(&mut self, minutes: i64, workloads: &[Workload]) {
        for _ in 0..minutes {
            self.sample(60, workloads);
        }
        self.recorder.save(minutes as u64 * 60);
    }

    /// With a sample for each quarter of an hour, which is quicker.
    pub fn run_hours(&mut self, hours: i64, workloads: &[Workload]) {
        for _ in 0..hours {
            for _ in 0..4 {
                self.sample(HOUR / 4, workloads);
            }
            self.recorder.save(HOUR as u64);
        }
    }

    pub fn add(&self, what: What) {
        self.recorder.add_event(self.time(), what);
        self.recorder.save(0);
    }

    fn restart(&mut self) {
        self.recorder = Recorder::open(settings(self.root.path(), self.version), self.time());
        self.recorder.save(0);
    }

    pub fn boot(&mut self) {
        coracle_host::remove_dir_all(self.root.path().join("run")).unwrap();
        self.restart();
    }

    fn step_clock(&mut self, seconds: i64) {
        self.now += seconds;
        let mut state = self.recorder.0.state.lock();
        state.follow_clock(self.time(), seconds);
    }

    pub fn read(&self, query: &str) -> Report {
        (self.recorder).read(Query::parse(query).unwrap().at(self.now))
    }

    /// The last `hours` whole hours of the node: `#` for one with a record, and `.` for a gap.
    fn chart(&self, hours: i64) -> String {
        let report = self.read(&format!("node=pi&period={}&points={hours}", hours * HOUR));
        let slots = report.slots(&report.nodes[0].series);
        let is_right = |board: &&Board| board.usage.memory_mean == MEMORY;
        assert!(slots.iter().flatten().all(is_right));

        let marks = slots
            .iter()
            .map(|slot| if slot.is_some() { '#' } else { '.' });
        marks.take(hours as usize).collect()
    }

    fn events(&self) -> Vec<What> {
        let events = self.read("period=2678400&points=0").events;
        events.into_iter().map(|event| event.what).collect()
    }

    fn endings(&self) -> Vec<Ending> {
        let ending = |what| match what {
            What::Start { after, .. } => Some(after),
            _ => None,
        };
        self.events().into_iter().filter_map(ending).collect()
    }

    fn exits(&self) -> Vec<Exit> {
        let events = self.read("period=2678400&points=0").events;
        events.iter().filter_map(Event::exit).cloned().collect()
    }

    fn damage(&self, path: &str) {
        let path = self.root.path().join(path);
        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(path, bytes).unwrap();
    }
}

fn web() -> Workload {
    Workload::new("Deployment", "shop", "web")
}

fn job(number: usize) -> Workload {
    Workload::new("Job", "shop", &format!("job-{number}"))
}

fn exit_by(reason: ExitReason, workload: &Workload, line: &str) -> What {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    What::Exit(Box::new(Exit {
        workload: workload.clone(),
        namespace_uid: Some(UID.to_owned()),
        pod: "p".to_owned(),
        container: "app".to_owned(),
        run: RUNS.fetch_add(1, Ordering::Relaxed).to_string(),
        reason,
        exit_code: 137,
        memory_peak: Kib(64 << 10),
        memory_limit: Kib(64 << 10),
        last_lines: vec![line.to_owned()],
        log_error: None,
    }))
}

pub fn exit(workload: &Workload, line: &str) -> What {
    exit_by(ExitReason::Error, workload, line)
}

pub fn problem(code: &str, object: &Workload) -> Problem {
    Problem {
        code: code.to_owned(),
        object: Some(object.clone()),
        namespace_uid: Some(UID.to_owned()),
        subject: String::new(),
        title: format!("title-of {code}."),
        is_urgent: true,
        until: Timestamp::default(),
        state: ProblemState::Lasting,
        recurrences: 0,
    }
}

#[test]
fn a_month_has_each_hour_once_and_older_ones_go() {
    let mut lab = Lab::new();
    lab.add(exit(&web(), "long ago"));
    lab.run_hours(36 * 24, &[web()]);
    lab.recorder.close();
    lab.boot();

    assert_eq!(lab.chart(30 * 24), "#".repeat(30 * 24));
    let month = lab.read("namespace=shop&workload=web&period=2592000&points=720");
    assert_eq!(
        month.workloads[0].series.total.milliseconds,
        30 * 86_400_000
    );
    assert_eq!(
        fs::read_dir(lab.root.path().join("card")).unwrap().count(),
        34
    );

    lab.now = START + DAY;
    let first_day = lab.read("");
    assert_eq!((first_day.nodes.len(), first_day.events.len()), (0, 0));
}

#[test]
fn the_last_hour_has_minutes_and_the_last_day_quarters() {
    let mut lab = Lab::new();
    lab.run_minutes(30 * 60 + 7, &[web()]);
    lab.now -= 1;

    for (query, step) in [("period=3600", 60), ("period=86400", 900)] {
        let report = lab.read(query);
        let slots = report.slots(&report.nodes[0].series);
        let seconds: Vec<_> = (slots.iter())
            .map(|slot| slot.unwrap().usage.milliseconds / 1000)
            .collect();
        assert!(
            seconds[..seconds.len() - 1]
                .iter()
                .all(|covered| *covered == step),
            "{seconds:?}"
        );
    }
}

#[test]
fn a_power_cut_leaves_a_gap_and_keeps_the_exit_before_it() {
    let mut lab = Lab::new();
    lab.run_hours(9, &[web()]);
    lab.add(exit(&web(), "the last words"));
    lab.now += 3 * HOUR;
    lab.boot();
    lab.run_hours(2, &[web()]);

    // The card was written after one, three and seven hours.
    assert_eq!(lab.chart(14), "#######.....##");
    assert_eq!(lab.endings(), [Ending::Nothing, Ending::PowerCut]);
    assert_eq!(lab.exits()[0].last_lines, ["the last words"]);
}

#[test]
fn each_start_says_how_the_last_process_ended() {
    let mut lab = Lab::new();
    let mut run = |end: fn(&mut Lab)| {
        lab.run_hours(1, &[]);
        end(&mut lab);
    };
    run(Lab::restart);
    run(|lab| {
        lab.recorder.close();
        lab.version = "v2";
        lab.restart();
    });
    run(|lab| {
        lab.recorder.close();
        lab.boot();
    });
    run(|lab| {
        lab.recorder.close();
        lab.restart();
    });
    run(Lab::boot);

    use Ending::{Crash, Nothing, PowerCut, Shutdown, Stop};
    assert_eq!(
        lab.endings(),
        [Nothing, Crash, Stop, Shutdown, Stop, PowerCut]
    );
    assert!(lab.chart(5).starts_with("####"));
    let (from, to) = ("v1".to_owned(), "v2".to_owned());
    assert!(lab.events().contains(&What::Upgrade { from, to }));
}

#[test]
fn a_process_that_fails_at_each_start_does_not_wear_the_card() {
    let mut lab = Lab::new();
    lab.boot();
    for _ in 0..100 {
        lab.restart();
        lab.recorder.close();
        assert_eq!(lab.recorder.written_bytes(), 0);
    }
    assert!(lab.endings().contains(&Ending::PowerCut));
}

#[test]
fn a_run_directory_on_a_disk_is_not_written_each_minute() {
    let mut lab = Lab::new();
    let settings = Settings {
        is_run_dir_in_memory: false,
        ..settings(lab.root.path(), "v1")
    };
    lab.recorder = Recorder::open(settings, lab.time());
    let path = lab.root.path().join("run/usage");
    let before = fs::read(&path).unwrap();

    lab.run_minutes(30, &[web()]);
    assert_eq!(fs::read(&path).unwrap(), before);
    lab.run_minutes(30, &[web()]);
    assert_ne!(fs::read(&path).unwrap(), before);
}

#[test]
fn a_damaged_day_is_a_gap_and_is_reported() {
    let mut lab = Lab::new();
    lab.run_hours(4 * 24 + 12, &[web()]);
    lab.damage("card/day-01");

    let expected = "#".repeat(24) + &".".repeat(24) + &"#".repeat(60);
    assert_eq!(lab.chart(108), expected);
    assert_eq!(lab.chart(108), expected);
    let damage = What::Damage {
        file: "day-01".to_owned(),
    };
    assert_eq!(
        lab.events().iter().filter(|what| **what == damage).count(),
        1
    );
    assert!(host_problems::report().contains_key("HistoryIncomplete/damage"));
}

#[test]
fn a_damaged_file_costs_only_its_own_part() {
    let mut lab = Lab::new();
    lab.run_hours(4 * 24 + 12, &[web()]);
    lab.add(exit(&web(), "kept"));
    lab.recorder.close();

    // The card has copies of what is in the run directory.
    lab.damage("run/usage");
    lab.damage("run/events");
    lab.restart();
    assert_eq!(lab.chart(108), "#".repeat(108));

    // The newer copy on the card is that of the stop, and the older one is five hours before it.
    let [(newer, _), (older, _)] = file::copies(&lab.root.path().join("card"), USAGE_FILE);
    lab.damage(newer.to_str().unwrap());
    lab.boot();
    assert_eq!(lab.chart(108), "#".repeat(103) + ".....");

    lab.damage(older.to_str().unwrap());
    lab.boot();
    assert_eq!(lab.chart(108), "#".repeat(48) + &".".repeat(60));
    assert_eq!(lab.exits().len(), 1);

    // The next days replace none of those that were found again.
    lab.run_hours(3 * 24, &[web()]);
    assert_eq!(
        lab.chart(180),
        "#".repeat(48) + &".".repeat(60) + &"#".repeat(72)
    );
}

#[test]
fn a_day_that_is_not_found_again_is_reported() {
    let mut lab = Lab::new();
    lab.run_hours(4 * 24 + 12, &[web()]);
    for name in ["usage-a", "usage-b", "day-00"] {
        lab.damage(&format!("card/{name}"));
    }
    lab.boot();

    let damage = |file: &str| What::Damage {
        file: file.to_owned(),
    };
    let mut events = lab.events();
    events.retain(|what| matches!(what, What::Damage { .. }));
    assert_eq!(events, [damage("usage"), damage("day-00")]);
}

#[test]
fn an_exit_says_why_it_has_no_last_lines() {
    let lab = Lab::new();
    let mut what = exit(&web(), "");
    if let What::Exit(exit) = &mut what {
        exit.log_error = Some("no log".to_owned());
    }
    lab.add(what);

    let summary = lab.read("").events.pop().unwrap().summary;
    assert!(
        summary.ends_with("code 137. Its last lines are missing: no log."),
        "{summary}"
    );
}

#[test]
fn a_card_that_refuses_writes_loses_nothing_for_a_while() {
    let mut lab = Lab::new();
    let card = lab.root.path().join("card");
    coracle_host::remove_dir_all(&card).unwrap();
    fs::write(&card, "no directory").unwrap();
    lab.add(exit(&web(), "kept"));
    lab.run_hours(70, &[web()]);

    fs::remove_file(&card).unwrap();
    lab.run_hours(1, &[web()]);
    lab.boot();
    assert_eq!(lab.chart(71), "#".repeat(71));
    assert_eq!(lab.exits().len(), 1);
}

#[test]
fn a_clock_that_jumps_by_a_year_leaves_a_gap_and_expires_nothing() {
    for jump in [YEAR, -YEAR] {
        let mut lab = Lab::new();
        lab.run_hours(3 * 24, &[web()]);
        lab.add(exit(&web(), "kept"));
        lab.step_clock(jump);
        lab.run_hours(2 * 24, &[web()]);
        assert_eq!(lab.chart(50), "..".to_owned() + &"#".repeat(48));

        lab.step_clock(-jump);
        lab.run_hours(2, &[web()]);
        assert_eq!(lab.chart(122), "#".repeat(72) + &".".repeat(48) + "##");
        assert_eq!(lab.exits().len(), 1);
        assert!(lab.events().contains(&What::ClockStep { seconds: -jump }));
    }
}

#[test]
fn the_wrong_time_of_a_boot_is_corrected() {
    let mut lab = Lab::new();
    lab.run_hours(3, &[web()]);
    lab.recorder.close();
    // The board continues with the time of its shutdown, until NTP answers.
    lab.boot();
    lab.run_minutes(5, &[web()]);
    lab.step_clock(8 * HOUR);
    lab.run_minutes(55, &[web()]);

    assert_eq!(lab.chart(12), "###........#");
    let times: Vec<_> = lab
        .read("")
        .events
        .iter()
        .map(|event| event.time.as_second() - START)
        .collect();
    assert_eq!(times, [0, 11 * HOUR, 11 * HOUR + 300]);
}

#[test]
fn many_short_jobs_are_summed_and_displace_no_running_workload() {
    let mut lab = Lab::new();
    let late = Workload::new("Deployment", "shop", "late");
    for number in 0..1000 {
        let mut running = vec![web(), job(number)];
        running.extend((number >= 900).then(|| late.clone()));
        lab.sample(60, &running);
    }

    let workloads = lab.read("").workloads;
    let minutes = |usage: &crate::report::WorkloadUsage| usage.series.total.milliseconds / 60_000;
    assert_eq!(workloads.len(), table::WORKLOADS_MAX);
    assert_eq!(
        (&workloads[0].workload, minutes(&workloads[0])),
        (&web(), 1000)
    );
    assert_eq!(
        (&workloads[1].workload, minutes(&workloads[1])),
        (&late, 100)
    );
    assert_eq!(workloads.last().unwrap().workload, Workload::others());
    assert_eq!(workloads.iter().map(minutes).sum::<u64>(), 2100);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// A checksum catches damage, but not a bug of the version that wrote the file.
    #[test]
    fn no_content_causes_a_panic(changes: Vec<(prop::sample::Index, u8)>, is_journal: bool) {
        let mut state = State::default();
        state.add(Event::new(timestamp(START), exit(&web(), "line")));
        let samples = [Sample { workload: web(), namespace_uid: Some(UID.to_owned()), usage: Usage::default() }];
        for minute in 0..3 {
            state.recent.table.add(START + minute * 60, Some(&Board::default()), &samples);
        }
        let mut bytes = if is_journal { state.journal.encode() } else { state.recent.encode() }.unwrap();
        let query = Query::parse("").unwrap().at(START + HOUR);
        let whole = exercise_decoders(&bytes, &query);
        prop_assert_eq!(whole.events.len() + whole.workloads.len(), 1);

        for (at, byte) in changes.iter().take(3) {
            *at.get_mut(&mut bytes) = *byte;
            exercise_decoders(&bytes, &query);
        }
    }
}
