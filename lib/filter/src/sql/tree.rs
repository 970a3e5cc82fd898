//! The tree of a selector and its evaluation. A chain of operators is one node, so that only
//! brackets, signs and NOT make the tree deep.

use super::like::Like;
use super::value::{Number, Operator, Value};
use std::cmp::Ordering;

#[derive(Debug)]
pub(super) enum Node {
    Constant(Value<'static>),
    Text(String),
    Property(String),
    Arithmetic(Box<Self>, Vec<(Operator, Self)>),
    Compare(Box<[Self; 2]>, fn(Ordering) -> bool),
    /// A value, its lower bound and its upper bound.
    Between(Box<[Self; 3]>),
    In(Box<Self>, Vec<Self>),
    Like(Box<Self>, Box<Like>),
    IsNull(Box<Self>),
    Not(Box<Self>),
    And(Vec<Self>),
    Or(Vec<Self>),
}

/// Combines truth values: with OR if `decisive` is true, otherwise with AND.
fn combine(decisive: bool, truths: impl IntoIterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(!decisive);
    for truth in truths {
        if truth == Some(decisive) {
            return truth;
        }
        result = result.and(truth);
    }
    result
}

impl Node {
    /// Returns false for numbers and texts, which are never true.
    pub(super) fn is_condition(&self) -> bool {
        !matches!(self, Self::Constant(Value::Number(_)) | Self::Text(_) | Self::Arithmetic(..))
    }

    pub(super) fn value<'a>(&'a self, property: &impl Fn(&str) -> Value<'a>) -> Value<'a> {
        let of = |node: &'a Self| node.value(property);
        let truth = match self {
            Self::Constant(value) => return *value,
            Self::Text(text) => return Value::Text(text.as_bytes()),
            Self::Property(name) => return property(name),
            Self::Arithmetic(first, rest) => {
                let step = |left: Number, (operator, right): &'a (Operator, Self)| {
                    left.apply(*operator, of(right).number()?)
                };
                let result = of(first).number().and_then(|first| rest.iter().try_fold(first, step));
                return result.map_or(Value::Null, Value::Number);
            }
            Self::Compare(nodes, holds) => {
                let [left, right] = nodes.each_ref().map(of);
                left.compare(right).map(holds).or_else(|| {
                    let has_property = nodes.iter().any(|node| matches!(node, Self::Property(_)));
                    (has_property && left.is_typed() && right.is_typed()).then_some(false)
                })
            }
            Self::Between(nodes) => {
                let [value, low, high] = nodes.each_ref().map(of);
                let above = value.compare(low).map(Ordering::is_ge);
                combine(false, [above, value.compare(high).map(Ordering::is_le)])
            }
            Self::In(node, list) => {
                let value = of(node);
                combine(true, list.iter().map(|item| value.compare(of(item)).map(Ordering::is_eq)))
            }
            Self::Like(node, like) => {
                of(node).text().and_then(|text| Some(like.matches(str::from_utf8(text).ok()?)))
            }
            Self::IsNull(node) => Some(matches!(of(node), Value::Null)),
            Self::Not(node) => of(node).truth().map(|truth| !truth),
            Self::And(nodes) => combine(false, nodes.iter().map(|node| of(node).truth())),
            Self::Or(nodes) => combine(true, nodes.iter().map(|node| of(node).truth())),
        };
        truth.map_or(Value::Null, Value::Truth)
    }
}
