//! The targets by name.

mod apply;
mod backup_list;
mod bodies;
mod cel;
mod channel;
mod column_path;
mod compose;
mod credentials;
mod cri_log_line;
mod custom_objects;
mod definition;
mod delta;
mod dns;
mod dns_rules;
mod frugal_watch;
mod gateway_routes;
mod history;
mod htpasswd;
mod hub_messages;
mod image_archive;
mod image_documents;
mod image_layer;
mod ingress_annotations;
mod ingress_path;
mod ingress_response;
mod join;
mod mesh_frames;
mod objects;
mod overlay;
mod patch;
mod probe_answer;
mod proc_files;
mod protobuf;
mod quantity;
mod raft_messages;
mod release_index;
mod selectors;
mod silence;
mod snapshot;
mod socket_table;
mod spdy;
mod volume_messages;

/// Runs one input, and panics if it shows a fault.
pub type Target = Box<dyn FnMut(&[u8])>;

/// Does the work that all inputs share, which does not count against their time limit.
type Prepare = fn() -> Target;

/// The slowest come first, so that parallel runs end together.
pub const TARGETS: &[(&str, Prepare)] = &[
    ("objects", objects::all),
    ("pods", objects::pods),
    ("workloads", objects::workloads),
    ("custom_objects", custom_objects::prepare),
    ("backup_list", || Box::new(backup_list::run)),
    ("bodies", bodies::prepare),
    ("apply", || Box::new(apply::run)),
    ("cel", || Box::new(cel::run)),
    ("channel", || Box::new(channel::run)),
    ("column_path", || Box::new(column_path::run)),
    ("compose", || Box::new(compose::run)),
    ("credentials", || Box::new(credentials::run)),
    ("cri_log_line", || Box::new(cri_log_line::run)),
    ("definition", || Box::new(definition::run)),
    ("delta", || Box::new(delta::run)),
    ("dns", || Box::new(dns::run)),
    ("dns_rules", || Box::new(dns_rules::run)),
    ("frugal_watch", || Box::new(frugal_watch::run)),
    ("gateway_routes", || Box::new(gateway_routes::run)),
    ("history", || Box::new(history::run)),
    ("htpasswd", || Box::new(htpasswd::run)),
    ("hub_messages", || Box::new(hub_messages::run)),
    ("image_archive", || Box::new(image_archive::run)),
    ("image_documents", || Box::new(image_documents::run)),
    ("image_layer", || Box::new(image_layer::run)),
    ("ingress_annotations", || Box::new(ingress_annotations::run)),
    ("ingress_path", || Box::new(ingress_path::run)),
    ("ingress_response", || Box::new(ingress_response::run)),
    ("join", || Box::new(join::run)),
    ("mesh_frames", || Box::new(mesh_frames::run)),
    ("overlay", || Box::new(overlay::run)),
    ("patch", || Box::new(patch::run)),
    ("probe_answer", || Box::new(probe_answer::run)),
    ("proc_files", || Box::new(proc_files::run)),
    ("protobuf", || Box::new(protobuf::run)),
    ("quantity", || Box::new(quantity::run)),
    ("raft_messages", || Box::new(raft_messages::run)),
    ("release_index", || Box::new(release_index::run)),
    ("selectors", || Box::new(selectors::run)),
    ("silence", || Box::new(silence::run)),
    ("snapshot", || Box::new(snapshot::run)),
    ("socket_table", || Box::new(socket_table::run)),
    ("spdy", || Box::new(spdy::run)),
    ("volume_messages", || Box::new(volume_messages::run)),
];
