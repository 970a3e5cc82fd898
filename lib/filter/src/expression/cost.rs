//! Highest cost of a filter expression, by the bytes of text in a message. The unit is about 1 ns
//! of work: a byte that is read or copied, or a node that is evaluated. The cost is computed once,
//! when the filter is compiled; unknown functions are refused.

use super::fields::VALUE;
use crate::error::Error;
use cel::IdedExpr;
use cel::common::ast::{EntryExpr, Expr, LiteralValue};
use regex::{Regex, RegexBuilder};

/// Limit of nested nodes.
const DEPTH_MAX: usize = 128;
/// Limit of patterns in one filter.
const PATTERNS_MAX: usize = 16;
/// Limit of a compiled pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 64 << 10;
/// Bytes of a compiled pattern that cost one step for each byte of text.
const PATTERN_BYTES_A_STEP: u64 = 16;
/// Limit of the memory for matching beside the compiled pattern, in bytes.
const MATCHING_BYTES_MAX: usize = 256 << 10;
/// Longest text of a number, time or duration, in bytes.
const SCALAR_BYTES: u64 = 400;

/// A cost or size that grows linearly with the bytes of text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Linear {
    fixed: u64,
    per_byte: u64,
}

impl Linear {
    const fn fixed(fixed: u64) -> Self {
        Self { fixed, per_byte: 0 }
    }

    fn and(self, other: Self) -> Self {
        let fixed = self.fixed.saturating_add(other.fixed);
        Self { fixed, per_byte: self.per_byte.saturating_add(other.per_byte) }
    }

    fn or(self, other: Self) -> Self {
        Self { fixed: self.fixed.max(other.fixed), per_byte: self.per_byte.max(other.per_byte) }
    }

    fn times(self, by: u64) -> Self {
        Self { fixed: self.fixed.saturating_mul(by), per_byte: self.per_byte.saturating_mul(by) }
    }

    /// Value for a text of this many bytes.
    pub(super) fn of(self, bytes: usize) -> u64 {
        self.fixed.saturating_add(self.per_byte.saturating_mul(bytes as u64))
    }

    /// Further steps for each byte of text.
    pub(super) fn per_byte(self) -> u64 {
        self.per_byte
    }
}

/// Bounds of a value that are known in advance.
#[derive(Clone, Copy, Default)]
struct Estimate {
    /// bytes of the value
    size: Linear,
    /// cost of evaluating it
    work: Linear,
}

/// A checked expression with its compiled patterns.
#[derive(Default)]
pub(super) struct Checked {
    /// Patterns; calls of `matches` are rewritten to [`MATCH`] with an index in this list.
    pub(super) patterns: Vec<Regex>,
    /// Highest cost of the expression.
    pub(super) work: Linear,
    /// Levels below the root of the expression.
    pub(super) depth: usize,
    /// Mentions of `value` so far.
    value_count: usize,
}

/// Function that replaces calls of `matches` with a literal pattern. Expressions cannot contain
/// this name.
pub(super) const MATCH: &str = "@match";

/// Checks an expression and rewrites its patterns; the error names the unsupported construct.
pub(super) fn check(expression: &mut IdedExpr) -> Result<Checked, Error> {
    let mut checked = Checked::default();
    checked.work = checked.estimate(expression, 0)?.work;
    Ok(checked)
}

fn refused(what: &str) -> Error {
    Error::new(format!("filter: {what}"))
}

impl Checked {
    fn estimate(&mut self, e: &mut IdedExpr, depth: usize) -> Result<Estimate, Error> {
        let value_count = self.value_count;
        let mut estimate = self.estimate_node(e, depth)?;

        // A part of `value` can have any type, and an operation that fails copies its operands.
        if self.value_count > value_count {
            estimate.work = estimate.work.and(estimate.size);
        }
        Ok(estimate)
    }

    fn estimate_node(&mut self, e: &mut IdedExpr, depth: usize) -> Result<Estimate, Error> {
        if depth > DEPTH_MAX {
            return Err(refused(&format!("more than {DEPTH_MAX} nested operations")));
        }
        self.depth = self.depth.max(depth);
        let node = Linear::fixed(20);
        let scalar = Linear::fixed(16);
        match &mut e.expr {
            Expr::Comprehension(_) => Err(refused(
                "macros all, exists, exists_one, map and filter are not supported, \
                 so that the cost of a filter is bounded",
            )),
            Expr::Struct(_) | Expr::Unspecified => Err(refused("message types are not supported")),
            Expr::Ident(name) => {
                self.value_count += usize::from(name == VALUE);
                let size = match name.as_str() {
                    "key" | "headers" | VALUE => Linear { fixed: 64, per_byte: 1 },
                    _ => scalar,
                };
                Ok(Estimate { size, work: node })
            }
            Expr::Literal(literal) => {
                let size = match literal {
                    LiteralValue::String(text) => Linear::fixed(text.inner().len() as u64),
                    LiteralValue::Bytes(bytes) => Linear::fixed(bytes.inner().len() as u64),
                    _ => scalar,
                };
                Ok(Estimate { size, work: node })
            }
            Expr::Select(select) => {
                let of = self.estimate(&mut select.operand, depth + 1)?;
                Ok(Estimate { size: of.size, work: of.work.and(node) })
            }
            Expr::List(list) => self.all(list.elements.iter_mut(), depth),
            Expr::Map(map) => {
                let mut parts = Vec::new();
                for entry in &mut map.entries {
                    match &mut entry.expr {
                        EntryExpr::MapEntry(entry) => {
                            parts.extend([&mut entry.key, &mut entry.value])
                        }
                        EntryExpr::StructField(field) => parts.push(&mut field.value),
                    }
                }
                self.all(parts.into_iter(), depth)
            }
            Expr::Call(call) => {
                if call.func_name == "matches" {
                    return self.matches(call, depth);
                }
                let mut args = Vec::new();
                for arg in
                    call.target.iter_mut().map(|target| &mut **target).chain(call.args.iter_mut())
                {
                    args.push(self.estimate(arg, depth + 1)?);
                }
                called(&call.func_name, &args)
            }
        }
    }

    /// Estimates a list or map: all of its elements are evaluated and kept.
    fn all<'a>(
        &mut self,
        parts: impl Iterator<Item = &'a mut IdedExpr>,
        depth: usize,
    ) -> Result<Estimate, Error> {
        let mut sum = Estimate { size: Linear::fixed(16), work: Linear::fixed(50) };
        for part in parts {
            let part = self.estimate(part, depth + 1)?;
            sum.size = sum.size.and(part.size).and(Linear::fixed(50));
            sum.work = sum.work.and(part.work).and(part.size).and(Linear::fixed(50));
        }
        Ok(sum)
    }

    /// Compiles the pattern of `text.matches('pattern')` and rewrites the call.
    fn matches(
        &mut self,
        call: &mut cel::common::ast::CallExpr,
        depth: usize,
    ) -> Result<Estimate, Error> {
        let mut args: Vec<IdedExpr> =
            call.target.take().map(|target| *target).into_iter().collect();
        args.append(&mut call.args);
        let Ok([mut text, pattern]) = <[IdedExpr; 2]>::try_from(args) else {
            return Err(refused("matches needs a text and a pattern"));
        };
        let Expr::Literal(LiteralValue::String(literal)) = &pattern.expr else {
            let text =
                "the pattern of matches must be a literal text, because it is compiled in advance";
            return Err(refused(text));
        };
        if self.patterns.len() == PATTERNS_MAX {
            return Err(refused(&format!("more than {PATTERNS_MAX} patterns; join them with |")));
        }
        let (regex, bytes) = compiled(literal.inner())?;
        let at = self.patterns.len() as i64;
        self.patterns.push(regex);
        let of = self.estimate(&mut text, depth + 1)?;
        call.func_name = MATCH.to_owned();
        let place = Expr::Literal(LiteralValue::Int(cel::common::types::CelInt::from(at)));
        call.args = vec![text, IdedExpr { id: pattern.id, expr: place }];
        let steps = (bytes as u64 / PATTERN_BYTES_A_STEP).max(1);
        let work = of.work.and(of.size.times(steps)).and(Linear::fixed(200));
        Ok(Estimate { size: Linear::fixed(16), work })
    }
}

/// Compiles a pattern; returns it with its largest size in bytes.
fn compiled(pattern: &str) -> Result<(Regex, usize), Error> {
    let mut bytes = 1 << 10;
    loop {
        let mut builder = RegexBuilder::new(pattern);
        match builder.size_limit(bytes).dfa_size_limit(MATCHING_BYTES_MAX).build() {
            Ok(regex) => return Ok((regex, bytes)),
            Err(regex::Error::CompiledTooBig(_)) if bytes < PATTERN_BYTES_MAX => bytes *= 2,
            Err(regex::Error::CompiledTooBig(_)) => {
                let text = format!(
                    "the pattern '{pattern}' needs more than {} KiB when compiled: \
                     repeat less, or write [0-9A-Za-z_] for \\w",
                    PATTERN_BYTES_MAX >> 10
                );
                return Err(refused(&text));
            }
            Err(error) => {
                return Err(refused(&format!("the pattern '{pattern}' is invalid: {error}")));
            }
        }
    }
}

/// Estimates a call of an operator or function with these arguments.
fn called(name: &str, args: &[Estimate]) -> Result<Estimate, Error> {
    let sum = |of: fn(&Estimate) -> Linear| {
        args.iter().fold(Linear::default(), |sum, arg| sum.and(of(arg)))
    };
    let sizes = sum(|a| a.size);
    let work = sum(|a| a.work).and(Linear::fixed(50));
    let largest = args.iter().fold(Linear::default(), |most, arg| most.or(arg.size));
    let scalar = Linear::fixed(16);
    let (size, more) = match name {
        "_&&_" | "_||_" | "!_" | "_-_" | "_*_" | "_/_" | "_%_" | "-_" => {
            (scalar, Linear::default())
        }
        "_?_:_" | "dyn" => (largest, Linear::default()),
        "_+_" => (sizes, sizes),
        "_==_" | "_!=_" | "_<_" | "_<=_" | "_>_" | "_>=_" | "@in" | "size" | "contains"
        | "startsWith" | "endsWith" => (scalar, sizes),
        "_[_]" => (largest, sizes),
        "string" | "bytes" => {
            (sizes.and(Linear::fixed(SCALAR_BYTES)), sizes.and(Linear::fixed(SCALAR_BYTES)))
        }
        "int" | "uint" | "double" | "bool" | "timestamp" | "duration" | "getFullYear"
        | "getMonth" | "getDate" | "getDayOfMonth" | "getDayOfWeek" | "getDayOfYear"
        | "getHours" | "getMinutes" | "getSeconds" | "getMilliseconds" => {
            (scalar, sizes.and(Linear::fixed(500)))
        }
        other => return Err(refused(&format!("the function {other} is not supported"))),
    };
    Ok(Estimate { size, work: work.and(more) })
}
