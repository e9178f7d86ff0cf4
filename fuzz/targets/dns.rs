//! DNS queries from pods, and answers from upstream servers.

use coracle_network::catalog::{Catalog, ServiceEndpoints, View};
use coracle_network::dns::{
    CachedAnswer, Forwarder, Request, Resolvers, Server, Step, StoredAnswer, Transport, Zone,
};
use std::sync::{Arc, LazyLock};

/// Largest datagram that the server sends.
const UDP_BYTES_MAX: usize = 1232;

static SERVER: LazyLock<Server> = LazyLock::new(|| {
    let known = |name: &str, cluster_ip: &str| {
        let service = serde_json::json!({"metadata": {"namespace": "a", "name": name},
            "spec": {"clusterIP": cluster_ip, "ports": [{"name": "p", "port": 80}]}});
        let endpoints: Vec<_> = (1..=200)
            .map(|last| serde_json::json!({"addresses": [format!("10.42.0.{last}")]}))
            .collect();
        let slice = serde_json::json!({"metadata": {"namespace": "a", "name": name},
            "ports": [{"name": "p", "port": 80}], "endpoints": endpoints});
        Arc::new(ServiceEndpoints {
            service: Arc::new(serde_json::from_value(service).expect("a Service")),
            slices: [Arc::new(serde_json::from_value(slice).expect("a slice"))].into(),
        })
    };
    let view = View::new([known("b", "10.43.0.7"), known("c", "None")]);
    let zone = Zone {
        server: [10, 43, 0, 10].into(),
        ranges: Vec::new(),
    };
    let resolvers = Resolvers::new("/dev/null".into(), Vec::new());
    Server::new(
        Catalog::fixed(view),
        zone,
        Forwarder::new(resolvers, 1 << 16),
    )
});

pub fn run(bytes: &[u8]) {
    if let Step::Answer(answer) = SERVER.begin(bytes, Transport::Udp, None) {
        assert!(answer.len() <= UDP_BYTES_MAX);
    }
    let _ = SERVER.begin(bytes, Transport::Tcp, None);
    // Read the same bytes as an answer to the question in them.
    let mut question = bytes.to_vec();
    let Some([_, _, flags, _, _, _, record_counts @ ..]) = question.first_chunk_mut::<12>() else {
        return;
    };
    *flags &= 0x07;
    record_counts.fill(0);
    let Ok(request) = Request::read(&question) else {
        return;
    };
    if let Ok(stored) = StoredAnswer::read(bytes, &request.question_bytes) {
        for (age_s, bytes_max) in [(0, 512), (7, u16::MAX), (u32::MAX, 1232)] {
            let answer = stored.write(&request, age_s, bytes_max);
            assert!(answer.len() <= usize::from(bytes_max).max(request.question_bytes.len() + 12));
        }
        let answer = Arc::new(stored);
        let _ = CachedAnswer { answer, age_s: 1 }.reply();
    }
}
