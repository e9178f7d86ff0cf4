//! Attaches the device filter, a BPF program, to a cgroup v2.

use crate::spec::devices;
use coracle_bpf::{self as bpf, ProgramType};
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

/// Allows processes in `cgroup` (a directory) only the default devices and `own`. The filter lasts as long as the
/// cgroup.
pub fn attach(cgroup: &Path, own: &[devices::Node]) -> io::Result<()> {
    let directory = std::fs::File::open(cgroup)?;
    let rules: Vec<_> = devices::DEFAULT_RULES
        .into_iter()
        .chain(own.iter().map(devices::Node::rule))
        .collect();
    let program = bpf::load(ProgramType::CgroupDevice, &devices::build_program(&rules))?;
    bpf::attach_to_cgroup(directory.as_fd(), program.as_fd())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    /// Also works with a cgroup v2 hierarchy beside v1 ones.
    #[test]
    #[ignore = "needs cgroup2 and bpf"]
    fn only_default_and_own_devices_can_be_opened() {
        let root = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"]
            .into_iter()
            .map(Path::new)
            .find(|root| root.join("cgroup.subtree_control").exists());
        let root = root.expect("a cgroup v2");
        let cgroup = root.join(format!("coracle-device-test-{}", std::process::id()));
        std::fs::create_dir(&cgroup).unwrap();
        let kernel_log = devices::Node {
            path: "/dev/kmsg".into(),
            kind: devices::Kind::Character,
            major: 1,
            minor: 11,
            mode: 0o600,
            uid: 0,
            gid: 0,
            access: devices::MKNOD | devices::READ | devices::WRITE,
        };
        let guarded = attach(&cgroup, &[kernel_log]);
        let script = format!(
            "echo $$ > {}/cgroup.procs; head -c1 /dev/zero > /dev/null && echo zero; \
             rm -f $1; mknod $1 c 1 11; (: > $1) && echo own; rm $1; mknod $1 c 1 1 && echo made; (: < $1) && echo opened",
            cgroup.display()
        );
        // `/tmp` is often mounted without devices.
        let node = Path::new("/dev").join(format!("coracle-device-{}", std::process::id()));
        let ran = Command::new("sh")
            .args(["-c", &script, "sh"])
            .arg(&node)
            .output()
            .unwrap();
        let _ = std::fs::remove_file(&node);
        let emptied = (0..1000).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(1));
            std::fs::remove_dir(&cgroup).is_ok()
        });
        assert!(emptied, "{} stays", cgroup.display());
        guarded.unwrap();
        assert_eq!(String::from_utf8_lossy(&ran.stdout), "zero\nown\nmade\n");
    }
}
