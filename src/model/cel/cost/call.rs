//! Estimates the cost of a call, and the size of its result.
//! <https://github.com/kubernetes/apiserver/blob/master/pkg/cel/library/cost.go>

use crate::checker::static_type::StaticType;
use crate::cost::range::Range;
use crate::cost::{AUTHORIZATION, Cost, LIST, PATTERN, TRAVERSAL, selector};

/// The longest regular expression of a named format.
const FORMAT_PATTERN_MAX: f64 = 128.0;
const FORMAT_NAME_MAX: u64 = 64;
/// An address has 4 or 16 bytes.
const ADDRESS: Range = Range { min: 4, max: 16 };

/// The known facts about an argument.
pub struct Argument<'t> {
    pub size: Range,
    /// The size of the items of a list.
    pub item_size: Range,
    pub kind: &'t StaticType,
    /// The value of an integer literal.
    pub number: Option<u64>,
}

impl Argument<'_> {
    fn has_texts(&self) -> bool {
        matches!(self.kind, StaticType::List(item) if matches!(**item, StaticType::Named("string" | "bytes")))
    }

    fn is_list(&self) -> bool {
        matches!(self.kind, StaticType::List(_))
    }
}

/// The cost without that of the arguments. The size is `None` for results without one.
#[expect(
    clippy::indexing_slicing,
    reason = "the checker has counted the arguments"
)]
pub fn estimate(cost: Cost, arguments: &[Argument]) -> (Range, Option<Range>) {
    let size = |index: usize| {
        arguments
            .get(index)
            .map_or(Range::UNKNOWN, |argument| argument.size)
    };
    let read = |index: usize| size(index).scaled(TRAVERSAL);
    let list = |size: Range, factor: f64| {
        (
            size.scaled(factor).plus(Range::exactly(1 + LIST)),
            Some(size),
        )
    };
    let one = Range::exactly(1);
    match cost {
        Cost::One | Cost::Dyn | Cost::Items | Cost::Values => (one, None),
        Cost::Lists => (one, Some(size(0).plus(size(1)))),
        Cost::Equality if library_type(arguments).is_some() => {
            let max = match library_type(arguments) {
                Some("kubernetes.URL") if size(1).max < u64::MAX => size(1).max,
                Some("kubernetes.NamedFormat") => FORMAT_NAME_MAX,
                _ => 1,
            };
            (Range { min: 1, max }.scaled(TRAVERSAL), None)
        }
        Cost::Equality | Cost::Comparison => {
            let max = size(0).max.min(size(1).max);
            let size = Range {
                min: max.min(1),
                max,
            };
            (size.scaled(TRAVERSAL), None)
        }
        Cost::Concatenation => {
            let sum = size(0).plus(size(1));
            (sum.scaled(TRAVERSAL), Some(sum))
        }
        Cost::InList => (size(1), None),
        Cost::ToBytes => {
            let result = Range {
                max: size(0).max.wrapping_mul(4),
                ..size(0)
            };
            (read(0), Some(result))
        }
        Cost::ToString => {
            let result = Range {
                min: size(0).min / 4,
                ..size(0)
            };
            (read(0), Some(result))
        }
        Cost::Quote => {
            let result = Range {
                min: size(0).min.wrapping_add(2),
                max: size(0).max.wrapping_mul(2).wrapping_add(2),
            };
            (read(0), Some(result))
        }
        Cost::Contains => (read(0).times(read(1)), None),
        Cost::Affix => (read(1), None),
        Cost::Format | Cost::Parse => (read(0), None),
        Cost::ParseTwice => (size(0).scaled(2.0 * TRAVERSAL), None),
        Cost::Matches | Cost::Find => {
            let result = Range {
                min: 0,
                max: size(0).max,
            };
            let search = size(0)
                .plus(one)
                .scaled(TRAVERSAL)
                .times(size(1).scaled(PATTERN));
            (search, (cost == Cost::Find).then_some(result))
        }
        Cost::Search => (search(&arguments[0]), None),
        Cost::Scan => (read(0), Some(size(0))),
        Cost::Replace => (
            size(0).scaled(2.0 * TRAVERSAL),
            Some(replaced(size(0), size(1), size(2))),
        ),
        Cost::Split => {
            let max = arguments
                .get(2)
                .and_then(|limit| limit.number)
                .unwrap_or(size(0).max);
            (size(0).scaled(2.0 * TRAVERSAL), Some(Range { min: 0, max }))
        }
        Cost::Join => {
            let mut result = size(0).times(arguments[0].item_size);
            if arguments.len() > 1 {
                let separators = Range {
                    min: size(0).min.saturating_sub(1),
                    max: size(0).max.saturating_sub(1),
                };
                result = result.plus(size(1).times(separators));
            }
            (result.scaled(TRAVERSAL), Some(result))
        }
        Cost::Slice => {
            let start = arguments[1].number.unwrap_or(0);
            let end = arguments[2].number.unwrap_or(size(0).max);
            list(Range::exactly(end.wrapping_sub(start)), 1.0)
        }
        Cost::Range => list(Range::exactly(arguments[0].number.unwrap_or(u64::MAX)), 1.0),
        Cost::Reverse => list(size(0), 1.0),
        Cost::Flatten => {
            let depth = arguments
                .get(1)
                .map_or(1, |depth| depth.number.unwrap_or(u64::MAX));
            list(size(0), depth as f64)
        }
        Cost::Distinct => list(size(0).times(size(0)), 2.0),
        Cost::Sort | Cost::SortBy => {
            let keys = &arguments[usize::from(cost == Cost::SortBy)];
            let factor = if keys.has_texts() {
                2.0 + TRAVERSAL
            } else {
                2.0
            };
            list(keys.size.times(keys.size), factor)
        }
        Cost::Sets => (size(0).times(size(1)).plus(one), None),
        Cost::SetsTwice => (size(0).times(size(1)).scaled(2.0).plus(one), None),
        Cost::ContainsIp => (
            ADDRESS
                .plus(ADDRESS)
                .scaled(TRAVERSAL)
                .plus(text(&arguments[1])),
            None,
        ),
        Cost::ContainsCidr => {
            let addresses = ADDRESS
                .plus(ADDRESS)
                .scaled(TRAVERSAL)
                .plus(ADDRESS.scaled(TRAVERSAL));
            (addresses.plus(one).plus(text(&arguments[1])), None)
        }
        Cost::Authorization => (Range::exactly(AUTHORIZATION), None),
        Cost::Selector => {
            let length = size(1);
            let cost = Range {
                min: selector(length.min),
                max: selector(length.max),
            };
            (cost, None)
        }
        Cost::Validate => (read(1).scaled(FORMAT_PATTERN_MAX * PATTERN), None),
    }
}

/// The type of both arguments if a library declares it. Their comparison has costs of its own.
fn library_type(arguments: &[Argument]) -> Option<&'static str> {
    match (arguments.first()?.kind, arguments.get(1)?.kind) {
        (StaticType::Named(a), StaticType::Named(b)) if a == b && a.contains('.') => Some(a),
        _ => None,
    }
}

/// Reading an address that is given as text.
fn text(argument: &Argument) -> Range {
    match argument.kind {
        StaticType::Named("net.IP" | "net.CIDR") => Range::exactly(0),
        _ => argument.size.scaled(TRAVERSAL),
    }
}

/// The cost of visiting all items of a list or all characters of a string.
fn search(target: &Argument) -> Range {
    if !target.is_list() {
        return target.size.scaled(TRAVERSAL);
    }
    let mut each = Range::exactly(1);
    if target.has_texts() {
        each = each.plus(target.item_size.scaled(TRAVERSAL));
    }
    target.size.times(each)
}

/// The size of a text in which all occurrences of `old` are replaced by `new`.
fn replaced(text: Range, old: Range, new: Range) -> Range {
    let max = match old.min {
        // An empty text occurs around each character.
        0 => text
            .max
            .saturating_add(1)
            .saturating_mul(new.max)
            .saturating_add(text.max),
        _ if new.max <= old.min => text.max,
        _ => ((text.max as f64 / old.min as f64).ceil() as u64).saturating_mul(new.max),
    };
    let min = match old.max {
        0 => text
            .min
            .saturating_add(1)
            .saturating_mul(new.min)
            .saturating_add(text.min),
        _ if old.max <= new.min => text.min,
        _ => ((text.min as f64 / old.max as f64).ceil() as u64).saturating_mul(new.min),
    };
    Range { min, max }
}
