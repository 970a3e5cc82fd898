//! Finds the parts of `value` that an expression reads, so that all others can be skipped.

use super::arithmetic;
use cel::IdedExpr;
use cel::common::ast::{EntryExpr, Expr, LiteralValue, operators};
use std::collections::BTreeMap;

/// The variable that holds the value of a message.
pub(super) const VALUE: &str = "value";

/// The parts of a JSON value that an expression reads.
#[derive(Default)]
pub(super) struct Fields {
    /// The expression may read everything in the value.
    pub(super) is_whole: bool,
    named: BTreeMap<String, Fields>,
}

impl Fields {
    /// Returns `None` if the expression does not read `value`. Also rewrites the operators that
    /// calculate with `value`; see [`arithmetic`].
    pub(super) fn prepare(expression: &mut IdedExpr) -> Option<Self> {
        let mut fields = Self::default();
        fields.collect(expression).then_some(fields)
    }

    /// Returns what is read of a field, if anything.
    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        if self.is_whole { Some(self) } else { self.named.get(name) }
    }

    /// Adds the fields that a node reads. Returns true if there are any.
    fn collect(&mut self, node: &mut IdedExpr) -> bool {
        if let Some(field) = self.add_path(node) {
            let is_presence_test = matches!(&node.expr, Expr::Select(select) if select.test);
            field.is_whole |= !is_presence_test;
            return true;
        }

        let mut reads_value = false;
        for operand in operands(node) {
            reads_value |= self.collect(operand);
        }
        if reads_value && let Expr::Call(call) = &mut node.expr {
            arithmetic::rewrite(call);
        }
        reads_value
    }

    /// Adds the field of a path such as `value.a['b']`. Returns `None` for any other node.
    fn add_path(&mut self, node: &IdedExpr) -> Option<&mut Self> {
        let (parent, name) = match &node.expr {
            Expr::Ident(name) if name == VALUE => return Some(self),
            Expr::Select(select) => (&*select.operand, select.field.as_str()),
            Expr::Call(call) if call.func_name == operators::INDEX => {
                let [parent, index] = &call.args[..] else { return None };
                let Expr::Literal(LiteralValue::String(name)) = &index.expr else { return None };
                (parent, name.inner())
            }
            _ => return None,
        };
        Some(self.add_path(parent)?.named.entry(name.to_owned()).or_default())
    }
}

fn operands(node: &mut IdedExpr) -> Vec<&mut IdedExpr> {
    match &mut node.expr {
        Expr::Select(select) => vec![&mut select.operand],
        Expr::Call(call) => call.target.as_deref_mut().into_iter().chain(&mut call.args).collect(),
        Expr::List(list) => list.elements.iter_mut().collect(),
        Expr::Map(map) => map
            .entries
            .iter_mut()
            .flat_map(|entry| match &mut entry.expr {
                EntryExpr::MapEntry(entry) => vec![&mut entry.key, &mut entry.value],
                EntryExpr::StructField(field) => vec![&mut field.value],
            })
            .collect(),
        _ => Vec::new(),
    }
}
