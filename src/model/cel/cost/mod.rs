//! How the cost of a function depends on the sizes of its arguments, in upstream's units.

pub mod actual;
mod call;
pub mod estimate;
mod macros;
mod range;

/// A rule for the cost of a call. `call.rs` applies it before a program runs, `actual.rs` when it does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cost {
    /// The cost is 1.
    One,
    Dyn,
    Equality,
    Comparison,
    Concatenation,
    Lists,
    Items,
    Values,
    InList,
    ToBytes,
    ToString,
    Contains,
    Affix,
    Matches,
    Find,
    Search,
    Scan,
    Replace,
    Split,
    Join,
    Format,
    Quote,
    Slice,
    Flatten,
    Sort,
    SortBy,
    Range,
    Reverse,
    Distinct,
    Sets,
    SetsTwice,
    Parse,
    ParseTwice,
    ContainsIp,
    ContainsCidr,
    Validate,
    Authorization,
    Selector,
}

/// The names in `functions.txt`.
const NAMES: [(&str, Cost); 37] = [
    ("dyn", Cost::Dyn),
    ("equality", Cost::Equality),
    ("comparison", Cost::Comparison),
    ("concatenation", Cost::Concatenation),
    ("lists", Cost::Lists),
    ("items", Cost::Items),
    ("values", Cost::Values),
    ("in_list", Cost::InList),
    ("to_bytes", Cost::ToBytes),
    ("to_string", Cost::ToString),
    ("contains", Cost::Contains),
    ("affix", Cost::Affix),
    ("matches", Cost::Matches),
    ("find", Cost::Find),
    ("search", Cost::Search),
    ("scan", Cost::Scan),
    ("replace", Cost::Replace),
    ("split", Cost::Split),
    ("join", Cost::Join),
    ("format", Cost::Format),
    ("quote", Cost::Quote),
    ("slice", Cost::Slice),
    ("flatten", Cost::Flatten),
    ("sort", Cost::Sort),
    ("sort_by", Cost::SortBy),
    ("range", Cost::Range),
    ("reverse", Cost::Reverse),
    ("distinct", Cost::Distinct),
    ("sets", Cost::Sets),
    ("sets_twice", Cost::SetsTwice),
    ("parse", Cost::Parse),
    ("parse_twice", Cost::ParseTwice),
    ("contains_ip", Cost::ContainsIp),
    ("contains_cidr", Cost::ContainsCidr),
    ("validate", Cost::Validate),
    ("authorization", Cost::Authorization),
    ("selector", Cost::Selector),
];

impl Cost {
    pub fn from_name(name: &str) -> Cost {
        let found = NAMES.iter().find(|(other, _)| *other == name);
        found.map_or(Cost::One, |(_, cost)| *cost)
    }
}

/// The cost of reading a character or byte.
pub const TRAVERSAL: f64 = 0.1;
/// The cost of a character of a regular expression, for each unit of reading the text.
pub const PATTERN: f64 = 0.25;
/// The cost of a new list.
pub const LIST: u64 = 10;
/// The cost of a new message.
pub const MESSAGE: u64 = 40;
/// The cost of asking the authorizer, which allows two such calls for each expression.
pub const AUTHORIZATION: u64 = 350_000;

/// The cost of parsing a selector of this length: a list of requirements, the shortest of which have two characters.
pub fn selector(length: u64) -> u64 {
    let requirements = scale(length, 0.5).saturating_mul(LIST + MESSAGE);
    LIST.saturating_add(scale(length, TRAVERSAL))
        .saturating_add(requirements)
}

/// Multiplies and rounds up.
pub fn scale(size: u64, factor: f64) -> u64 {
    let product = (size as f64 * factor).ceil();
    // Conversion of a larger double saturates.
    product as u64
}
