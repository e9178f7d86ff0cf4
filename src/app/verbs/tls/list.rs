//! `coracle tls ls`.

use coracle_certificates::store;
use coracle_client::Client;
use coracle_ingress_rules::issuance::Entry;
use coracle_kubectl::print::document;
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::TableArgs;
use jiff::Timestamp;

const COLUMNS: [&str; 6] = [
    "SECRET",
    "STATE",
    "ISSUER",
    "EXPIRES",
    "NEXT-ORDER",
    "HOSTS",
];

pub async fn print(client: &Client, table: TableArgs) -> Result<(), anyhow::Error> {
    let report = store::report(client).await?;
    match &report {
        None if super::load(client).await?.is_off() => {
            eprintln!("Coracle issues no certificates: {}.", super::OFF);
        }
        None => eprintln!(
            "The leader has not reported yet. If that lasts, run `coracle status`, and upgrade all servers."
        ),
        Some(report) if report.secrets.is_empty() => eprintln!(
            "No Ingress or Gateway of the built-in ingress (`coracle up --ingress`) names a TLS Secret."
        ),
        Some(_) => {}
    }

    let report = report.unwrap_or_default();
    if table.is_json() {
        print!("{}", document::json(&serde_json::to_value(&report)?)?);
        return Ok(());
    }

    let head = (table.has_headers() && !report.secrets.is_empty())
        .then(|| COLUMNS.map(str::to_owned).to_vec());
    let rows: Vec<_> = head
        .into_iter()
        .chain(report.secrets.iter().map(|(id, entry)| row(id, entry)))
        .collect();
    print!("{}", render(&rows, &mut Vec::new()));

    for (id, entry) in &report.secrets {
        if table.has_headers() && !entry.reason.is_empty() {
            println!(
                "\n{id}: {}\n  To change that, {}.",
                entry.reason, entry.advice
            );
        }
    }
    Ok(())
}

fn row(id: &str, entry: &Entry) -> Vec<String> {
    let time = |seconds: Option<i64>| {
        let time = seconds.and_then(|seconds| Timestamp::from_second(seconds).ok());
        time.map_or_default(|time| time.to_string())
    };
    let cells = [
        id.to_owned(),
        format!("{:?}", entry.state),
        entry.issuer.clone(),
        time(entry.expires),
        time(entry.next_attempt),
        entry.hosts.join(","),
    ];
    cells
        .map(|cell| {
            if cell.is_empty() {
                "-".to_owned()
            } else {
                cell
            }
        })
        .to_vec()
}
