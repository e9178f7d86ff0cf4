//! Requests per second, each client with a connection of its own and one request at a time.

use crate::gauge::{self, Comparison, Rows};
use crate::objects::{self, CONFIG_MAPS, DEPLOYMENTS};
use crate::server::{self, Server};
use http::Method;
use std::cell::Cell;
use std::time::{Duration, Instant};

const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(1);
const LISTED: usize = 1000;
/// Objects that each client changes in turns.
const OBJECTS_PER_CLIENT: usize = 4;
const CLIENTS_MAX: usize = 16;

/// Makes a request from the number of its client and a number that no other request has.
type Request<'a> = &'a dyn Fn(usize, usize) -> (Method, String, String);

/// Measures one kind of request on all servers, in turns.
async fn compare(
    (servers, rows): (&[Server], &mut Rows),
    (what, budget): (&str, &'static str),
    clients: usize,
    request: Request<'_>,
) {
    let mut rates = Comparison::new(server::names(servers));
    let mut costs = Comparison::new(server::names(servers));
    let requests = Cell::new(rand::random::<u32>() as usize);
    for _ in 0..ROUNDS {
        for (number, server) in servers.iter().enumerate() {
            let mut connections = Vec::new();
            for _ in 0..clients {
                connections.push(server.endpoint.connect().await);
            }
            let (first, began) = (requests.get(), Instant::now());
            let cpu = server.sum(gauge::cpu_ticks);
            let running = connections.iter_mut().enumerate();
            let running = running.map(async |(client, connection)| {
                while began.elapsed() < ROUND {
                    let (method, path, body) =
                        request(client, requests.replace(requests.get() + 1));
                    connection.send(method, &path, body).await;
                }
            });
            futures::future::join_all(running).await;
            let count = (requests.get() - first) as f64;
            rates.add(number, count / began.elapsed().as_secs_f64());
            costs.add(
                number,
                (server.sum(gauge::cpu_ticks) - cpu) * 10_000.0 / count,
            );
        }
    }
    let what = format!("{what}, {clients} at a time");
    rows.push(format!("{what}: per second"), rates.to_string(), budget);
    rows.push(
        format!("{what}: CPU time of each, µs"),
        costs.to_string(),
        "",
    );
}

pub async fn writes(servers: &[Server], rows: &mut Rows) {
    let count = CLIENTS_MAX * OBJECTS_PER_CLIENT;
    for server in servers {
        objects::create_config_maps(&server.endpoint, count).await;
        let deployment = |number| objects::deployment(&format!("app-{number}"));
        objects::create(&server.endpoint, DEPLOYMENTS, CLIENTS_MAX, deployment).await;
    }
    let update = |client: usize, number: usize| {
        let name = format!(
            "map-{}",
            client * OBJECTS_PER_CLIENT + number % OBJECTS_PER_CLIENT
        );
        let body = objects::config_map(&name, number);
        (Method::PUT, format!("{CONFIG_MAPS}/{name}"), body)
    };
    let patch = |client: usize, number: usize| {
        let body = format!(r#"{{"metadata":{{"labels":{{"version":"v{number}"}}}}}}"#);
        (Method::PATCH, format!("{DEPLOYMENTS}/app-{client}"), body)
    };
    let create = |_: usize, number: usize| {
        let body = objects::config_map(&format!("new-{number}"), number);
        (Method::POST, CONFIG_MAPS.to_owned(), body)
    };
    for (what, budget, request) in [
        (
            "update of a ConfigMap",
            "≥ 5 × upstream",
            &update as Request,
        ),
        ("patch of a Deployment", "≥ 5 × upstream", &patch),
        ("new ConfigMap", "≥ 6 × upstream", &create),
    ] {
        for clients in [1, CLIENTS_MAX] {
            compare((servers, rows), (what, budget), clients, request).await;
        }
    }
}

pub async fn reads(servers: &[Server], rows: &mut Rows) {
    for server in servers {
        objects::create_config_maps(&server.endpoint, LISTED).await;
    }
    let get = |_: usize, number: usize| {
        let path = format!("{CONFIG_MAPS}/map-{}", number % LISTED);
        (Method::GET, path, String::new())
    };
    let list = |_: usize, _: usize| (Method::GET, CONFIG_MAPS.to_owned(), String::new());
    let select = |_: usize, _: usize| {
        let path = format!("{CONFIG_MAPS}?labelSelector=app%3Dother");
        (Method::GET, path, String::new())
    };
    let budget = "≥ 15 × upstream";
    for (what, clients, request) in [
        (("GET", budget), 1, &get as Request),
        (("GET", budget), CLIENTS_MAX, &get),
        (("LIST of 1,000 ConfigMaps", "≥ 15 × upstream"), 1, &list),
        (("LIST that selects none of them", ""), 1, &select),
    ] {
        compare((servers, rows), what, clients, request).await;
    }
}
