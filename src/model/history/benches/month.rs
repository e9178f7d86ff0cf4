//! What a month of history costs a node: `benches/history.sh` runs this on a file system of its own.
//!
//! Arguments: `workloads` or `jobs`, a directory in memory, and one on the card. It samples and saves as a node does, without
//! the pauses. The record stays in the directories, and ends at the present time.

use coracle_history::event::{Exit, ExitReason, Problem, ProblemState, What, last_lines};
use coracle_history::query::{DAY, HOUR, Query};
use coracle_history::recorder::{Recorder, Settings};
use coracle_history::usage::{Board, Kib, SAMPLE_SECONDS, Sample, Usage};
use coracle_history::{Workload, timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::error::Error;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

#[global_allocator]
static ALLOCATOR: coracle_allocator::Allocator = coracle_allocator::Allocator;

const DAYS: i64 = 33;
const WORKLOADS: u32 = 40;
const JOBS_A_MONTH: i64 = 10_000;

/// Noise in every digit, which no compression removes.
fn usage(random: &mut StdRng, size_mib: u32) -> Usage {
    let memory = size_mib * 1024 + random.random_range(0..size_mib * 256);
    let cpu = random.random_range(500..400_000);
    Usage {
        milliseconds: random.random_range(19_990..20_010),
        memory_mean: Kib(memory),
        memory_peak: Kib(memory + random.random_range(0..size_mib * 256)),
        memory_limit: Kib(size_mib * 2048),
        cpu_mean: cpu,
        cpu_peak: cpu,
        cpu_limit: std::num::NonZeroU32::new(1_000_000),
        disk: Kib(random.random_range(900_000..1_000_000)),
        restarts: 0,
    }
}

/// As if each workload had a namespace of its own, and all Jobs another.
fn namespace_uid(workload: &Workload) -> String {
    let name = workload.name.strip_prefix("service-");
    let seed = name
        .and_then(|number| number.parse().ok())
        .unwrap_or(u64::MAX);
    format!("{:036x}", StdRng::seed_from_u64(seed).random::<u128>())
}

fn sample(workload: Workload, usage: Usage) -> Sample {
    Sample {
        namespace_uid: Some(namespace_uid(&workload)),
        workload,
        usage,
    }
}

fn failure(random: &mut StdRng, workload: Workload) -> What {
    let line = |_| {
        let id: u128 = random.random();
        format!("level=error request={id:032x} msg=\"the upstream has not answered in time\"\n")
    };
    let log: String = (0..20).map(line).collect();
    What::Exit(Box::new(Exit {
        pod: format!("{}-5f6d8c7b9d-x2x7q", workload.name),
        namespace_uid: Some(namespace_uid(&workload)),
        workload,
        container: "app".to_owned(),
        run: format!("{:032x}", random.random::<u128>()),
        reason: ExitReason::Error,
        exit_code: 1,
        memory_peak: Kib(40_000),
        memory_limit: Kib(65_536),
        last_lines: last_lines(&log),
        log_error: None,
    }))
}

fn problem(workload: &Workload) -> Problem {
    Problem {
        code: "PodsNotReady".to_owned(),
        object: Some(workload.clone()),
        namespace_uid: Some(namespace_uid(workload)),
        subject: String::new(),
        title: format!(
            "Container app of {workload} keeps exiting; its last run exited with code 1."
        ),
        is_urgent: true,
        until: jiff::Timestamp::default(),
        state: ProblemState::Lasting,
        recurrences: 0,
    }
}

fn anonymous_kib() -> Result<u64, Box<dyn Error>> {
    // A node does this every 30 s.
    coracle_allocator::heap::trim();
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    Ok(line
        .unwrap_or_default()
        .trim_end_matches("kB")
        .trim()
        .parse()?)
}

fn directory_kib(directory: &Path) -> Result<u64, Box<dyn Error>> {
    let sizes = fs::read_dir(directory)?.map(|entry| Ok(entry?.metadata()?.blocks() / 2));
    sizes.sum()
}

fn main() -> Result<(), Box<dyn Error>> {
    // The heap is set up as in a node.
    coracle_allocator::heap::configure();
    let arguments: Vec<String> = std::env::args().collect();
    let [_, scenario, run_dir, card_dir, ..] = arguments.as_slice() else {
        return Err("run benches/history.sh".into());
    };
    let [run_dir, card_dir] = [run_dir, card_dir].map(|path| PathBuf::from(path).join("history"));
    let names: Vec<Workload> = (0..WORKLOADS)
        .map(|number| Workload::new("Deployment", "applications", &format!("service-{number}")))
        .collect();
    let mut random = StdRng::seed_from_u64(1);
    let end = jiff::Timestamp::now().as_second();
    let start = end - DAYS * DAY;

    let empty_kib = anonymous_kib()?;
    let settings = Settings {
        node: "bench".to_owned(),
        run_dir: run_dir.clone(),
        card_dir: card_dir.clone(),
        is_run_dir_in_memory: true,
        boot_id: "boot".to_owned(),
        version: "v0".to_owned(),
    };
    let recorder = Recorder::open(settings, timestamp(start));
    let began = Instant::now();
    for second in (0..DAYS * DAY).step_by(SAMPLE_SECONDS as usize) {
        let now = timestamp(start + second);
        let sizes = (1..).map(|number| number * 8);
        let mut pods: Vec<_> = (names.iter().cloned().zip(sizes))
            .map(|(name, size)| sample(name, usage(&mut random, size)))
            .collect();

        // One workload crashes all the time, and another one each hour.
        let failing = names.get((second / HOUR) as usize % names.len());
        let failing = names
            .first()
            .into_iter()
            .chain(failing.filter(|_| second % HOUR < 300));
        if second % 300 == 0 {
            for name in failing.clone() {
                recorder.add_event(now, failure(&mut random, name.clone()));
            }
        }
        // Each Job has a name of its own, and every tenth fails.
        let job = second * JOBS_A_MONTH / (30 * DAY);
        if scenario == "jobs" && job != (second - SAMPLE_SECONDS) * JOBS_A_MONTH / (30 * DAY) {
            let name = Workload::new("Job", "applications", &format!("import-{job}"));
            if job % 10 == 0 {
                recorder.add_event(now, failure(&mut random, name.clone()));
            }
            pods.push(sample(name, usage(&mut random, 16)));
        }

        let board = Board {
            usage: usage(&mut random, 1000),
            ..Board::default()
        };
        recorder.add_usage(now, Some(&board), &pods);
        if second % 60 == 0 {
            let problems = failing.map(problem);
            recorder.set_problems(now, problems.collect(), &|_| true);
            let written = recorder.written_bytes();
            recorder.save(60);
            // In a node's pauses, the file system also writes its own blocks.
            if recorder.written_bytes() != written {
                Command::new("sync")
                    .arg("--file-system")
                    .arg(&card_dir)
                    .status()?;
            }
        }
    }
    let busy = began.elapsed();

    println!("{scenario}: {DAYS} days");
    println!("  anonymous memory  {} KiB", anonymous_kib()? - empty_kib);
    println!("  run directory     {} KiB", directory_kib(&run_dir)?);
    println!("  on the card       {} KiB", directory_kib(&card_dir)?);
    println!(
        "  busy              {:.4} % of the time",
        busy.as_secs_f64() * 100.0 / (DAYS * DAY) as f64
    );
    for text in [
        "period=3600",
        "period=86400",
        "period=2678400",
        "period=2678400&namespace=applications",
    ] {
        let began = Instant::now();
        let json = serde_json::to_vec(&recorder.read(Query::parse(text)?.at(end)))?;
        println!(
            "  reading {text}: {:.1?}, {} kB",
            began.elapsed(),
            json.len() / 1000
        );
    }
    Ok(())
}
