//! restic's list of snapshots, which anybody with the repository's password can fill.

use coracle_backups::chain::{Chain, shorten};
use coracle_backups::forks::{Authority, Origin, Source};
use coracle_backups::retention::{Policy, expired};

pub fn run(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let Ok(chain) = Chain::parse(&text, "") else {
        return;
    };
    if let Ok(short) = shorten(&text) {
        let again = Chain::parse(&short, "").expect("a short list is a list");
        assert_eq!(again.next_number(), chain.next_number());
    }

    let source = Source {
        volume: "pvc-1".to_owned(),
        origin: Origin::Filled,
        cluster: Some("c".to_owned()),
        authority: Authority::Full,
    };
    let policy = Policy::parse(["--keep-last=1", "--keep-weekly=2"]).expect("a policy");
    let removed = expired(&chain, &source, policy);
    assert!(
        chain
            .newest_good()
            .is_none_or(|newest| removed.iter().all(|backup| !std::ptr::eq(*backup, newest)))
    );
}
