//! CEL's macros: `has`, `all`, `exists`, `map` and the others become nodes of their own.

use crate::syntax::expression::{
    Bind, BindKind, Expression, Fold, FoldKind, Kind, Select, SelectMode,
};
use crate::syntax::parser::Parser;
use crate::syntax::source::SourceError;

type Parse<T> = Result<T, SourceError>;

/// Upstream's accumulator, which no variable may hide.
const ACCUMULATOR: &str = "__result__";

/// The list that `sortBy` sorts. No expression can use this name.
const SORTED: &str = "@sorted";

/// The macros on lists and maps, with the numbers of their variables and of the other arguments.
const FOLDS: [(&str, usize, usize, FoldKind); 16] = [
    ("all", 1, 1, FoldKind::All),
    ("all", 2, 1, FoldKind::All),
    ("exists", 1, 1, FoldKind::Exists),
    ("exists", 2, 1, FoldKind::Exists),
    ("exists_one", 1, 1, FoldKind::ExistsOne),
    ("exists_one", 2, 1, FoldKind::ExistsOne),
    ("existsOne", 1, 1, FoldKind::ExistsOne),
    ("existsOne", 2, 1, FoldKind::ExistsOne),
    ("map", 1, 1, FoldKind::List),
    ("map", 1, 2, FoldKind::List),
    ("transformList", 2, 1, FoldKind::List),
    ("transformList", 2, 2, FoldKind::List),
    ("transformMap", 2, 1, FoldKind::Map),
    ("transformMap", 2, 2, FoldKind::Map),
    ("transformMapEntry", 2, 1, FoldKind::MapEntry),
    ("transformMapEntry", 2, 2, FoldKind::MapEntry),
];

/// A call of a function that is no member: `has(a.b)` or `size(x)`.
pub fn call(
    parser: &mut Parser,
    position: u32,
    name: &str,
    mut arguments: Vec<Expression>,
) -> Parse<Expression> {
    if name != "has" || arguments.len() != 1 {
        return Ok(parser.call(position, name, arguments));
    }
    let argument = arguments.remove(0);
    match argument.kind {
        Kind::Select(select) if select.mode == SelectMode::Value => {
            let select = Select {
                mode: SelectMode::Presence,
                ..*select
            };
            Ok(parser.node(position, Kind::Select(Box::new(select))))
        }
        _ => parser.error_at(&argument, "invalid argument to has() macro"),
    }
}

/// A call of a member function: `list.all(x, x > 0)` or `text.contains('a')`.
#[expect(
    clippy::indexing_slicing,
    reason = "macros are found by the number of their arguments"
)]
pub fn member_call(
    parser: &mut Parser,
    position: u32,
    name: &str,
    target: Expression,
    mut arguments: Vec<Expression>,
) -> Parse<Expression> {
    let count = arguments.len();
    if name == "filter" && count == 2 {
        let filter = arguments.pop();
        let variable = variable(parser, &arguments[0], "argument is not an identifier")?;
        let fold = Fold {
            kind: FoldKind::List,
            range: target,
            variables: vec![variable],
            filter,
            step: arguments.remove(0),
        };
        return Ok(parser.node(position, Kind::Fold(Box::new(fold))));
    }
    let fold = FOLDS.iter().find(|(macro_name, variables, others, _)| {
        *macro_name == name && variables + others == count
    });
    if let Some((_, variable_count, _, kind)) = fold {
        return fold_macro(parser, position, *kind, *variable_count, target, arguments);
    }
    if count == 2 && matches!(name, "optMap" | "optFlatMap" | "sortBy") {
        return bind_macro(parser, position, name, target, arguments);
    }
    arguments.insert(0, target);
    Ok(parser.call(position, &format!(".{name}"), arguments))
}

#[expect(
    clippy::indexing_slicing,
    reason = "macros are found by the number of their arguments"
)]
fn fold_macro(
    parser: &mut Parser,
    position: u32,
    kind: FoldKind,
    variable_count: usize,
    range: Expression,
    mut arguments: Vec<Expression>,
) -> Parse<Expression> {
    let mut others = arguments.split_off(variable_count);
    let message = if variable_count == 1 && kind == FoldKind::List {
        "argument is not an identifier"
    } else {
        "argument must be a simple name"
    };
    let variables: Vec<Box<str>> = arguments
        .iter()
        .map(|argument| variable(parser, argument, message))
        .collect::<Parse<_>>()?;
    if let [first, second] = &variables[..]
        && first == second
    {
        return parser.error_at(&arguments[1], format!("duplicate variable name: {first}"));
    }
    let step = others.remove(others.len() - 1);
    let fold = Fold {
        kind,
        range,
        variables,
        filter: others.pop(),
        step,
    };
    Ok(parser.node(position, Kind::Fold(Box::new(fold))))
}

/// `sortBy` sorts by a list of keys that it computes first.
#[expect(
    clippy::indexing_slicing,
    reason = "macros are found by the number of their arguments"
)]
fn bind_macro(
    parser: &mut Parser,
    position: u32,
    name: &str,
    target: Expression,
    mut arguments: Vec<Expression>,
) -> Parse<Expression> {
    let body = arguments.remove(1);
    let (kind, message) = match name {
        "optMap" => (
            BindKind::OptionalMap,
            "optMap() variable name must be a simple identifier",
        ),
        "optFlatMap" => (
            BindKind::OptionalFlatMap,
            "optFlatMap() variable name must be a simple identifier",
        ),
        _ => (BindKind::Value, "argument is not an identifier"),
    };
    let variable = variable(parser, &arguments[0], message)?;
    if kind != BindKind::Value {
        let bind = Bind {
            kind,
            target,
            variable,
            body,
        };
        return Ok(parser.node(position, Kind::Bind(Box::new(bind))));
    }
    let fold = Fold {
        kind: FoldKind::List,
        range: parser.node(position, Kind::Name(SORTED.into())),
        variables: vec![variable],
        filter: None,
        step: body,
    };
    let keys = parser.node(position, Kind::Fold(Box::new(fold)));
    let list = parser.node(position, Kind::Name(SORTED.into()));
    let bind = Bind {
        kind,
        target,
        variable: SORTED.into(),
        body: parser.call(position, ".@sortByAssociatedKeys", vec![list, keys]),
    };
    Ok(parser.node(position, Kind::Bind(Box::new(bind))))
}

fn variable(parser: &Parser, argument: &Expression, message: &str) -> Parse<Box<str>> {
    match &argument.kind {
        Kind::Name(name) if **name == *ACCUMULATOR => parser.error_at(
            argument,
            "iteration variable overwrites accumulator variable",
        ),
        Kind::Name(name) if !name.starts_with('.') => Ok(name.clone()),
        _ => parser.error_at(argument, message),
    }
}
