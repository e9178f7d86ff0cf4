//! Parses the text of an expression by recursive descent.

use super::{literal, macros};
use crate::syntax::expression::{
    Call, Element, Entry, Expression, Field, INDEX, Kind, Literal, Message, OPTIONAL_INDEX, Select,
    SelectMode,
};
use crate::syntax::lexer::{Lexer, Token, TokenKind};
use crate::syntax::source::SourceError;
use std::convert::Infallible;

/// Upstream's limit on code points.
const LENGTH_MAX: usize = 100_000;
/// Upstream's limit on nesting, which includes chains of operators such as `a + b + c` and `a.b.c`. Lists, maps and the
/// arguments of calls count twice, because they take more of the stack.
const DEPTH_MAX: u32 = 250;

/// Words that CEL reserves. They may name fields, but not variables.
pub const RESERVED: [&str; 21] = [
    "as",
    "break",
    "const",
    "continue",
    "else",
    "false",
    "for",
    "function",
    "if",
    "import",
    "in",
    "let",
    "loop",
    "namespace",
    "null",
    "package",
    "return",
    "true",
    "var",
    "void",
    "while",
];

/// A syntax tree, and the position of each node.
#[derive(Debug)]
pub struct Parsed {
    pub root: Expression,
    pub positions: Vec<u32>,
}

pub fn parse(source: &str) -> Result<Parsed, SourceError> {
    let length = if source.len() > LENGTH_MAX {
        source.chars().count()
    } else {
        0
    };
    if length > LENGTH_MAX {
        return Err(SourceError {
            position: 0,
            message: format!(
                "expression code point size exceeds limit: size: {length}, limit {LENGTH_MAX}"
            ),
        });
    }
    let mut lexer = Lexer::new(source);
    let token = lexer.next_token()?;
    let mut parser = Parser {
        lexer,
        token,
        positions: Vec::new(),
        depth: 0,
        heights: Vec::new(),
        height_max: 0,
    };
    let root = parser.expression()?;
    parser.check_depth()?;
    if parser.token.kind != TokenKind::End {
        return Err(parser.unexpected("<EOF>"));
    }
    Ok(Parsed {
        root,
        positions: parser.positions,
    })
}

pub struct Parser<'s> {
    lexer: Lexer<'s>,
    token: Token<'s>,
    positions: Vec<u32>,
    depth: u32,
    /// The levels below each node. Chains in parentheses, as in `((a + b + c) + d + e) + f`, make a tree higher than `depth`,
    /// and it is checked, evaluated and dropped by recursion.
    heights: Vec<u32>,
    height_max: u32,
}

type Parse<T> = Result<T, SourceError>;

/// Binary operators, with how strongly they bind.
const OPERATORS: [(&str, u8, &str); 14] = [
    ("||", 0, "||"),
    ("&&", 1, "&&"),
    ("<", 2, "_<_"),
    ("<=", 2, "_<=_"),
    (">=", 2, "_>=_"),
    (">", 2, "_>_"),
    ("==", 2, "_==_"),
    ("!=", 2, "_!=_"),
    ("in", 2, "@in"),
    ("+", 3, "_+_"),
    ("-", 3, "_-_"),
    ("*", 4, "_*_"),
    ("/", 4, "_/_"),
    ("%", 4, "_%_"),
];

impl<'s> Parser<'s> {
    pub fn node(&mut self, position: u32, kind: Kind) -> Expression {
        let id = self.positions.len() as u32;
        self.positions.push(position);
        self.heights.push(0);
        let mut node = Expression { id, kind };
        let Ok(()) = node.visit_children::<Infallible>(&mut |child| {
            self.raise(id, child);
            Ok(())
        });
        node
    }

    /// Makes a node higher than its child.
    #[expect(clippy::indexing_slicing, reason = "`node` gives each node its place")]
    fn raise(&mut self, parent: u32, child: &Expression) {
        let height = self.heights[parent as usize].max(self.heights[child.id as usize] + 1);
        self.heights[parent as usize] = height;
        self.height_max = self.height_max.max(height);
    }

    pub fn call(&mut self, position: u32, name: &str, arguments: Vec<Expression>) -> Expression {
        let call = Call {
            name: name.into(),
            arguments,
            function: None,
            costs: Vec::new(),
        };
        self.node(position, Kind::Call(Box::new(call)))
    }

    /// An error at a node that was parsed.
    #[expect(clippy::indexing_slicing, reason = "`node` gives each node its place")]
    pub fn error_at<T>(&self, expression: &Expression, message: impl Into<String>) -> Parse<T> {
        Err(SourceError {
            position: self.positions[expression.id as usize],
            message: message.into(),
        })
    }

    fn unexpected(&self, expected: &str) -> SourceError {
        let found = match self.token.kind {
            TokenKind::End => "<EOF>",
            _ => self.token.text,
        };
        SourceError {
            position: self.token.position,
            message: format!("Syntax error: mismatched input '{found}' expecting {expected}"),
        }
    }

    fn advance(&mut self) -> Parse<Token<'s>> {
        self.check_depth()?;
        let next = self.lexer.next_token()?;
        Ok(std::mem::replace(&mut self.token, next))
    }

    /// Takes a symbol if it is next.
    fn take(&mut self, symbol: &str) -> Parse<Option<u32>> {
        if self.token.is(symbol) {
            return Ok(Some(self.advance()?.position));
        }
        Ok(None)
    }

    fn expect(&mut self, symbol: &str) -> Parse<u32> {
        match self.take(symbol)? {
            Some(position) => Ok(position),
            None => Err(self.unexpected(&format!("'{symbol}'"))),
        }
    }

    /// Counts a level of nesting. The caller takes the levels back when it returns.
    fn descend(&mut self) -> Parse<()> {
        self.depth += 1;
        self.check_depth()
    }

    fn check_depth(&self) -> Parse<()> {
        if self.depth.max(self.height_max) > DEPTH_MAX {
            return Err(SourceError {
                position: self.token.position,
                message: format!("expression recursion limit exceeded: {DEPTH_MAX}"),
            });
        }
        Ok(())
    }

    fn expression(&mut self) -> Parse<Expression> {
        let depth = self.depth;
        self.descend()?;
        let condition = self.binary(0)?;
        let result = if let Some(position) = self.take("?")? {
            let value = self.binary(0)?;
            self.expect(":")?;
            let other = self.expression()?;
            self.node(
                position,
                Kind::Conditional(Box::new([condition, value, other])),
            )
        } else {
            condition
        };
        self.depth = depth;
        Ok(result)
    }

    /// Operands joined by operators that bind at least as strongly as `strength`.
    fn binary(&mut self, strength: u8) -> Parse<Expression> {
        let depth = self.depth;
        let mut left = self.unary()?;
        while let Some((_, next, name)) = OPERATORS
            .iter()
            .find(|(symbol, next, _)| *next >= strength && self.token.is(symbol))
        {
            let position = self.advance()?.position;
            if *next > 1 {
                self.descend()?;
            }
            let right = self.binary(next + 1)?;
            left = self.join(position, name, left, right);
        }
        self.depth = depth;
        Ok(left)
    }

    /// Chains of `&&` or `||` become one node, so that they may be long.
    fn join(
        &mut self,
        position: u32,
        name: &str,
        mut left: Expression,
        right: Expression,
    ) -> Expression {
        match (name, &mut left.kind) {
            ("&&", Kind::And(operands)) | ("||", Kind::Or(operands)) => {
                self.raise(left.id, &right);
                operands.push(right);
                left
            }
            ("&&", _) => self.node(position, Kind::And(vec![left, right])),
            ("||", _) => self.node(position, Kind::Or(vec![left, right])),
            _ => self.call(position, name, vec![left, right]),
        }
    }

    fn unary(&mut self) -> Parse<Expression> {
        let (symbol, name) = match self.token {
            token if token.is("!") => ("!", "!_"),
            token if token.is("-") => ("-", "-_"),
            _ => return self.member(None),
        };
        let position = self.token.position;
        let mut last = position;
        let mut count = 0;
        while let Some(next) = self.take(symbol)? {
            last = next;
            count += 1;
        }
        // The last minus before a number belongs to it.
        let is_number = matches!(self.token.kind, TokenKind::Int | TokenKind::Double);
        let operand = if symbol == "!" {
            let minus = self.take("-")?;
            self.member(minus)?
        } else if is_number {
            count -= 1;
            self.member(Some(last))?
        } else {
            self.member(None)?
        };
        if count % 2 == 0 {
            return Ok(operand);
        }
        Ok(self.call(position, name, vec![operand]))
    }

    /// A value followed by fields, calls and indexes. A number may have a minus, whose position is given.
    fn member(&mut self, minus: Option<u32>) -> Parse<Expression> {
        let depth = self.depth;
        let mut operand = self.primary(minus)?;
        loop {
            if let Some(position) = self.take(".")? {
                operand = self.field_or_call(position, operand)?;
            } else if let Some(position) = self.take("[")? {
                let name = if self.take("?")?.is_some() {
                    OPTIONAL_INDEX
                } else {
                    INDEX
                };
                let index = self.expression()?;
                self.expect("]")?;
                operand = self.call(position, name, vec![operand, index]);
            } else if self.token.is("{")
                && let Some(name) = operand.qualified_name()
            {
                operand = self.message(&name)?;
            } else {
                self.depth = depth;
                return Ok(operand);
            }
            self.descend()?;
        }
    }

    fn field_or_call(&mut self, dot: u32, operand: Expression) -> Parse<Expression> {
        let is_optional = self.take("?")?.is_some();
        let is_quoted = self.token.kind == TokenKind::QuotedName;
        let field = self.field_name()?;
        if !is_optional && !is_quoted && self.token.is("(") {
            let position = self.token.position;
            let arguments = self.arguments()?;
            return macros::member_call(self, position, field, operand, arguments);
        }
        let select = Select {
            operand,
            field: field.into(),
            mode: if is_optional {
                SelectMode::Optional
            } else {
                SelectMode::Value
            },
        };
        Ok(self.node(dot, Kind::Select(Box::new(select))))
    }

    fn field_name(&mut self) -> Parse<&'s str> {
        let name = match self.token.kind {
            TokenKind::Name => self.token.text,
            TokenKind::QuotedName => self.token.text.trim_matches('`'),
            _ => return Err(self.unexpected("IDENTIFIER")),
        };
        self.advance()?;
        Ok(name)
    }

    fn arguments(&mut self) -> Parse<Vec<Expression>> {
        let depth = self.depth;
        self.descend()?;
        self.expect("(")?;
        let mut arguments = Vec::new();
        while !self.token.is(")") {
            arguments.push(self.expression()?);
            if self.take(",")?.is_none() {
                break;
            }
            if self.token.is(")") {
                return Err(self.unexpected("a value"));
            }
        }
        self.expect(")")?;
        self.depth = depth;
        Ok(arguments)
    }

    fn primary(&mut self, minus: Option<u32>) -> Parse<Expression> {
        let token = self.token;
        match token.kind {
            TokenKind::Int | TokenKind::Double => self.literal(minus),
            _ if minus.is_some() => Err(self.unexpected("a number")),
            TokenKind::Uint | TokenKind::String | TokenKind::Bytes => self.literal(None),
            TokenKind::Name => self.name(""),
            TokenKind::Symbol => self.symbol(),
            TokenKind::QuotedName | TokenKind::End => Err(self.unexpected("a value")),
        }
    }

    fn literal(&mut self, minus: Option<u32>) -> Parse<Expression> {
        let token = self.advance()?;
        let position = minus.unwrap_or(token.position);
        let literal = literal::parse(&token, minus.is_some())
            .map_err(|message| SourceError { position, message })?;
        Ok(self.node(position, Kind::Literal(literal)))
    }

    fn symbol(&mut self) -> Parse<Expression> {
        let token = self.token;
        let literal = match token.text {
            "true" => Literal::Bool(true),
            "false" => Literal::Bool(false),
            "null" => Literal::Null,
            "(" => {
                self.advance()?;
                let inner = self.expression()?;
                self.expect(")")?;
                return Ok(inner);
            }
            "[" => return self.list(),
            "{" => return self.map(),
            "." => {
                self.advance()?;
                return self.name(".");
            }
            _ => return Err(self.unexpected("a value")),
        };
        self.advance()?;
        Ok(self.node(token.position, Kind::Literal(literal)))
    }

    fn name(&mut self, dot: &str) -> Parse<Expression> {
        if self.token.kind != TokenKind::Name {
            return Err(self.unexpected("IDENTIFIER"));
        }
        let token = self.advance()?;
        if RESERVED.contains(&token.text) {
            return Err(SourceError {
                position: token.position,
                message: format!("reserved identifier: {}", token.text),
            });
        }
        if self.token.is("(") {
            let position = self.token.position;
            let arguments = self.arguments()?;
            return macros::call(self, position, token.text, arguments);
        }
        Ok(self.node(
            token.position,
            Kind::Name(format!("{dot}{}", token.text).into()),
        ))
    }

    fn list(&mut self) -> Parse<Expression> {
        self.descend()?;
        let position = self.expect("[")?;
        let mut elements = Vec::new();
        while !self.token.is("]") {
            let is_optional = self.take("?")?.is_some();
            let value = self.expression()?;
            elements.push(Element { is_optional, value });
            if self.take(",")?.is_none() {
                break;
            }
        }
        self.expect("]")?;
        Ok(self.node(position, Kind::List(elements)))
    }

    /// The fields of a message, whose name was parsed as an operand.
    fn message(&mut self, name: &str) -> Parse<Expression> {
        let depth = self.depth;
        self.descend()?;
        let position = self.expect("{")?;
        let mut fields = Vec::new();
        while !self.token.is("}") {
            let is_optional = self.take("?")?.is_some();
            let name = self.field_name()?;
            self.expect(":")?;
            let value = self.expression()?;
            fields.push(Field {
                is_optional,
                name: name.into(),
                value,
            });
            if self.take(",")?.is_none() {
                break;
            }
        }
        self.expect("}")?;
        self.depth = depth;
        let message = Message {
            name: name.into(),
            fields,
        };
        Ok(self.node(position, Kind::Message(Box::new(message))))
    }

    fn map(&mut self) -> Parse<Expression> {
        self.descend()?;
        let position = self.expect("{")?;
        let mut entries = Vec::new();
        while !self.token.is("}") {
            let is_optional = self.take("?")?.is_some();
            let key = self.expression()?;
            self.expect(":")?;
            let value = self.expression()?;
            entries.push(Entry {
                is_optional,
                key,
                value,
            });
            if self.take(",")?.is_none() {
                break;
            }
        }
        self.expect("}")?;
        Ok(self.node(position, Kind::Map(entries)))
    }
}
