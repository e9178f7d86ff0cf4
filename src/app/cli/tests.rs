//! The command line as a whole.

use super::*;
use clap::{Command, CommandFactory};
use coracle_verbs::help;

#[test]
fn the_command_line_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn every_listing_verb_has_both_spellings() {
    let mut commands = vec![Cli::command()];
    while let Some(command) = commands.pop() {
        let verb = |name| command.find_subcommand(name).map(clap::Command::get_name);
        assert_eq!(verb("ls"), verb("list"), "{command}");
        commands.extend(command.get_subcommands().cloned());
    }
}

#[test]
fn command_lines_of_kubectl_users_are_understood() {
    for line in [
        "coracle get pods -o wide -w",
        "coracle create deployment web --image=a --replicas=2 --dry-run=client -o yaml -- sleep 5",
        "coracle create -f a.yaml --save-config",
        "coracle create secret generic s --from-literal=a=b",
        "coracle run web --image=a -it --rm --restart=Never --command -- sh -c x",
        "coracle run web --image=a --port=80 --expose --dry-run=server",
        "coracle expose deploy/web --port=80 --target-port=http --type=NodePort",
        "coracle scale deploy/a rs/b --replicas=3 --current-replicas=2 --timeout=1m",
        "coracle rollout status deploy/web --timeout=30s -w=false",
        "coracle set image deploy/web main=nginx:2 -l app=web",
        "coracle set env -f a.yaml --local A=b C-",
        "coracle set resources deploy web -c main --limits=cpu=1",
        "coracle set subject rolebinding a --user=u",
        "coracle autoscale deploy/web --max=5 --min=2 --cpu-percent=80",
        "coracle rollout undo sts/db --to-revision=3 --dry-run=server",
        "coracle get pods,svc -A -l app=web --field-selector status.phase=Running",
        "coracle get pod/web -oyaml -n kube-system",
        "coracle apply -f a.yaml -f dir -R",
        "coracle apply -f -",
        "coracle apply -k overlays/prod",
        "coracle apply -f a.yaml --dry-run=server -o yaml -l app=web",
        "coracle apply -f a.yaml --server-side --force-conflicts --field-manager=x --dry-run=server",
        "coracle delete -k . --wait=false",
        "coracle diff --kustomize=.",
        "coracle create -k .",
        "coracle kustomize overlays/prod",
        "coracle delete pod web --grace-period=0 --force",
        "coracle delete -f a.yaml --wait=false",
        "coracle delete pods --all --now",
        "coracle delete pods --field-selector=status.phase=Failed -A --dry-run=client -o name",
        "coracle delete pod web --timeout=60s -i",
        "coracle delete pod web --timeout 60",
        "coracle describe -f a.yaml --show-events=false",
        "coracle get deploy/web --subresource=status -o yaml",
        "coracle get -k overlays/prod --show-kind",
        "coracle logs deploy/web --all-pods --pod-running-timeout=1m",
        "coracle label pod web a=b --field-manager=x",
        "coracle logs web -c app -f --tail=5 --since=1h30m --timestamps",
        "coracle logs -p web",
        "coracle logs -l app=web -f --max-log-requests 9 --ignore-errors --all-containers --prefix",
        "coracle exec -it web -c app -- sh -c 'ls -l'",
        "coracle exec web -- ls",
        "coracle attach web -c app -it",
        "coracle port-forward pod/web 8080:80 :443 --address 0.0.0.0,localhost",
        "coracle port-forward svc/web 80",
        "coracle cp dir web:/tmp/dir -c app --no-preserve",
        "coracle cp ns/web:/etc/hosts hosts --retries=3",
        "coracle why pod/web",
        "coracle why web -n kube-system",
        "coracle why deployment/web",
        "coracle ps -a -o json",
        "coracle net state -o json",
        "coracle top pods -A --containers --sort-by=memory --no-headers",
        "coracle top node boat --show-capacity",
        "coracle events -A --types=Warning,Normal -w",
        "coracle events --for pod/web -o yaml",
        "coracle debug web -it --image=busybox --target=app -- sh",
        "coracle debug web --copy-to=web-2 --set-image=*=busybox --share-processes=false",
        "coracle debug node/boat --image busybox --profile sysadmin --attach=false",
        "coracle image import a.tar b.tar",
        "coracle image pull docker.io/library/busybox:1 --node boat",
        "coracle up --node-name boat --pod-cidr 10.42.1.0/24 --listen 127.0.0.1:6443",
        "coracle witness --join boat:7443 --token t --data-dir /x --mesh-listen 0.0.0.0:7443",
        "coracle witness",
        "coracle token create --role witness",
        "coracle configure --unset ingress --hub-address a --hub-access=view",
        "coracle demo --once",
        "coracle upgrade --binary /tmp/coracle --timeout 90s",
        "coracle upgrade --cluster --binary arm --binary arm64",
        "coracle upgrade --cluster",
        "coracle reset --yes",
        "coracle snapshot save",
        "coracle snapshot save /x --passphrase-file /y",
        "coracle snapshot ls --dir /x",
        "coracle snapshot restore /x --data-dir /y --force",
        "coracle snapshot schedule @daily --retention 7 --time-zone Europe/Berlin",
        "coracle snapshot schedule --off",
        "coracle recover --data-dir /x --yes",
        "coracle encryption rotate",
        "coracle audit -o json",
        "coracle up --audit-log /media/usb/audit.log",
        "coracle up --secrets-key /media/usb/boat.key",
        "coracle certs",
        "coracle certs rotate-ca --finish --force",
        "coracle label pods --all app=web old- --overwrite",
        "coracle annotate -f a.yaml note=x --resource-version=5",
        "coracle label pod web --list",
        "coracle taint nodes boat gpu=yes:NoSchedule old- --overwrite",
        "coracle wait pod/web --for=condition=Ready --timeout=60s",
        "coracle wait pods --all --for=delete --timeout -1s",
        "coracle wait --for=jsonpath={.status.phase}=Running pod/web",
        "coracle drain boat --ignore-daemonsets --delete-emptydir-data --force --grace-period=0 --timeout=5m",
        "coracle drain -l a=b --pod-selector=app=web --disable-eviction --skip-wait-for-delete-timeout=5 --dry-run=server",
        "coracle edit deploy/web -o json",
        "coracle diff -f a.yaml -l app=web",
        "coracle cordon boat",
        "coracle uncordon -l disk=fast --dry-run=server",
        "coracle patch deploy/web -p '{}' --type=merge --subresource=status",
        "coracle replace -f a.yaml --force --grace-period=0",
        "coracle api-resources --namespaced=false -o wide --verbs=list,get",
        "coracle explain pods.spec.containers --recursive",
        "coracle explain hpa --api-version=autoscaling/v1",
        "coracle api-versions",
        "coracle completion fish",
        "coracle version --client",
        "coracle -n kube-system exec web -- sh -c x",
        "coracle --kubeconfig /x --data-dir /y get pods -n z",
        "coracle up --data-dir /x --run-dir /y",
        "coracle reset --force --data-dir /x --run-dir /y",
        "coracle hello --say x",
        "coracle backup --repository /x --password-file /y --keep-daily 3",
        "coracle backup ls --repository /x --password-file /y -o json",
        "coracle restore --repository /x --password-file /y --confirm -- --ingress",
        "coracle restore",
    ] {
        assert!(
            Cli::try_parse_from(line.split(' ')).is_ok(),
            "{line}: {:?}",
            Cli::try_parse_from(line.split(' ')).err()
        );
    }
    for line in [
        "coracle apply -k . -f a.yaml",
        "coracle get pods -o table",
        "coracle exec web ls",
        "coracle up --pod-cidr 10.42.0.0/99",
        "coracle up --bridge a/b",
        "coracle logs web --since=soon",
        "coracle top pods web -A",
        "coracle events --types=Odd",
        "coracle debug web --target=a --copy-to=b --image=i",
        "coracle debug web --image=i --replace",
        "coracle upgrade",
        "coracle upgrade --binary x --timeout 1s",
        "coracle logs",
        "coracle logs web -l app=web",
        "coracle snapshot restore",
        "coracle restore --confirm",
        "coracle restore --revoke-tokens=false",
        "coracle backup --keep-daily 3 off",
        "coracle snapshot save --name a/b",
        "coracle snapshot schedule @daily --off",
        "coracle",
    ] {
        assert!(Cli::try_parse_from(line.split(' ')).is_err(), "{line}");
    }
}

#[test]
fn each_verb_is_in_one_group() {
    let command = Cli::command();
    let shown = command.get_subcommands().filter(|verb| !verb.is_hide_set());
    let mut verbs: Vec<&str> = shown.map(Command::get_name).collect();
    let mut grouped: Vec<&str> = help::GROUPS
        .iter()
        .flat_map(|(_, names)| names.split(' '))
        .collect();

    verbs.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, verbs);
}

#[test]
fn the_help_keeps_the_options_and_their_headings() {
    let options = |mut command: Command| {
        let help = command.render_help().to_string();
        help.split_once("\nOptions:\n").unwrap().1.to_owned()
    };
    assert_eq!(
        options(help::arrange(Cli::command())),
        options(Cli::command())
    );
}

#[test]
fn examples_are_valid_command_lines() {
    for example in help::EXAMPLES {
        let parsed = Cli::try_parse_from(help::arguments(example));
        assert!(parsed.is_ok(), "{example}: {:?}", parsed.err());
    }
}

#[test]
fn a_flag_without_effect_is_refused() {
    for (line, refused) in [
        ("--context shop reset --yes", Some("--context")),
        ("upgrade --cluster --kubeconfig a", Some("--kubeconfig")),
        ("snapshot ls --as-group a", Some("--as-group")),
        ("net --as a", Some("--as ")),
        ("kubeconfig -n family", Some("--namespace")),
        ("-n family token create", Some("--namespace")),
        ("snapshot save -n shop", Some("--namespace")),
        ("volume discard a -n shop", None),
        ("console devices -n shop", Some("--namespace")),
        ("console -n shop", None),
        ("snapshot save --kubeconfig a", None),
        ("volume list -n shop", None),
        ("get nodes -n shop --as a", None),
        ("reset --yes --data-dir a", None),
    ] {
        let words = ["coracle"].into_iter().chain(line.split(' '));
        let matches = Cli::command().try_get_matches_from(words).unwrap();

        let message = global_flags::check(&matches)
            .err()
            .map(|error| error.to_string());
        assert_eq!(message.is_some(), refused.is_some(), "{line}");
        assert!(
            message
                .unwrap_or_default()
                .contains(refused.unwrap_or_default()),
            "{line}"
        );
    }
}

#[test]
fn switches_lose_their_values() {
    for (line, expected) in [
        (
            "coracle delete pod a --ignore-not-found=true --force=False",
            "coracle delete pod a --ignore-not-found",
        ),
        (
            "coracle -n get rollout undo deploy/a --show-managed-fields=true",
            "coracle -n get rollout undo deploy/a --show-managed-fields",
        ),
        (
            "coracle logs -fn logs web --all-containers=true",
            "coracle logs -fn logs web --all-containers",
        ),
        // These have values of their own.
        (
            "coracle delete pod a --wait=false --cascade=true",
            "coracle delete pod a --wait=false --cascade=true",
        ),
        (
            "coracle run a --image=b --env --quiet=true -- sh --quiet=true",
            "coracle run a --image=b --env --quiet=true -- sh --quiet=true",
        ),
        (
            "coracle get pods --boat=true",
            "coracle get pods --boat=true",
        ),
    ] {
        let line = line.split(' ').map(OsString::from).collect();
        let expanded = switches::expand(line, Cli::command);
        let expected: Vec<OsString> = expected.split(' ').map(OsString::from).collect();
        assert_eq!(expanded, expected);
    }
}
