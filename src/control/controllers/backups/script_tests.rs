//! Runs the scripts' order and retention on lists of backups, with a function in the place of restic.

use jiff::ToSpan;
use jiff::civil::date;
use std::process::Command;

const SCRIPTS: [&str; 5] = [
    include_str!("scripts/chain.sh"),
    include_str!("scripts/retention.sh"),
    include_str!("scripts/table.sh"),
    include_str!("scripts/volume.sh"),
    "restic() { echo \"$BACKUPS\"; }\nvolume=v CLUSTER=c\nread_backups\n",
];

/// Each backup is its date, its ID and its tags.
fn run(backups: &[&str], script: &str) -> String {
    let mut backups = backups.to_vec();
    backups.sort_unstable();
    let to_json = |backup: &&str| {
        let words: Vec<&str> = backup.split(' ').collect();
        let tags = words[2..].join("\",\"");
        format!(
            r#"{{"time":"{}T03:00:00.5Z","tags":["volume=v","{tags}"],"short_id":"{}"}}"#,
            words[0], words[1]
        )
    };
    let listed: Vec<String> = backups.iter().map(to_json).collect();

    let cache = tempfile::tempdir().unwrap();
    let output = Command::new("sh")
        .args(["-ec", &(SCRIPTS.concat().replace("/cache", ".") + script)])
        .current_dir(&cache)
        .env("BACKUPS", format!("[{}]", listed.join(",")))
        .output()
        .unwrap();
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{output:?}"
    );
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[test]
fn the_newest_backup_is_the_one_made_last() {
    #[rustfmt::skip]
    let table = [
        ["2030-01-01 a", "2030-01-02 b", "2030-01-03 c"],
        ["2030-01-01 a number=9", "2031-01-01 b number=10", "1970-01-01 c number=11"],
        // An earlier release has made one under a fast clock, and one after a downgrade.
        ["2031-01-01 a", "2030-01-01 b number=1 after=a", "2030-01-02 c"],
        ["2030-01-01 a number=1", "2030-01-03 b", "2030-01-02 c number=2 after=b"],
    ];
    for backups in table {
        let order = run(
            &backups,
            "for record in $chain; do unpack $record; printf $its_id; done",
        );
        assert_eq!(order, "cba", "{backups:?}");
    }
}

#[test]
fn a_branch_counts_only_for_its_own_lineage() {
    let backups = [
        "2030-01-01 a number=1 cluster=c",
        "2030-01-02 b number=2 cluster=c.one branch-consistent",
        "2030-01-03 d number=3 cluster=c.one branch-consistent",
    ];
    let script = "read_backups; number=3; read_policy --keep-last=1; find_expired; echo $good/$stray/$expired";
    for (cluster, expected) in [
        ("", "a/d/"),
        ("CLUSTER=c.one LINEAGE=one branch=branch-", "d// b"),
        ("CLUSTER=c.two LINEAGE='one two' branch=branch-", "d//"),
    ] {
        assert_eq!(run(&backups, &format!("{cluster}\n{script}")), expected);
    }

    // The original has lived on, so the branch was a rehearsal's.
    let later = [&backups[..], &["2030-01-04 e number=3 cluster=c"]].concat();
    assert_eq!(run(&later, "echo $good/$stray"), "e/");
}

#[test]
fn retention_counts_along_the_chain() {
    let other = "volume=w";
    // The dates of four backups, a tag of the first two, the policy, and the backups that go.
    #[rustfmt::skip]
    let table = [
        ("2030-01-03 2030-01-04 2030-01-01 2030-01-02", "", "last=2", "2 1"),
        ("2031-01-01 2031-01-02 2030-01-01 2030-01-02", "", "daily=2", "2 1"),
        ("2030-01-01 2030-01-01 2030-01-01 2030-01-01", "", "daily=2", "3 2"),
        ("2030-01-05 2030-01-06 2030-01-07 2030-01-08", "", "weekly=2", "3 1"),
        ("2029-11-30 2029-12-01 2029-12-31 2030-01-01", "", "monthly=2", "2 1"),
        ("2030-01-01 2030-01-02 2030-01-03 2020-01-01", "", "last=0", "3 2 1"),
        ("2030-01-01 2030-01-02 2030-01-03 2030-01-04", "", "within=1y", ""),
        ("2030-01-01 2030-01-02 2030-02-01 2030-03-01", other, "last=2", "1"),
        ("2030-01-01 2030-01-02 2030-01-03 2031-01-04", other, "last=2", ""),
        ("2030-01-01 2030-01-02 2030-01-03 2030-01-04", "cluster=d", "last=1", "3"),
    ];
    for (dates, tag, policy, expected) in table {
        let backup = |(date, number): (&str, u8)| {
            let tag = if number < 3 { tag } else { "" };
            format!("{date} {number} number={number} {tag}")
        };
        let backups: Vec<String> = dates.split(' ').zip(1..).map(backup).collect();
        let backups: Vec<&str> = backups.iter().map(String::as_str).collect();
        let script = format!("number=4; read_policy --keep-{policy}; find_expired; echo $expired");
        assert_eq!(run(&backups, &script), expected, "{dates} {policy}");
    }
}

#[test]
fn days_are_counted_without_gaps() {
    let days = date(2099, 1, 1).series(1.day()).take(2000);
    let script: String = days
        .map(|day| format!("read_date {day}; echo $day\n"))
        .collect();
    let numbers: Vec<u32> = run(&[], &script)
        .lines()
        .map(|line| line.parse().unwrap())
        .collect();
    let expected: Vec<u32> = (numbers[0]..numbers[0] + 2000).collect();
    assert_eq!(numbers, expected);
}

#[test]
fn a_fork_is_told_from_a_new_generation_and_a_new_volume() {
    for (first, second, expected) in [
        ("cluster=c", "cluster=c", ""),
        ("cluster=b", "cluster=b", ""),
        ("volume=w cluster=c", "volume=w cluster=c", ""),
        ("cluster=c", "cluster=d", "fork"),
        ("cluster=c", "volume=w", "fork"),
    ] {
        let backups: [&str; 2] = [
            &format!("2030-01-01 a {first}"),
            &format!("2030-01-02 b {second}"),
        ];
        assert_eq!(
            run(&backups, "! is_forked || echo fork"),
            expected,
            "{backups:?}"
        );
    }
}

#[test]
fn sizes_are_printed_as_restic_prints_them() {
    for (kind, bytes, expected) in [
        ("consistent", 1023_u64, "1023 B"),
        ("consistent", 1024, "1.000 KiB"),
        ("consistent", 29_769_000, "28.390 MiB"),
        ("consistent", 5 << 40, "5.000 TiB"),
        ("empty", 0, "0 B"),
        ("consistent", 0, ""),
    ] {
        let script = format!("print_table 1,a,{kind},,,2030-01-01T03:00:00,{bytes}");
        let table = run(&[], &script);
        let (_, size) = table.lines().nth(2).unwrap().split_once(kind).unwrap();
        assert_eq!(size.trim(), expected);
    }
}
