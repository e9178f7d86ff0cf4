//! A webhook that keeps its requests.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

pub struct Receiver {
    pub url: String,
    /// It answers 503, and keeps nothing.
    pub is_down: Arc<AtomicBool>,
    requests: Arc<Mutex<Vec<(String, String)>>>,
}

impl Receiver {
    pub fn start(address: Ipv4Addr) -> Receiver {
        let listener = TcpListener::bind((address, 0)).unwrap();
        let receiver = Receiver {
            url: format!("http://{}", listener.local_addr().unwrap()),
            is_down: Arc::default(),
            requests: Arc::default(),
        };
        let (requests, is_down) = (receiver.requests.clone(), receiver.is_down.clone());
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mut reader = BufReader::new(&stream);
                let head: Vec<String> = (&mut reader)
                    .lines()
                    .map_while(Result::ok)
                    .take_while(|line| !line.is_empty())
                    .collect();
                let length = head
                    .iter()
                    .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                let mut body = String::new();
                if reader
                    .take(length.unwrap_or(0))
                    .read_to_string(&mut body)
                    .is_err()
                    || head.is_empty()
                {
                    continue;
                }
                let code = if is_down.load(Ordering::SeqCst) {
                    503
                } else {
                    requests.lock().unwrap().push((head[0].clone(), body));
                    200
                };
                let _ = write!(&stream, "HTTP/1.1 {code} X\r\ncontent-length: 0\r\n\r\n");
            }
        });
        receiver
    }

    /// The bodies of the requests whose first line begins like this.
    pub fn bodies(&self, start: &str) -> Vec<String> {
        let requests = self.requests.lock().unwrap();
        requests
            .iter()
            .filter(|(line, _)| line.starts_with(start))
            .map(|(_, body)| body.clone())
            .collect()
    }

    /// The JSON messages so far.
    pub fn messages(&self) -> Vec<serde_json::Value> {
        self.bodies("POST")
            .iter()
            .map(|body| serde_json::from_str(body).unwrap())
            .collect()
    }

    pub fn states(&self) -> Vec<String> {
        self.messages()
            .iter()
            .map(|message| message["state"].as_str().unwrap().to_owned())
            .collect()
    }
}
