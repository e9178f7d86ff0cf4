//! Tables and properties of the chain, forks and retention.

use crate::chain::{Backup, Chain};
use crate::forks::{self, Authority, NoLatest, Origin, Refusal, Source};
use crate::retention::{Policy, expired};
use crate::table::{size, table};
use jiff::ToSpan;
use jiff::civil::date;
use proptest::prelude::*;
use serde_json::{Value, json};

/// Each backup is its date, its ID and its tags. It is a good one of the volume `v`, unless they say otherwise.
fn chain(backups: &[impl AsRef<str>], lineage: &str) -> Chain {
    let snapshots = backups.iter().map(|backup| {
        let words: Vec<&str> = backup.as_ref().split_whitespace().collect();
        let tags = [&["consistent", "volume=v"], &words[2..]].concat();
        json!({"time": format!("{}T03:00:00.5Z", words[0]), "id": words[1], "tags": tags})
    });
    Chain::parse(&snapshots.collect::<Value>().to_string(), lineage).unwrap()
}

fn source(cluster: &str) -> Source {
    Source {
        volume: "v".to_owned(),
        origin: Origin::Unknown,
        cluster: Some(cluster.to_owned()),
        authority: Authority::Full,
    }
}

fn ids<'a>(backups: impl IntoIterator<Item = &'a Backup>) -> String {
    let ids: Vec<&str> = backups.into_iter().map(Backup::short_id).collect();
    ids.join(" ")
}

fn keep_last(last: u32) -> Policy {
    Policy {
        last,
        ..Policy::default()
    }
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
        assert_eq!(ids(chain(&backups, "").backups()), "a b c", "{backups:?}");
    }
}

#[test]
fn drafts_and_backups_without_files_are_not_good() {
    let list = json!([
        {"summary": {"total_files_processed": 1}, "tags": ["consistent"], "time": "2030-01-01T04:00:00+01:00", "id": "a"},
        {"summary": {"total_files_processed": 0}, "tags": ["consistent"], "time": "2030-01-02T03:00:00Z", "id": "b"},
        {"tags": ["draft"], "time": "2030-01-03T03:00:00Z", "id": "c"},
        {"time": "2030-01-04T03:00:00Z", "id": "d"},
    ]);
    let chain = Chain::parse(&list.to_string(), "").unwrap();
    let short = crate::chain::shorten(&list.to_string()).unwrap();
    assert_eq!(Chain::parse(&short, "").unwrap().backups(), chain.backups());
    assert_eq!(ids(chain.backups()), "a b");
    assert_eq!(ids(chain.newest_good()), "a");
    assert_eq!(ids(chain.find("c")), "c");
    assert!(
        table(chain.backups()).contains("\na  2030-01-01 03:00:00  coracle  consistent  0 B\n")
    );

    assert!(Chain::parse("null", "").unwrap().backups().is_empty());
    assert!(Chain::parse(r#"[{"id": "a"}]"#, "").is_err());
}

#[test]
fn a_branch_counts_only_for_its_own_lineage() {
    let backups = [
        "2030-01-01 a number=1 cluster=c",
        "2030-01-02 b number=2 cluster=c.one branch-consistent",
        "2030-01-03 d number=3 cluster=c.one branch-consistent",
    ];
    for (cluster, lineage, expected) in [
        ("c", "", ["a", "d", ""]),
        ("c.one", "one", ["d", "", "b a"]),
        ("c.two", "one two", ["d", "", "b a"]),
    ] {
        let chain = chain(&backups, lineage);
        let expired = expired(&chain, &source(cluster), keep_last(1));
        let found = [
            ids(chain.newest_good()),
            ids(chain.foreign_head()),
            ids(expired),
        ];
        assert_eq!(found, expected, "{cluster}");
    }

    let original = chain(&backups, "");
    assert_eq!(ids(forks::latest(&original, Some("c"), false)), "a");
    let in_new_cluster = forks::latest(&original, Some("new"), false);
    assert!(matches!(in_new_cluster, Err(NoLatest::NewerBranch { .. })));

    // The original has lived on, so the branch was a rehearsal's, and ends.
    let later = [&backups[..], &["2030-01-04 e number=2 cluster=c"]].concat();
    assert_eq!(ids(forks::latest(&chain(&later, ""), None, false)), "e");
}

#[test]
fn a_rehearsal_writes_only_to_a_repository_of_its_own() {
    let rehearsal = Source {
        authority: Authority::Rehearsal,
        ..source("c.one")
    };
    for (tags, is_allowed) in [
        (["cluster=c.one", "cluster=c.one"], true),
        (["cluster=c", "cluster=c"], false),
        (["cluster=c", "cluster=c.one"], false),
        (["cluster=c.one branch-consistent"; 2], false),
    ] {
        let backups = tags.map(|tags| format!("2030-01-01 a {tags}"));
        let refusal = rehearsal.permit(&chain(&backups, "one"), true).err();
        assert_eq!(refusal, (!is_allowed).then_some(Refusal::Unconfirmed));
    }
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
        ("2030-01-01 2030-01-02 2030-02-01 2030-03-01", other, "last=2", "1"),
        ("2030-01-01 2030-01-02 2030-01-03 2031-01-04", other, "last=2", ""),
        ("2030-01-01 2030-02-01 2030-03-01 2030-04-01", other, "last=12", ""),
        ("2030-01-01 2030-02-01 2030-03-01 2030-04-01", "cluster=earlier", "last=12", ""),
        ("2030-01-01 2030-01-02 2030-01-03 2030-01-04", "cluster=earlier", "last=3", "1"),
    ];
    for (dates, tag, policy, expected) in table {
        let backup = |(date, number): (&str, u8)| {
            let tag = if number < 3 { tag } else { "" };
            format!("{date} {number} number={number} cluster=c {tag}")
        };
        let backups: Vec<String> = dates.split(' ').zip(1..).map(backup).collect();
        let policy = Policy::parse([format!("--keep-{policy}").as_str()]).unwrap();

        let chain = chain(&backups, "");
        let expired = expired(&chain, &source("c"), policy);
        assert_eq!(ids(expired), expected, "{dates} {policy:?}");
    }
}

#[test]
fn the_other_side_of_a_fork_keeps_its_recent_backups() {
    let backups = [
        "2030-01-01 a number=1 cluster=c",
        "2030-01-02 b number=2 cluster=d",
        "2030-01-03 e number=3 cluster=d",
        "2030-01-04 f number=4 cluster=c",
    ];
    let chain = chain(&backups, "");
    assert_eq!(ids(expired(&chain, &source("c"), keep_last(1))), "a");
}

#[test]
fn options_that_only_restic_knows_are_no_policy() {
    for options in [
        "",
        "--keep-last=3 --keep-within=1y",
        "--keep-last 3",
        "--keep-last=-1",
    ] {
        assert_eq!(Policy::parse(options.split_whitespace()), None, "{options}");
    }
}

#[test]
fn a_fork_is_told_from_a_new_generation_and_a_new_volume() {
    for (first, second, expected) in [
        ("cluster=c", "cluster=c", "intact"),
        ("cluster=b", "cluster=b", "intact"),
        ("cluster=c", "volume=v+replaced cluster=c", "intact"),
        ("volume=w cluster=c", "volume=w cluster=c", "new-volume"),
        ("cluster=c", "cluster=d", "fork"),
        ("cluster=c", "volume=w", "fork"),
    ] {
        let backups = [
            format!("2030-01-01 a {first}"),
            format!("2030-01-02 b {second}"),
        ];
        let chain = chain(&backups, "");
        assert_eq!(source("c").verdict(&chain, true), expected, "{backups:?}");
        assert_ne!(source("c").verdict(&chain, false), "new-volume");
        assert_eq!(
            source("c").permit(&chain, false).is_ok(),
            expected == "intact"
        );
    }
}

#[test]
fn sizes_are_printed_as_restic_prints_them() {
    for (bytes, expected) in [
        (1023, "1023 B"),
        (1024, "1.000 KiB"),
        (29_769_000, "28.390 MiB"),
        (5 << 40, "5.000 TiB"),
    ] {
        assert_eq!(size(bytes), expected);
    }
}

fn policies() -> impl Strategy<Value = Policy> {
    [0..6_u32, 0..6, 0..6, 0..6].prop_map(|[last, daily, weekly, monthly]| Policy {
        last,
        daily,
        weekly,
        monthly,
    })
}

/// Numbered backups, whose clock may jump in both directions. Each has one of `tags`.
fn histories(tags: &'static [&'static str]) -> impl Strategy<Value = Vec<String>> {
    let step = prop_oneof![8 => 0..3, 3 => 3..40, 1 => -400..400];
    prop::collection::vec((step, prop::sample::select(tags)), 1..50).prop_map(|steps| {
        let mut day = date(2030, 1, 1);
        let backup = |((days, tag), number): ((i32, &str), u32)| {
            day += days.days();
            format!("{day} {number} number={number} cluster=c {tag}")
        };
        steps.into_iter().zip(1..).map(backup).collect()
    })
}

proptest! {
    #[test]
    fn the_last_good_backups_stay_whoever_has_made_them(
        backups in histories(&["", "", "volume=w", "cluster=d", "empty"]),
        policy in policies(),
    ) {
        let chain = chain(&backups, "");
        let expired = expired(&chain, &source("c"), policy);
        let good = chain.backups().iter().rev().filter(|backup| backup.is_good());
        for wanted in good.take(policy.last.max(1) as usize) {
            prop_assert!(!expired.contains(&wanted), "{wanted:?}");
        }
        prop_assert!(expired.iter().all(|backup| backup.is_good()));
    }

    #[test]
    fn a_new_generation_changes_no_retention(backups in histories(&[""]), policy in policies(), earlier in 0..50_usize) {
        let mut restored = backups.clone();
        for backup in restored.iter_mut().take(earlier) {
            *backup += " cluster=earlier";
        }
        let goes = |backups: &[String]| ids(expired(&chain(backups, ""), &source("c"), policy));
        prop_assert_eq!(goes(&restored), goes(&backups));
    }

    /// Otherwise each backup would begin by removing some.
    #[test]
    fn a_second_retention_removes_nothing(mut backups in histories(&[""]), policy in policies()) {
        let goes = |backups: &[String]| ids(expired(&chain(backups, ""), &source("c"), policy));
        let first = goes(&backups);
        backups.retain(|backup| !first.split(' ').any(|id| backup.split(' ').nth(1) == Some(id)));
        prop_assert_eq!(goes(&backups), "");
    }

    #[test]
    fn the_order_of_restics_list_does_not_matter(backups in histories(&["", "empty"])) {
        let reversed: Vec<&String> = backups.iter().rev().collect();
        let expected: Vec<String> = (1..=backups.len()).map(|number| number.to_string()).collect();
        prop_assert_eq!(ids(chain(&reversed, "").backups()), expected.join(" "));
    }

    #[test]
    fn no_tag_breaks_the_chain(tags in prop::collection::vec("(number=|after=|cluster=|branch-consistent)\\PC{0,22}", 0..6)) {
        let list = json!([{"id": "ä", "time": "2030-01-01T00:00:00Z", "tags": ([tags, vec!["consistent".to_owned()]].concat())}]);
        let chain = Chain::parse(&list.to_string(), "").unwrap();
        prop_assert!(chain.find("ä").is_some() && chain.next_number() > 0);
    }
}
