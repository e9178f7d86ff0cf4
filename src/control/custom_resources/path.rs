//! Paths of fields, which are only formatted for errors.

use std::fmt;

/// Where a value or a schema stands, as a list that grows with the depth of a walk.
#[derive(Debug, Clone, Copy)]
pub struct Path<'a> {
    above: Option<&'a Path<'a>>,
    element: Element<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Element<'a> {
    Root,
    Field(&'a str),
    Entry(&'a str),
    Key(&'a str),
    Index(usize),
}

impl<'a> Path<'a> {
    /// The object itself, which upstream prints as `<nil>`.
    pub const ROOT: Path<'static> = Path {
        above: None,
        element: Element::Root,
    };

    /// `above.name`
    pub fn field(&'a self, name: &'a str) -> Path<'a> {
        self.with(Element::Field(name))
    }

    /// The value of a map in messages about values: `above.name`, and `.name` in the object itself.
    pub fn entry(&'a self, name: &'a str) -> Path<'a> {
        self.with(Element::Entry(name))
    }

    /// `above[key]`
    pub fn key(&'a self, key: &'a str) -> Path<'a> {
        self.with(Element::Key(key))
    }

    /// `above[index]`
    pub fn index(&'a self, index: usize) -> Path<'a> {
        self.with(Element::Index(index))
    }

    fn with(&'a self, element: Element<'a>) -> Path<'a> {
        Path {
            above: Some(self),
            element,
        }
    }

    pub fn is_root(&self) -> bool {
        matches!(self.element, Element::Root)
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let above = self.above.filter(|above| !above.is_root());
        if let Some(above) = above {
            above.fmt(formatter)?;
        }
        match self.element {
            Element::Root => formatter.write_str("<nil>"),
            Element::Entry(name) => write!(formatter, ".{name}"),
            Element::Field(name) if above.is_some() => write!(formatter, ".{name}"),
            Element::Field(name) => formatter.write_str(name),
            Element::Key(key) => write!(formatter, "[{key}]"),
            Element::Index(index) => write!(formatter, "[{index}]"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notation() {
        let spec = Path::ROOT.field("spec");
        let list = spec.field("list");
        let item = list.index(3);
        assert_eq!(
            item.key("a.b").field("c").to_string(),
            "spec.list[3][a.b].c"
        );
        assert_eq!(Path::ROOT.to_string(), "<nil>");
        assert_eq!(Path::ROOT.index(0).to_string(), "[0]");
    }
}
