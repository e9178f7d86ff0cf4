//! What a change costs when a thousand clients watch its kind.

use crate::gauge::{self, Comparison, Rows};
use crate::objects::{self, CONFIG_MAPS};
use crate::server::{self, Server};
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::time::Instant;

const CONNECTIONS: usize = 20;
const WATCHES_EACH: usize = 50;
const CHANGES: usize = 50;
const ROUNDS: usize = 3;

pub async fn run(servers: &[Server], rows: &mut Rows) {
    let mut rates = Comparison::new(server::names(servers));
    let mut costs = Comparison::new(server::names(servers));
    let mut watches = Vec::new();
    for server in servers {
        objects::create_config_maps(&server.endpoint, 1).await;
        let path = format!(
            "{CONFIG_MAPS}?watch=1&resourceVersion=0&timeoutSeconds=90&labelSelector=app%3Dbench"
        );
        let mut own = Vec::new();
        for _ in 0..CONNECTIONS {
            own.extend(server.endpoint.watches(&path, WATCHES_EACH).await);
        }
        receive(&mut own).await;
        watches.push(own);
    }
    for round in 0..ROUNDS {
        for (number, (server, watches)) in servers.iter().zip(&mut watches).enumerate() {
            let mut writer = server.endpoint.connect().await;
            let (began, cpu) = (Instant::now(), server.sum(gauge::cpu_ticks));
            for change in 1..=CHANGES {
                let body = objects::config_map("map-0", round * CHANGES + change);
                writer
                    .send(Method::PUT, &format!("{CONFIG_MAPS}/map-0"), body)
                    .await;
                receive(watches).await;
            }
            let events = (CHANGES * watches.len()) as f64;
            rates.add(number, events / began.elapsed().as_secs_f64());
            costs.add(
                number,
                (server.sum(gauge::cpu_ticks) - cpu) * 10_000.0 / events,
            );
        }
    }
    let what = "1,000 watches with a label selector";
    rows.push(format!("{what}: events per second"), rates.to_string(), "");
    rows.push(
        format!("{what}: CPU time of each event, µs"),
        costs.to_string(),
        "",
    );
}

/// Waits for the next event of each watch. An event is a line.
async fn receive(watches: &mut [Incoming]) {
    for body in watches {
        loop {
            let frame = body.frame().await.expect("the watch ended").unwrap();
            if frame.data_ref().is_some_and(|data| data.ends_with(b"\n")) {
                break;
            }
        }
    }
}
