//! The text of expressions, and their syntax tree.

pub mod expression;
mod lexer;
mod literal;
mod macros;
pub mod parser;
pub mod source;
