use super::*;
use crate::pod_and_node_info::NodeInfo;
use coracle_object::json_fields::list;
use serde_json::json;

fn yaml(text: &str) -> Value {
    coracle_object::decode::typed_yaml(text).unwrap()
}

fn node(name: &str) -> NodeInfo {
    NodeInfo {
        name: name.to_owned(),
        ..NodeInfo::default()
    }
}

fn pod(name: &str, entry: &str) -> PodInfo {
    let pod = yaml(&format!(
        "{{metadata: {{name: {name}, namespace: ns, uid: {name}}}, spec: {{containers: [], resourceClaims: [{{name: x, {entry}}}]}}}}"
    ));
    PodInfo::read(serde_json::from_value(pod).unwrap())
}

const DEVICES: &str = "
- {name: a, attributes: {bus: {int: 1}, firmware: {version: 1.2.0}}, capacity: {memory: {value: 1Gi}}}
- {name: b, attributes: {bus: {int: 2}, other.test/kind: {string: usb}}, capacity: {memory: {value: 4Gi}}}
- {name: c, attributes: {bus: {int: 2}}}
- {name: hot, attributes: {bus: {int: 9}}, taints: [{key: heat, effect: NoExecute, timeAdded: '1970-01-01T00:00:00Z'}]}
- {name: whole, attributes: {bus: {int: 3}}, consumesCounters: [{counterSet: chip, counters: {cores: {value: '2'}}}]}
- {name: half, attributes: {bus: {int: 3}}, consumesCounters: [{counterSet: chip, counters: {cores: {value: '1'}}}]}
- {name: link, attributes: {bus: {int: 4}}, allowMultipleAllocations: true, capacity: {rate: {value: '10', requestPolicy: {default: '1', validRange: {min: '2', step: '2'}}}}}
";

fn cache() -> DeviceCache {
    let mut cache = DeviceCache::default();
    let slice = json!({"metadata": {"name": "s"}, "spec": {
        "driver": "d.test", "nodeName": "one", "pool": {"name": "p", "generation": 1, "resourceSliceCount": 1}, "devices": yaml(DEVICES),
        "sharedCounters": [{"name": "chip", "counters": {"cores": {"value": "2"}}}],
    }});
    cache.on_object(Watched::Slices, Event::Applied(slice));
    cache.on_object(
        Watched::Classes,
        Event::Applied(json!({"metadata": {"name": "any"}, "spec": {}})),
    );
    cache
}

/// A request for devices that meet `selector`, in which `bus` is short for that attribute.
fn wanted(selector: &str, more: &str) -> String {
    let selector = selector.replace("bus", "device.attributes['d.test'].bus");
    let count = if more.contains("count") {
        ""
    } else {
        "count: 1,"
    };
    format!(
        "deviceClassName: any, {count} selectors: [{{cel: {{expression: \"{selector}\"}}}}], {more}"
    )
}

fn one(selector: &str, more: &str) -> String {
    format!(
        "requests: [{{name: r, exactly: {{{}}}}}]",
        wanted(selector, more)
    )
}

/// Adds a claim and its pod, and begins the allocation. Returns the devices.
fn allocate(cache: &mut DeviceCache, name: &str, devices: &str) -> Result<String, String> {
    let claim = yaml(&format!(
        "{{metadata: {{name: {name}, namespace: ns, resourceVersion: '1'}}, spec: {{devices: {{{devices}}}}}}}"
    ));
    cache.on_object(Watched::Claims, Event::Applied(claim));
    let pod = pod(name, &format!("resourceClaimName: {name}"));
    cache.on_pod(&Event::Applied(pod.clone()));
    let devices = PodDevices::of(cache, &pod)?;
    assert!(devices.fit(&node("two")).is_err());
    let writes = devices.reserve(&pod, &node("one"))?;
    let [write @ ClaimWrite::Status { claim, .. }] = &writes[..] else {
        panic!("{writes:?}")
    };
    assert!(cache.begin(write));
    let results = list(claim, "/status/allocation/devices/results").iter();
    Ok(results
        .map(|result| text(result, "/device"))
        .collect::<Vec<_>>()
        .join(" "))
}

fn confirm(cache: &mut DeviceCache) {
    for mut claim in cache.written.clone().into_values() {
        claim["metadata"]["resourceVersion"] = "2".into();
        cache.on_object(Watched::Claims, Event::Applied(claim));
    }
}

#[test]
fn claims_get_the_devices_that_they_describe() {
    let two = |constraint: &str| {
        format!(
            "{}, constraints: [{{{constraint}: d.test/bus}}]",
            one("bus < 3", "count: 2")
        )
    };
    let alternatives = format!(
        "requests: [{{name: r, firstAvailable: [{{name: x, {}}}, {{name: z, {}}}]}}]",
        wanted("bus == 1", "count: 2"),
        wanted("bus == 2", "")
    );
    let going_back = format!(
        "requests: [{{name: r, exactly: {{{}}}}}, {{name: s, exactly: {{{}}}}}]",
        wanted("bus < 3", ""),
        wanted("bus == 1", "")
    );
    for (claim, expected) in [
        (one("device.driver == 'd.test'", ""), Ok("a")),
        (
            one("has(device.attributes['other.test'].kind)", ""),
            Ok("b"),
        ),
        (
            one(
                "bus == 1 && device.attributes['d.test'].firmware.isGreaterThan(semver('1.1.9'))",
                "",
            ),
            Ok("a"),
        ),
        (
            one(
                "bus < 2 && device.capacity['d.test'].memory.isGreaterThan(quantity('2Gi'))",
                "",
            ),
            Err("cannot allocate"),
        ),
        (one("true", "capacity: {requests: {memory: 2Gi}}"), Ok("b")),
        (one("bus < 3", "allocationMode: All"), Ok("a b c")),
        (
            one("bus == 7", "allocationMode: All"),
            Err("cannot allocate"),
        ),
        (two("matchAttribute"), Ok("b c")),
        (two("distinctAttribute"), Ok("a b")),
        (alternatives, Ok("b")),
        (going_back, Ok("b a")),
        (one("bus == 9", ""), Err("cannot allocate")),
        (
            one("bus == 9", "tolerations: [{key: heat, operator: Exists}]"),
            Ok("hot"),
        ),
        (one("bus == 3", "count: 2"), Err("cannot allocate")),
        (
            one("device.attributes['d.test'].absent == 1", ""),
            Err("no such key: absent"),
        ),
        (
            one("true", "").replace("any", "none"),
            Err("device class none does not exist"),
        ),
        (
            one("true", "count: 9223372036854775807"),
            Err("cannot allocate"),
        ),
    ] {
        match (allocate(&mut cache(), "p", &claim), expected) {
            (Ok(got), Ok(expected)) => assert_eq!(got, expected, "{claim}"),
            (Err(got), Err(expected)) => assert!(got.contains(expected), "{claim}: {got}"),
            (got, _) => panic!("{claim}: {got:?}"),
        }
    }
}

#[test]
fn no_device_is_given_twice_while_a_write_is_under_way_or_after_it() {
    let rate = |rate: u8| {
        one(
            "bus == 4",
            &format!("capacity: {{requests: {{rate: '{rate}'}}}}"),
        )
    };
    for is_confirmed in [false, true] {
        let mut cache = cache();
        let steps = [
            (one("bus == 1", ""), true),
            (one("bus == 1", ""), false),
            (one("bus == 1", "adminAccess: true"), true),
            (one("bus == 3", ""), true),
            (one("bus == 3", ""), false),
            // Rounded up to 6 and 6 of 10.
            (rate(5), true),
            (rate(5), false),
            (rate(4), true),
        ];
        for (number, (claim, is_free)) in steps.iter().enumerate() {
            assert_eq!(
                allocate(&mut cache, &format!("p{number}"), claim).is_ok(),
                *is_free,
                "{number}"
            );
            if is_confirmed {
                confirm(&mut cache);
            }
        }
    }
}

#[test]
fn a_taint_evicts_when_its_toleration_ends_and_a_pod_that_is_gone_frees_its_device() {
    let mut cache = cache();
    allocate(
        &mut cache,
        "p",
        &one(
            "bus == 9",
            "tolerations: [{operator: Exists, tolerationSeconds: 30}]",
        ),
    )
    .unwrap();
    confirm(&mut cache);
    assert_eq!((cache.take_writes(), cache.due_in()), (vec![], Some(30)));
    cache.now = 30;
    assert!(matches!(
        cache.take_writes()[..],
        [ClaimWrite::Evict { .. }]
    ));
    cache.on_pod(&Event::Restarted(Vec::new()));
    let writes = cache.take_writes();
    let [ClaimWrite::Status { claim, ended }] = &writes[..] else {
        panic!("{writes:?}")
    };
    assert_eq!(
        (
            &claim["status"],
            &claim["metadata"]["finalizers"],
            ended.len()
        ),
        (&json!({}), &json!([]), 1)
    );
}
