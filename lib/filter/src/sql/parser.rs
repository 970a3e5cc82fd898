//! Builds the tree of a selector by recursive descent. The operators bind in this order, weakest
//! first: OR, AND, NOT, predicates, `+` and `-`, `*`, `/` and `%`, signs.

use super::like::Like;
use super::tokens::{SelectorError, Token};
use super::tree::Node;
use super::value::{Number, Operator, Value};
use std::cmp::Ordering;

/// Limit of nested brackets, signs and NOT.
const DEPTH_MAX: usize = 64;
/// Limit of the nodes of a tree.
const NODES_MAX: usize = 1_024;

type Comparison = fn(Ordering) -> bool;
type Parsed<T = Node> = Result<T, SelectorError>;
type Rule = fn(&mut Parser) -> Parsed;

const COMPARISONS: [(&str, Comparison); 6] = [
    ("=", Ordering::is_eq),
    ("<>", Ordering::is_ne),
    ("<", Ordering::is_lt),
    ("<=", Ordering::is_le),
    (">", Ordering::is_gt),
    (">=", Ordering::is_ge),
];
const SIGNS: [(&str, Operator); 2] = [("+", Operator::Add), ("-", Operator::Subtract)];
const FACTORS: [(&str, Operator); 3] =
    [("*", Operator::Multiply), ("/", Operator::Divide), ("%", Operator::Remainder)];

/// Returns the tree and the number of its nodes.
pub(super) fn parse(tokens: Vec<(Token, usize)>) -> Parsed<(Node, usize)> {
    let mut parser = Parser { tokens, at: 0, depth: 0, nodes: 0 };
    let root = parser.or()?;
    if *parser.peek() != Token::End {
        return Err(parser.error("expected AND, OR or the end"));
    }
    Ok((parser.condition(root)?, parser.nodes))
}

struct Parser {
    tokens: Vec<(Token, usize)>,
    /// never moves beyond [`Token::End`]
    at: usize,
    depth: usize,
    nodes: usize,
}

impl Parser {
    fn peek(&self) -> &Token {
        &self.tokens[self.at].0
    }

    fn error(&self, message: impl Into<String>) -> SelectorError {
        SelectorError::at(self.tokens[self.at].1, message)
    }

    fn take(&mut self, fixed: &'static str) -> bool {
        let is_next = *self.peek() == Token::Fixed(fixed);
        self.at += usize::from(is_next);
        is_next
    }

    fn take_one_of<T: Copy>(&mut self, table: &[(&'static str, T)]) -> Option<T> {
        table.iter().find(|(fixed, _)| self.take(fixed)).map(|(_, meaning)| *meaning)
    }

    fn expect(&mut self, fixed: &'static str) -> Parsed<()> {
        if self.take(fixed) { Ok(()) } else { Err(self.error(format!("expected {fixed}"))) }
    }

    fn count(&mut self, node: Node) -> Parsed {
        self.nodes += 1;
        if self.nodes > NODES_MAX {
            return Err(self.error(format!("use at most {NODES_MAX} operands and operators")));
        }
        Ok(node)
    }

    fn nested(&mut self, rule: Rule) -> Parsed {
        if self.depth == DEPTH_MAX {
            return Err(self.error(format!("nest at most {DEPTH_MAX} levels")));
        }
        self.depth += 1;
        rule(self).inspect(|_| self.depth -= 1)
    }

    fn condition(&self, node: Node) -> Parsed {
        if node.is_condition() { Ok(node) } else { Err(self.error("expected a comparison")) }
    }

    fn or(&mut self) -> Parsed {
        self.junction("OR", |parser| parser.junction("AND", Self::not, Node::And), Node::Or)
    }

    fn junction(&mut self, word: &'static str, rule: Rule, join: fn(Vec<Node>) -> Node) -> Parsed {
        let first = rule(self)?;
        if *self.peek() != Token::Fixed(word) {
            return Ok(first);
        }
        let mut nodes = vec![self.condition(first)?];
        while self.take(word) {
            let next = rule(self)?;
            nodes.push(self.condition(next)?);
        }
        self.count(join(nodes))
    }

    fn not(&mut self) -> Parsed {
        if !self.take("NOT") {
            return self.sum().and_then(|left| self.predicate(left));
        }
        let node = self.nested(Self::not)?;
        self.count(Node::Not(self.condition(node)?.into()))
    }

    fn predicate(&mut self, left: Node) -> Parsed {
        if let Some(holds) = self.take_one_of(&COMPARISONS) {
            let right = self.sum()?;
            return self.count(Node::Compare([left, right].into(), holds));
        }
        let tests_null = self.take("IS");
        let is_negated = self.take("NOT");
        let node = if tests_null {
            self.expect("NULL")?;
            Node::IsNull(left.into())
        } else if self.take("BETWEEN") {
            let low = self.sum()?;
            self.expect("AND")?;
            Node::Between([left, low, self.sum()?].into())
        } else if self.take("IN") {
            Node::In(left.into(), self.list()?)
        } else if self.take("LIKE") {
            Node::Like(left.into(), self.like()?.into())
        } else if is_negated {
            return Err(self.error("expected BETWEEN, IN or LIKE"));
        } else {
            return Ok(left);
        };
        let node = self.count(node)?;
        if is_negated { self.count(Node::Not(node.into())) } else { Ok(node) }
    }

    fn list(&mut self) -> Parsed<Vec<Node>> {
        self.expect("(")?;
        let mut items = vec![self.sum()?];
        while self.take(",") {
            items.push(self.sum()?);
        }
        self.expect(")").map(|()| items)
    }

    fn like(&mut self) -> Parsed<Like> {
        let pattern = self.text()?;
        let escape = if self.take("ESCAPE") { Some(self.text()?.parse()) } else { None };
        let escape = escape.transpose().map_err(|_| self.error("use one character as escape"))?;
        Like::new(&pattern, escape).map_err(|why| self.error(why))
    }

    fn text(&mut self) -> Parsed<String> {
        let Token::Text(text) = self.peek().clone() else {
            return Err(self.error("expected text in single quotes"));
        };
        self.at += 1;
        Ok(text)
    }

    fn sum(&mut self) -> Parsed {
        self.chain(&SIGNS, |parser| parser.chain(&FACTORS, Self::operand))
    }

    fn chain(&mut self, operators: &[(&'static str, Operator)], rule: Rule) -> Parsed {
        let first = rule(self)?;
        let mut rest = Vec::new();
        while let Some(operator) = self.take_one_of(operators) {
            rest.push((operator, rule(self)?));
        }
        if rest.is_empty() { Ok(first) } else { self.count(Node::Arithmetic(first.into(), rest)) }
    }

    fn operand(&mut self) -> Parsed {
        if let Some(sign) = self.take_one_of(&SIGNS) {
            let zero = Node::Constant(Value::Number(Number::Exact(0)));
            let signed = vec![(sign, self.nested(Self::operand)?)];
            return self.count(Node::Arithmetic(zero.into(), signed));
        }
        if self.take("(") {
            let node = self.nested(Self::or)?;
            return self.expect(")").map(|()| node);
        }
        let node = match self.peek().clone() {
            Token::Name(name) => Node::Property(name),
            Token::Text(text) => Node::Text(text),
            Token::Number(number) => Node::Constant(Value::Number(number)),
            Token::Fixed("TRUE") => Node::Constant(Value::Truth(true)),
            Token::Fixed("FALSE") => Node::Constant(Value::Truth(false)),
            Token::Fixed("NULL") => Node::Constant(Value::Null),
            Token::Fixed(_) | Token::End => return Err(self.error("expected a name or a value")),
        };
        self.at += 1;
        self.count(node)
    }
}
