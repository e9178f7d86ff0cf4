//! `coracle snapshot restore`.

use crate::admin::up::{node_args, node_name};
use anyhow::Context;
use coracle_kubectl::Outcome;
use coracle_node::data_dir::format;
use coracle_node::generation::{RestorePlan, RestorePurpose, save_store};
use coracle_node::{Revocations, SnapshotAccess};
use coracle_snapshots::{Amendments, Passphrase, SnapshotHeader};
use coracle_store::StdDisk;
use coracle_store::encryption_keys::EncryptionKeys;
use coracle_store::key_encryption_key::KeyEncryptionKey;
use jiff::Timestamp;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const WARNING: &str = "\
Warning: a snapshot does not know what was removed or revoked after it. The restored cluster accepts every kubeconfig and node certificate of \
the snapshot's certificate authority, also those of witnesses and of nodes that joined later.
";
const IN_PLACE: &str =
    "the snapshot's store is in place, and the node's next start completes the restore";
const REMEDY: &str = "\
If a board was lost since, repeat this command before you start the node, with --force and:
  --stolen NODE     to remove a node of the snapshot
  --new-authority   to accept no node, kubeconfig or token of the old cluster
";

#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// Snapshot file.
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// File whose first line is the passphrase of an encrypted snapshot. One that a node has encrypted with its key
    /// needs --secrets-key instead.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    #[command(flatten)]
    options: RestoreOptions,
    /// Only verify the whole file and list its nodes and join tokens; restore nothing.
    #[arg(long, conflicts_with_all = ["force", "profile", "stolen", "revoke_tokens", "new_authority", "confirm", "rehearsal"])]
    check: bool,
}

#[derive(Debug, clap::Args)]
pub struct RestoreOptions {
    /// If the directory already has a store, move it to a backup in the directory instead of failing.
    #[arg(long)]
    pub force: bool,
    /// Firmware profile [default: the one for this board].
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Remove this node of the snapshot, with its pods and the join token that it used; may be repeated. For a server
    /// this includes --new-authority.
    #[arg(long, value_name = "NODE")]
    stolen: Vec<String>,
    /// Revoke all join tokens of the snapshot, because it does not know which were used or revoked since.
    /// `--revoke-tokens=false` keeps them.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", action = clap::ArgAction::Set)]
    revoke_tokens: bool,
    /// Replace the cluster's certificate authority and the key that signs service account tokens. No node, kubeconfig or
    /// token of the old cluster is accepted.
    #[arg(long)]
    new_authority: bool,
    /// The original cluster is lost, and this one replaces it. A board that is not one of its servers needs this or
    /// --rehearsal.
    #[arg(long)]
    pub confirm: bool,
    /// The original cluster lives. This one announces no addresses, and makes no backups or alerts.
    #[arg(long, conflicts_with = "confirm")]
    pub rehearsal: bool,
}

/// What a restore has left for its command to say.
pub struct Restored {
    access: SnapshotAccess,
    is_rehearsal: bool,
}

pub async fn run(args: RestoreArgs, data_dir: &Path) -> Outcome {
    let passphrase = super::passphrase(args.passphrase_file.as_deref())?;
    if args.check {
        let (head, objects, access) = inspect(&args.path, passphrase.as_ref(), &[])?;
        println!(
            "{} is intact: {objects} objects at revision {}",
            args.path.display(),
            head.revision
        );
        let condition = ", only with --revoke-tokens=false";
        print!("{}", access_list(&access, Timestamp::now(), condition));
    } else {
        let passphrase = passphrase.as_ref();
        let restored = restore(&args.path, passphrase, args.options, data_dir, async |_| {
            Ok(())
        });
        print_next_steps(&restored.await?);
    }
    Ok(ExitCode::SUCCESS)
}

/// Verifies the whole file, and counts its objects.
fn inspect(
    path: &Path,
    passphrase: Option<&Passphrase>,
    stolen: &[String],
) -> Result<(SnapshotHeader, u64, SnapshotAccess), anyhow::Error> {
    let mut access = SnapshotAccess::default();
    let (head, objects) =
        coracle_snapshots::inspect(path, passphrase, |key, json| access.add(key, json, stolen))?;
    anyhow::ensure!(
        passphrase.is_none() || head.encryption.is_some(),
        "{}: the snapshot is not encrypted, so the passphrase proves nothing about it; to use it anyway, leave out --passphrase-file",
        path.display()
    );
    Ok((head, objects, access))
}

/// Gives the stopped node the snapshot's store, with the changes that `amend` adds. That runs after all checks.
pub async fn restore(
    path: &Path,
    passphrase: Option<&Passphrase>,
    args: RestoreOptions,
    data_dir: &Path,
    amend: impl AsyncFnOnce(&mut Amendments<'_>) -> Result<(), anyhow::Error>,
) -> Result<Restored, anyhow::Error> {
    let _mark = StartMark::leave(data_dir);
    let (head, _, mut access) = inspect(path, passphrase, &args.stolen)?;
    let profile = node_args::profile(args.profile.as_deref())?;
    let revocations = Revocations {
        stolen: args.stolen,
        join_tokens: args.revoke_tokens,
        authority: args.new_authority,
    };
    coracle_host::wait_until_unlocked(data_dir);
    format::check(data_dir)?;
    check_secrets_key(data_dir)?;
    let purpose = match (args.confirm, args.rehearsal) {
        (true, _) => Some(RestorePurpose::Replacement),
        (_, true) => Some(RestorePurpose::Rehearsal),
        _ => None,
    };
    let plan = RestorePlan::new(data_dir, &head, &access, purpose)?;
    let had_tokens = !access.tokens.is_empty();
    let amendments = access.revoke(&revocations, data_dir)?;
    anyhow::ensure!(
        revocations.join_tokens || !access.has_new_authority,
        "nothing was restored: no join token works with a new certificate authority; leave out --revoke-tokens=false"
    );
    let mut amendments = plan.amend(amendments, &access);
    amend(&mut amendments).await?;
    coracle_node::data_dir::private_directory::make_private(data_dir)?;
    let restored = coracle_snapshots::restore(
        path,
        passphrase,
        data_dir,
        args.force,
        &profile.store,
        Timestamp::now(),
        amendments,
    )
    .await
    .map_err(|error| plan.explain(error.into()))?;
    // Until the commit, the node's next start would repeat this. A store that cannot be read may be the reason for the restore.
    let _lock = coracle_host::lock_directory(data_dir).context(IN_PLACE)?;
    let undo = match &restored.aside {
        Some(aside) => save_store(data_dir, aside, &profile.store).await,
        None => Ok(None),
    };
    plan.commit().context(IN_PLACE)?;
    node_name::reclaim(access.nodes.keys(), data_dir, Path::new("/"))
        .context("the snapshot is restored, but this board's earlier name cannot be stored")?;

    println!(
        "Restored {} objects from {} into {}; the cluster continues at revision {}.",
        restored.objects,
        restored.head.created.strftime("%Y-%m-%dT%H:%M:%SZ"),
        data_dir.display(),
        restored.revision
    );
    if let Some(aside) = restored.aside {
        println!("The previous store is kept in {}.", aside.display());
    }
    match undo {
        Ok(Some(path)) => println!("To undo this, restore {}.", path.display()),
        Ok(None) => {}
        Err(error) => {
            eprintln!("Warning: the previous store was not saved as a snapshot: {error:#}");
        }
    }
    for name in &revocations.stolen {
        println!("Node {name} is removed.");
    }
    if had_tokens && revocations.join_tokens {
        println!("All join tokens are revoked. Create new ones with `coracle token create`.");
    }
    print_lost_access(&access);
    Ok(Restored {
        is_rehearsal: plan.is_rehearsal(),
        access,
    })
}

/// Says who has to sign in or be approved again.
fn print_lost_access(access: &SnapshotAccess) {
    for name in &access.devices {
        println!(
            "Device {name} is signed out: `coracle console --device {name}` makes a new link."
        );
    }
    if access.has_new_authority {
        println!(
            "The cluster has a new certificate authority, and accepts no node, kubeconfig or token of the old one. After the start, print a \
             kubeconfig with `coracle kubeconfig` and create new join tokens."
        );
    }
    print_hub_advice(access);
}

fn print_next_steps(
    Restored {
        access,
        is_rehearsal,
    }: &Restored,
) {
    if !access.has_new_authority {
        let list = access_list(access, Timestamp::now(), "");
        print!("{WARNING}{list}{REMEDY}");
    }
    println!("Start the node with `coracle up`.");
    if *is_rehearsal {
        println!(
            "This is a rehearsal: it takes no old boards, announces no addresses, and sends no alerts or reports to a hub. To \
             replace the original cluster with it, run `coracle snapshot confirm` after the start."
        );
    } else if !access.has_new_authority {
        println!(
            "The other nodes follow by themselves and keep their volumes. Servers first save their stores as snapshots."
        );
    }
}

/// The restored store must not leave its keys on the disk in plain text, where the present one encrypts them.
fn check_secrets_key(data_dir: &Path) -> Result<(), anyhow::Error> {
    let has_key = KeyEncryptionKey::of_process()?.is_some();
    anyhow::ensure!(
        has_key || !EncryptionKeys::are_locked(&StdDisk, &data_dir.join("store")),
        "nothing was restored: this node protects its Secrets with a key file, so pass that with --secrets-key. If it is lost, pass a new one, and start the node with that"
    );
    Ok(())
}

/// Keeps a node from creating an empty cluster after a restore that was killed while it read the snapshot.
struct StartMark {
    /// The directories that did not exist, the innermost first.
    made: Vec<PathBuf>,
}

impl StartMark {
    /// If it cannot be written, the restore fails later with the cause.
    fn leave(data_dir: &Path) -> StartMark {
        let mark = data_dir.join(coracle_snapshots::RESTORE_DIRECTORY);
        let missing = mark.ancestors().take_while(|directory| !directory.exists());
        let made = missing.map(Path::to_owned).collect();
        let _ = std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&mark);
        StartMark { made }
    }
}

impl Drop for StartMark {
    /// Directories with files stay.
    fn drop(&mut self) {
        for directory in &self.made {
            let _ = std::fs::remove_dir(directory);
        }
    }
}

fn print_hub_advice(access: &SnapshotAccess) {
    let hub = &access.hub;
    for key in &hub.damaged {
        println!(
            "Warning: {key} is damaged. Start the node with all its --hub flags, and check `coracle status`."
        );
    }

    if hub.is_site && access.has_new_authority {
        println!(
            "Warning: this site's hub still accepts the old boards. The site gets a new key, so start it with a valid \
             --hub-token and its other flags. Then run `coracle site approve NEW --replace OLD` on the hub."
        );
    } else if hub.is_site {
        println!(
            "This site reports to its hub again. The hub gets access only if you start the node with --hub-address and \
             --hub-access."
        );
    }

    if hub.is_hub && access.has_new_authority {
        println!(
            "Warning: sites still accept an old server that answers at this hub's address. After the start, run \
             `coracle site key rotate`. The site tokens are revoked."
        );
    }
    if !hub.sites.is_empty() {
        println!(
            "These sites wait for confirmation: {}. After the start, revoke those that were revoked since, and confirm \
             the others with `coracle site approve --restored`.",
            hub.sites.join(", ")
        );
    }
    if hub.has_rollouts {
        println!(
            "Rollouts are paused, because one may have been stopped since. Withdraw bad releases, and then run \
             `coracle site rollout resume`."
        );
    }
}

/// The nodes and join tokens that a cluster restored from the snapshot accepts.
fn access_list(access: &SnapshotAccess, now: Timestamp, token_condition: &str) -> String {
    let nodes = access.nodes.iter();
    let nodes = nodes.map(|(name, (role, _))| format!("  node {name} ({role})\n"));
    let tokens = access
        .tokens
        .values()
        .filter(|token| !token.is_expired(now));
    let tokens = tokens.map(|token| {
        format!(
            "  join token {} ({}){token_condition}\n",
            token.id,
            token.role.escape_debug()
        )
    });
    let lines: String = nodes.chain(tokens).collect();
    if lines.is_empty() {
        return lines;
    }
    format!("Valid after a restore, even if removed or revoked since:\n{lines}")
}
