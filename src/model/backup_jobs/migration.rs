//! Recognises what earlier releases have stored in the templates of backups, so that the leader can replace it.

/// The steps' scripts before they had a first line that marks them as Coracle's.
pub const UNMARKED_SCRIPTS: [&str; 3] = [
    r#"printf %s "$CERTIFICATES" > /cache/ca.pem
[ -z "$MAY_CREATE" ] || timeout 120 restic init || true
timeout 120 restic cat config > /dev/null
restic unlock
restic backup --host coracle --tag draft --no-scan /data || [ $? = 3 ]"#,
    r#"printf %s "$CERTIFICATES" > /cache/ca.pem
exec restic backup --host coracle --tag consistent --no-scan /data"#,
    r#"printf %s "$CERTIFICATES" > /cache/ca.pem
restic forget --quiet --retry-lock 10m --tag draft --unsafe-allow-remove-all
restic forget --quiet --retry-lock 10m --tag consistent --prune "$@"
restic snapshots --compact --latest 1"#,
];

/// Those of the failure policies before today's.
pub const FORMER_EXIT_CODES: [&[i32]; 2] = [&[20, 21, 22], &[20, 21, 22, 23, 24]];
