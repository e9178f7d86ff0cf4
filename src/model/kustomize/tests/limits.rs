//! Small files that would make large or deep objects are refused, and the work follows the size of the input.

use super::Files;
use crate::budget::VISITS_MAX;
use crate::{Budget, build_within};
use coracle_object::json_fields::{integer, text};
use serde_json::Value;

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

/// Builds `count` Deployments, each in its own file. `entry` is repeated below `field` for each of them, with its name for `NAME`.
fn build_each(
    count: usize,
    field: &str,
    entry: &str,
    budget: &Budget,
) -> Result<Vec<Value>, anyhow::Error> {
    let for_each = |text: &str| -> String {
        let named = |number| text.replace("NAME", &format!("app{number}"));
        (0..count).map(named).collect()
    };
    let files = Files::parse(&format!(
        "== kustomization.yaml\nresources:\n{}{field}:\n{}{}",
        for_each("- NAME.yaml\n"),
        for_each(&format!("- {entry}\n")),
        for_each("== NAME.yaml\n{apiVersion: apps/v1, kind: Deployment, metadata: {name: NAME}}\n"),
    ));
    build_within(&files.top, &|path| files.read(path), budget)
}

#[test]
fn changes_that_name_their_objects_look_at_no_others() {
    let merge =
        "'{apiVersion: apps/v1, kind: Deployment, metadata: {name: NAME}, spec: {replicas: 2}}'";
    let operations = "'[{op: add, path: /spec, value: {replicas: 2}}]'";
    let targeted = |patch| format!("{{target: {{name: NAME}}, patch: {patch}}}");
    for (field, entry) in [
        ("patches", format!("patch: {merge}")),
        ("patches", targeted(merge)),
        ("patches", targeted(operations)),
        ("patchesStrategicMerge", merge.to_owned()),
        ("patchesJson6902", targeted(operations)),
        ("replicas", "{name: NAME, count: 2}".to_owned()),
    ] {
        let [few, many] = [2, 20].map(|count| {
            let budget = Budget::new(usize::MAX);
            let objects = build_each(count, field, &entry, &budget).unwrap();
            assert!(
                objects
                    .iter()
                    .all(|object| integer(object, "/spec/replicas") == 2),
                "{entry}"
            );
            budget.visits()
        });
        assert_eq!(many, 10 * few, "{field}: {entry}");
    }
}

#[test]
fn replacements_that_name_their_objects_look_at_no_others() {
    let entry = "{source: {name: NAME}, targets: [{select: {name: NAME}, fieldPaths: [spec.a], options: {create: true}}]}";
    let [few, many] = [2, 20].map(|count| {
        let budget = Budget::new(usize::MAX);
        for object in build_each(count, "replacements", entry, &budget).unwrap() {
            assert_eq!(text(&object, "/spec/a"), text(&object, "/metadata/name"));
        }
        budget.visits()
    });
    assert_eq!(many, 10 * few);
}

#[test]
fn too_many_searches_are_refused_before_the_first_patch() {
    let budget = Budget::new(usize::MAX);
    budget.visit(1, VISITS_MAX - 50).unwrap();

    // Reading the first patch would fail with another error.
    let entry = "{target: {name: NAME.*}, path: missing.yaml}";
    let error = build_each(10, "patches", entry, &budget).unwrap_err();
    assert!(
        error.to_string().contains("exceed the limit of 20000000"),
        "{error:#}"
    );
}

#[test]
fn patches_find_what_earlier_ones_have_left() {
    let build = |patches: &[&str]| {
        let files = Files::parse(&format!(
            "== kustomization.yaml\nconfigMapGenerator: [{{name: a}}, {{name: b}}, {{name: c}}]\n\
             generatorOptions: {{disableNameSuffixHash: true}}\npatches: [{}]",
            patches.join(", ")
        ));
        match crate::build(&files.top, &|path| files.read(path)) {
            Ok(objects) => {
                Vec::from_iter(objects.iter().map(|object| text(object, "/metadata/name")))
                    .join(" ")
            }
            Err(error) => format!("{:.60}", error.root_cause().to_string()),
        }
    };
    let rename = |old: &str, new: &str| {
        format!(
            "{{target: {{name: {old}}}, patch: '[{{op: add, path: /metadata/name, value: {new}}}]'}}"
        )
    };
    let delete = |name: &str| {
        format!(
            "{{target: {{name: '{name}'}}, patch: '{{kind: ConfigMap, metadata: {{name: x}}, $patch: delete}}'}}"
        )
    };

    assert_eq!(build(&[&rename("a", "d"), &rename("d", "e")]), "b c e");
    assert_eq!(build(&[&rename("a", "d"), &delete("a")]), "b c");
    assert_eq!(
        build(&[&delete("a"), &rename("b", "a"), &rename("a", "d")]),
        "c d"
    );
    assert_eq!(build(&[&delete("a|b")]), "c");
    assert!(build(&[&rename("a", "b"), &delete("c")]).contains("already registered id"));
}
