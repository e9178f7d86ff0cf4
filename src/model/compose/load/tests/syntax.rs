//! The spellings of single keys.

use super::*;

#[test]
fn keys_get_their_long_form() {
    let table = r#"
        environment: {A: yes, B: 22:22, C: 022, D: 1.10, E: 0x1f} => {A: 'yes', B: '22:22', C: '18', D: '1.1', E: '31'}
        environment: {A: 1_000, B: 1234567.5, C: True, D: !!str 01} => {A: '1000', B: '1.2345675e+06', C: 'true', D: '01'}
        environment: {A: 2024-2-29, B: 2023-02-29} => {A: '2024-02-29 00:00:00 +0000 UTC', B: '2023-02-29'}
        environment: [A=1, A=2=3, B=, SET, UNSET] => {A: '2=3', B: '', SET: value, UNSET: null}
        environment: {A: own, <<: [{A: a, B: b}, {B: c, C: c}]} => {A: own, B: b, C: c}
        labels: [a, b=c] => {a: '', b: c}
        user: $SET.${SET}.$$SET.$1.$UNSET. => 'value.value.$SET.$1..'
        user: ${EMPTY:-a}.${EMPTY-b}.${UNSET-${SET}}.${SET:-${UNSET?}} => 'a..value.value'
        user: ${EMPTY:+a}.${EMPTY+b}.${UNSET+c}.${EMPTY?}.${UNSET:-{d}} => '.b...{d}'
        command: a "b c" 'd\e' f\ g "" $$(h i) => [a, b c, 'd\e', f g, '', '$(h i)']
        command: [wget, é, -O, -, -]#comment => [wget, é, -O, '-', '-']
        command: "a #b" => [a, '#b']
        user: !override 010 => '010'
        cpu_quota: 1e6 => 1000000
        command: a 2>&1 => [a]
        entrypoint: "" => []
        healthcheck: {test: a b, interval: 90s, retries: "0"} => {test: [CMD-SHELL, a b], interval: 1m30s, retries: 0}
        stop_grace_period: 1d0.5s => 24h0m0.5s
        mem_limit: 1.5 GiB => '1610612736'
        cpus: "0.1" => 0.1
        tty: "yes" => true
        tty: false => null
        init: false => false
        dns: 192.0.2.1 => [192.0.2.1]
        extra_hosts: ["b:[::1]", a=192.0.2.1] => [a=192.0.2.1, 'b=::1']
        ulimits: {nproc: "5", core: 0, nofile: {soft: 1, hard: 2}} => {nproc: 5, core: {}, nofile: {soft: 1, hard: 2}}
        ports: [80, 80/tcp] => [{mode: ingress, target: 80, protocol: tcp}]
        ports: ["[::1]:5-6:53/UDP"] => [{mode: ingress, host_ip: '::1', target: 53, published: 5-6, protocol: udp}]
        ports: [9-10] => [{mode: ingress, target: 10, protocol: tcp}, {mode: ingress, target: 9, protocol: tcp}]
        volumes: ["../a:/b/:ro,z"] => [{type: bind, source: /srv/a, target: /b, read_only: true, bind: {selinux: z}}]
        volumes: [/b, "~/a:/b"] => [{type: bind, source: /home/pi/a, target: /b, bind: {}}]
        volumes: ['C:\a:/b'] => [{type: bind, source: 'C:\a', target: /b, bind: {}}]
        devices: [/dev/a] => [{source: /dev/a, target: /dev/a, permissions: rwm}]
        build: sub => {context: /srv/app/sub, dockerfile: Dockerfile}
        build: {dockerfile: "", args: [SET, UNSET]} => {context: /srv/app, args: {SET: value}}
    "#;
    for [line, expected] in rows(table) {
        let (key, _) = line.split_once(':').unwrap();
        let project = load_text(&with_key(line)).unwrap();
        assert_eq!(web(&project)[key], yaml(expected), "{line}");
    }
}

#[test]
fn overrides_and_extends_merge_alike() {
    let table = "
        environment => [A=a, B=b, C=c] => {B: d, C: null} => {A: a, B: d, C: null}
        environment => {A: a, B: b} => {A: !reset null} => {B: b}
        command => a b => [c] => [c]
        cap_add => [A, B] => [C, A] => [A, B, C]
        cap_add => [A] => !override [B] => [B]
        ports => [80] => !reset [] => null
        user => a => null => a
        devices => ['/a:/c'] => ['/b:/c:r'] => [{source: /b, target: /c, permissions: r}]
        logging => {driver: a, options: {b: c}} => {driver: d} => {driver: d}
        healthcheck => {test: a, retries: 2} => {test: [NONE]} => {test: [NONE], retries: 2}
    ";
    for [key, first, second, expected] in rows(table) {
        let first = with_key(&format!("{key}: {first}"));
        let second = with_key(&format!("{key}: {second}"));
        let extending = format!("{second}    extends: {{file: base.yaml, service: web}}");
        for project in [
            load_text(&format!("{first}---\n{second}")),
            load_with(
                &options(),
                &[("compose.yaml", &first), ("compose.override.yaml", &second)],
            ),
            load_with(
                &options(),
                &[("base.yaml", &first), ("compose.yaml", &extending)],
            ),
        ] {
            assert_eq!(web(&project.unwrap())[key], yaml(expected), "{second}");
        }
    }
}

#[test]
fn env_files_follow_the_dotenv_syntax() {
    for (text, expected) in [
        ("# comment\n export A = b#c # comment", "b#c"),
        ("B=b\nSET=other\nA: $B-$SET", "b-value"),
        (r"A='$SET\n\''", r"$SET\n'"),
        (r#"A="$SET\n\$SET\"" # comment"#, "value\n$SET\""),
        ("\u{feff}A=\"b\r\nc\"\r\n", "b\nc"),
    ] {
        let file = with_key("env_file: [a.env, {path: missing, required: false}]");
        let project = load_with(&options(), &[("compose.yaml", &file), ("a.env", text)]);
        assert_eq!(web(&project.unwrap())["environment"]["A"], expected);
    }
}

#[test]
fn ignored_text_gives_a_warning() {
    let table = "
        user: $UNSET$UNSET => UNSET is not set
        command: a && b => ends before `&`
        volumes: ['/a:/b:readonly'] => is not an option
        user: !secret name => !secret is ignored
    ";
    for [line, expected] in rows(table) {
        let warnings = load_text(&with_key(line)).unwrap().warnings;
        assert_eq!(warnings.len(), 1, "{line}");
        assert!(warnings[0].message.contains(expected), "{warnings:?}");
    }
}
