//! Images that nodes get from each other.

use crate::busybox;
use crate::common::{eventually, files_below, wait_for_output};
use crate::lab::Lab;
use std::fs;

tests![an_image_imported_on_one_node_runs_on_the_others];

/// No registry answers there.
const IMAGE: &str = "127.0.0.1:1/team/app:latest";

fn an_image_imported_on_one_node_runs_on_the_others() {
    let mut lab = Lab::cluster(1, 0);
    let agent = lab.add_node();
    // As on a small system that has no certificate authorities.
    lab.nodes[agent].environment = ["SSL_CERT_FILE", "SSL_CERT_DIR"]
        .map(|name| (name, "/missing".to_owned()))
        .into();
    let token = lab.token(&[]);
    lab.join(agent, 0, &token, "agent");
    lab.await_ready(agent);
    let [first, second] = &lab.nodes[..] else {
        unreachable!()
    };
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("app.tar");
    busybox::write_archive_named(&archive, IMAGE, "from a neighbour", 0);
    let import = [
        "image",
        "import",
        &archive.to_string_lossy(),
        "--node",
        &first.name,
    ];
    first.coracle(&import).must();
    let start = |pod: &str| {
        first.apply(&format!(
            r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{pod}"}},"spec":{{"nodeName":"{}","restartPolicy":"Never",
            "containers":[{{"name":"main","image":"{IMAGE}","command":["cat","/etc/mark"]}}]}}}}"#,
            second.name
        ));
    };

    // A card that changes bytes must not spread them.
    let layers = first.data_dir().join("images/layers");
    let mut files = files_below(&layers).into_iter();
    let mark = files.find(|file| file.ends_with("etc/mark"));
    let mark = layers.join(mark.expect("the image's file"));
    fs::write(&mark, "from a bad cardd").unwrap();
    start("damaged");
    let message = "{.status.containerStatuses[0].state.waiting.message}";
    let refused = || {
        let message = first.value("default", "pod/damaged", message);
        message.contains("is damaged: expected digest")
    };
    assert!(eventually(refused), "{}", second.log());

    fs::write(&mark, "from a neighbour").unwrap();
    start("sound");
    first.wait_for("default", "pod/sound", "{.status.phase}", "Succeeded");
    let logs = first.kubectl(&["logs", "sound"]);
    logs.must_say("from a neighbour");
    wait_for_output(
        || first.kubectl(&["describe", "pod", "sound"]),
        &[&format!("this is the image that {} has by it", first.name)],
    );
}
