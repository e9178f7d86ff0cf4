//! The servers that are compared: this binary first, then its peers.

use crate::common::{TestNode, files_below};
use crate::connection::Endpoint;
use crate::gauge::builds::{BUILDS, Build};
use crate::upstream::Upstream;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

pub struct Server {
    pub name: &'static str,
    pub endpoint: Endpoint,
    processes: Processes,
}

enum Processes {
    Coracle(Box<TestNode>),
    Upstream(Upstream),
}

impl Server {
    /// Nodes are started and dropped outside of `runtime`, because they use one of their own.
    pub fn start_all(runtime: &tokio::runtime::Runtime) -> Vec<Server> {
        let mut servers: Vec<Server> = BUILDS.iter().map(Server::coracle).collect();
        let upstream = runtime.block_on(Upstream::start(&servers[0].endpoint));
        if let Some((upstream, endpoint)) = upstream {
            servers.push(Server {
                name: "upstream",
                endpoint,
                processes: Processes::Upstream(upstream),
            });
        }
        servers
    }

    fn coracle(build: &'static Build) -> Server {
        let mut node = TestNode::prepare();
        if let Some(binary) = &build.binary {
            node.binary = Some(binary.clone());
            let listen = format!("--kubelet-listen=127.0.0.1:{}", node.kubelet_port);
            node.options.push(listen);
        }
        node.up();
        Server {
            name: &build.name,
            endpoint: Endpoint::from_kubeconfig(&node.kubeconfig(), node.port),
            processes: Processes::Coracle(Box::new(node)),
        }
    }

    /// Makes the server run pods of the image in `archive`. Returns whether it can.
    pub fn prepare_pods(&mut self, archive: &Path) -> bool {
        match &mut self.processes {
            Processes::Coracle(node) => {
                node.coracle(&["image", "import", &archive.to_string_lossy()])
                    .must();
                true
            }
            Processes::Upstream(upstream) => upstream.start_node(archive),
        }
    }

    /// The sum of a figure over the server's processes.
    pub fn sum(&self, figure: fn(u32) -> u64) -> f64 {
        let pids = match &self.processes {
            Processes::Coracle(node) => vec![node.pid()],
            Processes::Upstream(upstream) => upstream.pids(),
        };
        pids.into_iter().map(figure).sum::<u64>() as f64
    }

    /// Disk space of the server's data.
    pub fn disk_bytes(&self) -> f64 {
        let dir = match &self.processes {
            Processes::Coracle(node) => node.data_dir().join("store"),
            Processes::Upstream(upstream) => upstream.data_dir(),
        };
        let files = files_below(&dir).into_iter();
        let files = files.filter_map(|file| dir.join(file).metadata().ok());
        files.map(|file| file.blocks() * 512).sum::<u64>() as f64
    }
}

pub fn names(servers: &[Server]) -> Vec<&'static str> {
    servers.iter().map(|server| server.name).collect()
}
