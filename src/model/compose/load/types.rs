//! The types that the schema is written in.

use super::context::Scope;
use super::node::Node;
use crate::Error;
use serde_json::Value;

#[derive(Clone, Copy)]
pub enum Type {
    /// The content of an extension.
    Any,
    Text,
    /// A string, number or boolean, which becomes text.
    Scalar,
    /// One of these words.
    OneOf(&'static str),
    Bool,
    Integer,
    Unsigned,
    Float,
    Bytes,
    Duration,
    FileMode,
    /// Merging appends.
    List(&'static Type),
    /// A list in which an item replaces an earlier one that has the same identity.
    Set(fn(&Node) -> String, &'static Type),
    /// A mapping with any keys.
    Map(&'static Type),
    /// A mapping whose keys are names of services, volumes and the like.
    Named(&'static Type),
    /// Each row has the keys of one type, separated by spaces.
    Struct(&'static [(&'static str, Type)]),

    // The rest modify another type.
    /// The function rewrites other spellings, before files are merged.
    Short(fn(&mut Node, &Scope) -> Result<(), Error>, &'static Type),
    /// The function checks or completes the merged value.
    Then(fn(&mut Value) -> Result<(), Error>, &'static Type),
    /// A later file replaces the value as a whole.
    Replaced(&'static Type),
    /// Like `Replaced`, but only if the files differ in this key.
    ReplacedBy(&'static str, &'static Type),
    Nullable(&'static Type),
    Required(&'static Type),
    /// The model has the value even if it is zero or empty.
    Kept(&'static Type),
    /// Like `Kept`, and a missing value becomes this JSON.
    Or(&'static str, &'static Type),
}

impl Type {
    /// This type and all that it modifies, outermost first.
    pub fn layers(self) -> impl Iterator<Item = Type> {
        std::iter::successors(Some(self), |layer| match layer {
            Type::Short(_, inner)
            | Type::Then(_, inner)
            | Type::Replaced(inner)
            | Type::ReplacedBy(_, inner)
            | Type::Nullable(inner)
            | Type::Required(inner)
            | Type::Kept(inner)
            | Type::Or(_, inner) => Some(**inner),
            _ => None,
        })
    }

    /// The type without modifiers.
    pub fn base(self) -> Type {
        self.layers().last().unwrap_or(self)
    }

    /// The keys of a struct.
    pub fn fields(self) -> impl Iterator<Item = (&'static str, Type)> {
        let rows = match self.base() {
            Type::Struct(rows) => rows,
            _ => &[],
        };
        rows.iter()
            .flat_map(|(keys, field)| keys.split(' ').map(|key| (key, *field)))
    }

    /// The type of a key or an item; `None` for a key that a struct does not have.
    pub fn child(self, key: &str) -> Option<Type> {
        match self.base() {
            Type::List(item) | Type::Set(_, item) | Type::Map(item) | Type::Named(item) => {
                Some(*item)
            }
            Type::Any => Some(Type::Any),
            _ => self
                .fields()
                .find_map(|(name, field)| (name == key).then_some(field)),
        }
    }
}
