//! The functions of CEL and Kubernetes. `functions.txt` declares them.

mod addresses;
pub mod authorization;
pub mod conversions;
pub mod format;
mod lists;
mod operators;
mod optionals;
pub mod quantity;
pub mod semver;
mod strings;
mod text_format;
pub mod time;
pub mod url;

use crate::evaluator::meter::Meter;
use crate::evaluator::value::{Error, Result, Value};

pub use text_format::check as check_format;

/// A function gets its arguments evaluated, the target first. It chooses by their types, which are checked only statically.
pub type Function = for<'a> fn(&mut Meter, &[Value<'a>]) -> Result<Value<'a>>;

fn argument<'v, 'a>(arguments: &'v [Value<'a>], index: usize) -> Result<&'v Value<'a>> {
    arguments.get(index).ok_or_else(Error::no_overload)
}

/// `None` for functions that do not evaluate all of their arguments; the evaluator has them.
pub fn find(name: &str) -> Option<Function> {
    [
        operators::find,
        conversions::find,
        time::find,
        strings::find,
        lists::find,
        optionals::find,
        url::find,
        addresses::find,
        quantity::find,
        semver::find,
        format::find,
        authorization::find,
    ]
    .iter()
    .find_map(|find| find(name))
}
