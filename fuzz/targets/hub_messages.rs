//! What a site and its hub send each other, and the hub's address.

use coracle_hub::channel::messages::{Answer, Request};
use coracle_hub::protocol::{Hello, HubAddress, SiteMessage, Standing, frames};
use coracle_hub::proxy::DiscoveryCheck;
use coracle_hub::{OpenError, StreamKind, site_name};
use coracle_hub_api::report::Report;
use coracle_object::names::check_label;
use futures::FutureExt;
use serde::de::DeserializeOwned;

fn read<T: DeserializeOwned>(mut bytes: &[u8]) -> Option<T> {
    frames::read(&mut bytes).now_or_never()?.ok()
}

pub fn run(bytes: &[u8]) {
    check_frame(bytes);
    check_frame(&[&(bytes.len() as u16).to_be_bytes(), bytes].concat());

    let _ = DiscoveryCheck::of("/apis")
        .expect("a discovery path")
        .read(bytes);
    if let Ok(address) = String::from_utf8_lossy(bytes).parse::<HubAddress>() {
        assert_eq!(address.to_string().parse(), Ok(address));
    }
}

fn check_frame(frame: &[u8]) {
    if let Some(succession) = read::<Standing>(frame).and_then(|standing| standing.succession) {
        let _ = succession.statement();
    }
    let _ = read::<StreamKind>(frame);
    let _ = read::<Request>(frame);
    let _ = read::<Answer>(frame);
    let _ = read::<Result<(), OpenError>>(frame);
    if let Some(hello) = read::<Hello>(frame) {
        assert_eq!(check_label(&site_name(&hello.name)), Ok(()));
    }

    // A report that changes when it is stored would be written again and again.
    if let Some(report) = read::<SiteMessage>(frame).and_then(|message| message.report) {
        let stored = report.sanitized();
        let frame = frames::encode(&stored).expect("a bounded report");
        assert_eq!(read::<Report>(&frame), Some(stored));
    }
}
