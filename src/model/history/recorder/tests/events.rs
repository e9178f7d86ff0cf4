//! Exits and problems, and the namespaces to which records belong.

use super::*;

#[test]
fn exits_are_limited_and_the_kill_of_the_night_stays() {
    let mut lab = Lab::new();
    let kill = exit_by(ExitReason::OutOfMemory, &web(), "a secret");
    for what in [kill.clone(), kill] {
        lab.recorder.add_event(lab.time(), what);
    }
    assert_eq!(lab.exits().len(), 1);

    for _ in 0..20 {
        lab.recorder.add_event(lab.time(), exit(&web(), ""));
    }
    assert_eq!(lab.exits().len(), 5);
    for number in 0..200 {
        lab.recorder.add_event(lab.time(), exit(&job(number), ""));
    }
    assert_eq!(lab.exits().len(), 50);

    lab.now += 23 * HOUR;
    let kills = lab.recorder.recent_kills(lab.time());
    let kill = kills[0].exit().unwrap();
    assert_eq!(
        (kills.len(), &kill.workload, kill.last_lines.len()),
        (1, &web(), 0)
    );
    assert_eq!(lab.recorder.recent_kills(timestamp(START + 25 * HOUR)), []);
}

fn workloads_of(table: &Table, namespace_uid: Option<&str>) -> Vec<Workload> {
    let mut query = Query::parse("namespace=shop").unwrap().at(START + 60);
    query.namespace_uid = namespace_uid.map(str::to_owned);
    let mut report = ReportBuilder::new(query);
    table.read("pi", &mut report);
    Vec::from_iter(report.finish().workloads.into_iter().map(|it| it.workload))
}

#[test]
fn a_file_without_uids_opens_for_readers_of_all_namespaces() {
    let mut lab = Lab::new();
    lab.run_minutes(1, &[web()]);
    let without_uids = postcard::to_vec(&lab.recorder.0.state.lock().recent).unwrap();

    let table = Recent::decode(&without_uids).unwrap().table;
    assert_eq!(workloads_of(&table, None), [web()]);
    assert_eq!(workloads_of(&table, Some(UID)), []);
}

#[test]
fn a_reused_id_does_not_keep_its_uid() {
    let mut table = Table::default();
    let sample = |workload, uid: Option<&str>, size| Sample {
        workload,
        namespace_uid: uid.map(str::to_owned),
        usage: Usage {
            milliseconds: 1000,
            memory_mean: Kib(size),
            memory_peak: Kib(size),
            ..Usage::default()
        },
    };
    let jobs = Vec::from_iter((0..150).map(|number| sample(job(number), Some(UID), 1)));
    table.add(START, None, &jobs);
    table.add(START, None, &[sample(web(), None, 1000)]);

    assert!(workloads_of(&table, None).contains(&web()));
    assert!(!workloads_of(&table, Some(UID)).contains(&web()));
}

#[test]
fn an_exit_gets_the_uid_that_is_found_after_it() {
    let mut lab = Lab::new();
    for run in ["pod/app/0", "pod-2/app/0"] {
        let mut what = exit(&web(), "");
        if let What::Exit(exit) = &mut what {
            (exit.run, exit.namespace_uid) = (run.to_owned(), None);
        }
        lab.add(what);
    }

    for uid in ["first", "second"] {
        lab.recorder.set_namespace_uid("pod", uid);
    }
    lab.recorder.save(0);
    lab.restart();
    let uids = Vec::from_iter(lab.exits().into_iter().map(|exit| exit.namespace_uid));
    assert_eq!(uids, [Some("first".to_owned()), None]);
}

#[test]
fn a_crash_loop_leaves_the_urgent_writes_to_others() {
    let mut lab = Lab::new();
    for _ in 0..50 {
        lab.add(exit(&job(1), ""));
    }
    lab.add(exit(&web(), "saved at once"));
    lab.add(exit_by(ExitReason::OutOfMemory, &web(), "and this too"));
    lab.boot();
    assert_eq!(lab.exits().last().unwrap().last_lines, ["and this too"]);

    // Failures of ever new workloads are written only as far as the budget goes.
    let before = lab.recorder.written_bytes();
    for number in 0..100 {
        lab.add(exit(&job(number), ""));
    }
    assert!(lab.recorder.written_bytes() - before < 9 * schedule::cost(4096));
}

/// Each character is a check, five minutes after the one before: the problem is there (`x`) or not (`-`), or the check is incomplete (`?`).
fn observe(lab: &mut Lab, checks: &str) -> Report {
    for check in checks.chars() {
        lab.now += 300;
        let found = Vec::from_iter((check == 'x').then(|| problem("Code", &web())));
        lab.recorder
            .set_problems(lab.time(), found, &|_| check != '?');
    }
    lab.read("")
}

fn problem_summaries(report: &Report) -> Vec<&str> {
    let problems = report
        .events
        .iter()
        .filter(|event| event.problem().is_some());
    let summaries = problems.map(|event| event.summary.as_str());
    summaries
        .map(|text| text.split_once("Code. ").unwrap().1)
        .collect()
}

#[test]
fn a_problem_has_its_beginning_and_its_end() {
    for (checks, expected) in [
        ("-xxx--", &["It ended after 15m (Code)."][..]),
        ("xx", &["It still lasts (Code)."]),
        ("xx??", &["It was last seen after 5m (Code)."]),
        ("x?x-", &["It ended after 15m (Code)."]),
        ("x-x-x-", &["It ended after 25m, with 2 breaks (Code)."]),
        (
            "x-----x",
            &["It ended after 5m (Code).", "It still lasts (Code)."],
        ),
    ] {
        assert_eq!(
            problem_summaries(&observe(&mut Lab::new(), checks)),
            expected,
            "{checks}"
        );
    }
}

#[test]
fn a_lasting_problem_is_shown_after_a_jump_of_the_clock() {
    for jump in [YEAR, -YEAR] {
        let mut lab = Lab::new();
        lab.run_hours(20, &[]);
        observe(&mut lab, "xx");
        lab.step_clock(jump);
        assert_eq!(
            problem_summaries(&observe(&mut lab, "x-")),
            ["It ended after 5m (Code)."]
        );
    }
}

#[test]
fn a_reader_joins_a_moved_pod_and_the_problem_of_two_leaders() {
    let [mut first, mut second] = [Lab::new(), Lab::new()];
    first.run_minutes(10, &[web()]);
    observe(&mut first, "xx");
    first.recorder.stop_observing();
    second.now = first.now;
    observe(&mut second, "x-");
    second.run_minutes(10, &[web()]);

    let query = Query::parse("namespace=shop&period=2400")
        .unwrap()
        .at(second.now);
    let mut merged = ReportBuilder::new(query.clone());
    merged.add_report("pi-2", second.recorder.read(query.clone()));
    merged.add_report("pi-1", first.recorder.read(query));
    let mut report = merged.finish();
    report.drop_young_slot();

    let [usage] = report.workloads.as_slice() else {
        panic!("{report:?}");
    };
    let slots = report.slots(&usage.series).into_iter();
    let chart: String = slots
        .map(|slot| if slot.is_some() { '#' } else { '.' })
        .collect();
    assert_eq!(chart, "##########....................##########");
    assert_eq!(Vec::from_iter(&usage.nodes), ["pi-1", "pi-2"]);
    assert_eq!(problem_summaries(&report), ["It ended after 15m (Code)."]);
}
