//! Small files that would make large or deep objects are refused.

use super::Files;
use crate::{Budget, build_within};

#[test]
fn changes_of_all_objects_are_limited() {
    let pod = |i| {
        format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p{i}}}, spec: {{containers: [{{image: a}}]}}}}"
        )
    };
    let pods = (0..100).map(pod).collect::<Vec<_>>().join("\n---\n");
    let build = |change: &str| {
        let files = Files::parse(&format!(
            "== kustomization.yaml\nresources: [p.yaml]\n{change}\n== p.yaml\n{pods}"
        ));
        let built = build_within(&files.top, &|path| files.read(path), &Budget::new(1 << 20));
        built
            .map(|objects| objects.len())
            .map_err(|error| format!("{error:#}"))
    };
    assert_eq!(build("commonAnnotations: {a: b}"), Ok(100));
    let (long, memory) = (
        "a".repeat(20_000),
        "exceed the limit of 1048576 bytes of memory",
    );
    let replace = |path: String| {
        format!(
            "replacements: [{{source: {{name: p0}}, targets: [{{select: {{kind: Pod}}, options: {{create: true}}, fieldPaths: [{path}]}}]}}]"
        )
    };
    for (change, problem) in [
        (format!("commonAnnotations: {{a: {long}}}"), memory),
        (format!("namePrefix: {long}"), memory),
        (format!("namespace: {long}"), memory),
        (format!("images: [{{name: a, newName: {long}}}]"), memory),
        (
            format!(
                "patches: [{{target: {{kind: Pod}}, patch: '[{{op: add, path: /a, value: {long}}}]'}}]"
            ),
            memory,
        ),
        (
            format!(
                "labels: [{{pairs: {{a: b}}, fields: [{{path: {}a, create: true}}]}}]",
                "a/".repeat(50_000)
            ),
            memory,
        ),
        (replace("a.".repeat(100)), memory),
        (
            replace("a.".repeat(50_000)),
            "a path has more than 120 levels",
        ),
    ] {
        let error = build(&change).unwrap_err();
        assert!(error.contains(problem), "{change:.40}: {error:.200}");
    }
}
