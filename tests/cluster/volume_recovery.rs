//! Replicated volumes with rotten, older and stalled cards, and with nodes that are removed.

use crate::common::{eventually, power::power_off, run, seen};
use crate::lab::Lab;
use crate::volumes::Site;
use std::path::Path;
use std::process::Command;

tests![a_worse_copy_never_replaces_a_better_one];

fn signal(site: &Site, node: usize, signal: &str) {
    let directory = site.directory(node);
    run(Command::new("pkill").args([signal, "-f"]).arg(directory)).must();
}

fn copy_files(from: &Path, to: &Path) {
    run(Command::new("cp").arg("-aT").args([from, to])).must();
}

/// Takes an image of the primary's copy, lets the pod write on, cuts the power of both boards, and puts the image back.
fn go_back_in_time(site: &mut Site) {
    let image = tempfile::tempdir().unwrap();
    site.await_rows_on(1);
    signal(site, 1, "-STOP");
    copy_files(&site.directory(1), image.path());
    signal(site, 1, "-CONT");
    site.await_rows_on(1);
    site.await_rows_on(1);

    for node in [1, 2] {
        site.lab.nodes[node].stop();
    }
    for node in [1, 2] {
        power_off(&site.lab.nodes[node]);
    }
    copy_files(image.path(), &site.directory(1));
}

fn a_worse_copy_never_replaces_a_better_one() {
    let mut site = Site::start(Lab::cluster(1, 2));

    // A block rots seconds after it was written, and is read from the card.
    let write = "yes busy | dd of=/v/file bs=4096 count=1 iflag=fullblock conv=fsync";
    let shell = |site: &Site, line| {
        site.node()
            .kubectl(&["exec", "db-0", "--", "sh", "-c", line])
    };
    shell(&site, write).must();
    let image = std::fs::read(site.directory(1).join("data")).unwrap();
    let block = image
        .chunks(4096)
        .position(|block| block.starts_with(b"busy\nbusy"));
    site.rot(1, block.unwrap() * 4096);
    let read = shell(&site, "dd if=/v/file bs=4096 iflag=direct | head -n 1").must();
    assert_eq!(read.stdout, "busy\n");

    // The other copy is there when the older card starts, so no row is lost.
    go_back_in_time(&mut site);
    site.lab.nodes[2].up_unready();
    let directory = site.directory(2);
    assert!(eventually(|| run(Command::new("pgrep")
        .arg("-f")
        .arg(&directory))
    .stdout
    .contains('\n')));
    site.lab.nodes[1].up_unready();
    site.await_rows_on(1);
    site.await_current(&[1, 2]);

    // The primary's process stalls.
    site.await_rows_on(1);
    site.kubectl(&format!("cordon {}", site.name(2)));
    signal(&site, 1, "-STOP");
    assert!(eventually(|| site.lab.nodes[1]
        .log()
        .contains("its process or its disk does not answer")));
    site.await_rows_on(1);
    site.await_current(&[1, 2]);

    // The other copy is away, so the volume goes on without the last rows. They are kept.
    go_back_in_time(&mut site);
    let last_row = site.synced().last().unwrap().1;
    let before = site.synced().len();
    site.lab.nodes[1].up_unready();
    assert!(eventually(|| site.synced().len() > before));
    site.lab.nodes[2].up_unready();
    site.await_status("have acknowledged writes that the volume");
    site.await_current(&[1, 2]);
    let keeper = site.name(2);
    let remove = site.node().coracle(&["node", "remove", keeper]);
    remove.must_fail_with("keeps the copy");

    let status = site.node().coracle(&["status"]).stdout;
    let advice = status.split('`').find(|part| part.contains("volume adopt"));
    let advice = advice.unwrap().replace("NAME", "saved");
    let command: Vec<&str> = advice.split_whitespace().skip(1).collect();
    site.node().coracle(&command).must();
    site.node().apply(&format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: saved}}, spec: {{nodeName: {keeper}, restartPolicy: Never,
          volumes: [{{name: v, persistentVolumeClaim: {{claimName: saved}}}}],
          containers: [{{name: main, image: 'test.local/busybox:1', volumeMounts: [{{name: v, mountPath: /v}}],
            command: [grep, -x, '{last_row}', /v/db/rows]}}]}}}}"
    ));
    site.node()
        .wait_for("default", "pod/saved", "{.status.phase}", "Succeeded");
    assert!(eventually(|| !seen(
        site.node().coracle(&["status"]).stdout
    )
    .contains("VolumeDiverged")));

    // Nothing is written any more, and the nodes are removed one after the other.
    site.kubectl("delete pod/saved pvc/saved statefulset/db");
    assert!(eventually(
        || seen(site.record()).is_some_and(|record| !record.is_mounted)
    ));
    site.node()
        .coracle(&["node", "remove", site.name(2)])
        .must();
    let remove = site.node().coracle(&["node", "remove", site.name(1)]);
    remove.must_fail_with("no current copy but that on");
    site.await_current(&[1]);
}
