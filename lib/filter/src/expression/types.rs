//! Finds the parts of a filter that fail, or have the same result, for every message because of
//! their types. The crate `cel` has no type checker, so each operation is evaluated once with
//! samples of its operands. What `dyn(…)`, a map or an element of a list yields is not checked.

use cel::common::ast::{CallExpr, EntryExpr, Expr, LiteralValue, operators};
use cel::objects::ValueType;
use cel::{Context, ExecutionError, IdedExpr, Value};
use std::collections::HashMap;

/// Samples of a string. Each function that parses a string accepts one of them.
const STRINGS: [&str; 4] = ["1", "1s", "2026-01-31T08:00:00Z", "UTC"];
/// Most operands of an operator or a function, including its target.
const OPERANDS_MAX: usize = 3;

/// A part of an expression that cannot mean what it says.
pub(super) struct Mistake {
    /// Id of its node.
    pub(super) id: u64,
    /// Cause and remedy.
    pub(super) message: String,
}

/// What is known about the value of a part of an expression.
#[derive(Clone)]
enum Known {
    /// It is this value for every message.
    Constant(Value),
    /// It has the type of this value.
    Like(Value),
    /// The variable `headers`.
    Headers,
    /// The value of a header: a string or null.
    Header,
    /// It can have any type.
    Any,
}

impl Known {
    const BOOL: Self = Self::Like(Value::Bool(true));

    fn samples(&self) -> Vec<Value> {
        match self {
            Self::Header | Self::Like(Value::String(_)) => STRINGS.map(Value::from).into(),
            Self::Like(Value::Float(_)) => vec![Value::Float(1.0)], // NaN cannot be compared
            Self::Constant(value) | Self::Like(value) => vec![value.clone()],
            Self::Headers => vec![HashMap::<String, Value>::new().into()],
            Self::Any => Vec::new(),
        }
    }

    /// Name of the type in CEL.
    fn type_name(&self) -> Option<String> {
        self.samples().first().map(|sample| match sample.type_of() {
            ValueType::Float => "double".to_owned(),
            other => other.to_string(),
        })
    }

    /// Returns false if the types alone make two values different.
    fn can_equal(&self, other: &Self) -> bool {
        let Some((own, others)) = self.type_name().zip(other.type_name()) else { return true };
        own == others
            || (is_number(&own) && is_number(&others))
            || (matches!(self, Self::Header) && others == "null")
            || (matches!(other, Self::Header) && own == "null")
    }
}

fn is_number(type_name: &str) -> bool {
    matches!(type_name, "int" | "uint" | "double")
}

/// Checks an expression that [`super::cost::check`] accepts.
pub(super) fn check(expression: &IdedExpr, context: &Context<'_, '_>) -> Result<(), Mistake> {
    let result = infer(expression, context)?;
    condition(&result).map_err(|message| Mistake { id: expression.id, message })
}

fn infer(node: &IdedExpr, context: &Context<'_, '_>) -> Result<Known, Mistake> {
    let each = |nodes: Vec<&IdedExpr>| -> Result<Vec<Known>, Mistake> {
        nodes.into_iter().map(|node| infer(node, context)).collect()
    };
    let known = match &node.expr {
        Expr::Ident(name) => Ok(match name.as_str() {
            "key" => Known::Like("".into()),
            "headers" => Known::Headers,
            "size" => Known::Like(Value::Int(1)),
            "timestamp" => Known::Like(Value::Timestamp(Default::default())),
            _ => Known::Any,
        }),
        Expr::Literal(_) => Ok(Value::resolve(node, context).map_or(Known::Any, Known::Constant)),
        Expr::Select(select) => field(&infer(&select.operand, context)?, select.test),
        Expr::List(list) => {
            let elements = each(list.elements.iter().collect())?;
            let samples = elements.iter().filter_map(|known| known.samples().into_iter().next());
            Ok(Known::Like(samples.collect::<Vec<_>>().into()))
        }
        Expr::Map(map) => {
            for entry in &map.entries {
                if let EntryExpr::MapEntry(entry) = &entry.expr {
                    each(vec![&entry.key, &entry.value])?;
                }
            }
            Ok(Known::Any)
        }
        Expr::Call(call) if call.func_name == operators::LOGICAL_OR => {
            return either(&alternatives(node), context);
        }
        Expr::Call(call) => {
            let operands = each(call.target.as_deref().into_iter().chain(&call.args).collect())?;
            called(call, &operands, context)
        }
        Expr::Comprehension(_) | Expr::Struct(_) | Expr::Unspecified => Ok(Known::Any),
    };
    known.map_err(|message| Mistake { id: node.id, message })
}

/// The operands of a chain of `||`.
fn alternatives(node: &IdedExpr) -> Vec<&IdedExpr> {
    match &node.expr {
        Expr::Call(call) if call.func_name == operators::LOGICAL_OR => {
            call.args.iter().flat_map(alternatives).collect()
        }
        _ => vec![node],
    }
}

/// Checks the operands of `||`. A comparison that is never true is harmless if another one covers
/// the same value, as in `headers.v == 1 || headers.v == '1'`.
fn either(operands: &[&IdedExpr], context: &Context<'_, '_>) -> Result<Known, Mistake> {
    let mut covered = Vec::new();
    let mut mistakes = Vec::new();
    for operand in operands {
        match check(operand, context) {
            Ok(()) => covered.extend(compared(operand)),
            Err(mistake) => mistakes.push((compared(operand), mistake)),
        }
    }
    mistakes.retain(|(name, _)| name.is_none_or(|name| !covered.contains(&name)));
    mistakes.into_iter().next().map_or(Ok(Known::BOOL), |(_, mistake)| Err(mistake))
}

/// The name of the variable or the header on the left of `==`.
fn compared(node: &IdedExpr) -> Option<&str> {
    let Expr::Call(call) = &node.expr else { return None };
    match &call.args.first().filter(|_| call.func_name == operators::EQUALS)?.expr {
        Expr::Ident(name) => Some(name.as_str()),
        Expr::Select(select) => Some(select.field.as_str()),
        Expr::Call(index) => match &index.args.get(1)?.expr {
            Expr::Literal(LiteralValue::String(name)) => Some(name.inner()),
            _ => None,
        },
        _ => None,
    }
}

/// The result of `of.field`, or of `has(of.field)`.
fn field(of: &Known, is_test: bool) -> Result<Known, String> {
    match (of, of.type_name()) {
        (Known::Headers, _) | (_, None) if is_test => Ok(Known::BOOL),
        (Known::Headers, _) => Ok(Known::Header),
        (_, None) => Ok(Known::Any),
        (_, Some(name)) => Err(format!(
            "the type {name} has no fields; write headers['a.b'] for a header with a dot in its name"
        )),
    }
}

fn condition(known: &Known) -> Result<(), String> {
    match known.type_name().as_deref() {
        None | Some("bool") => Ok(()),
        Some(name) => Err(format!(
            "the type {name} is not a condition; compare it, as in headers.vip == 'true', or test \
             for a header with has(headers.vip)"
        )),
    }
}

fn equality(left: &Known, right: &Known) -> Result<Known, String> {
    if left.can_equal(right) {
        return Ok(Known::BOOL);
    }
    let types: Vec<String> = [left, right].into_iter().filter_map(Known::type_name).collect();
    Err(format!("the types {} are never equal; {}", types.join(" and "), remedy("==", &types)))
}

fn called(call: &CallExpr, operands: &[Known], context: &Context<'_, '_>) -> Result<Known, String> {
    match (call.func_name.as_str(), operands) {
        (operators::LOGICAL_AND | operators::LOGICAL_NOT, _) => {
            operands.iter().try_for_each(condition).map(|()| Known::BOOL)
        }
        (operators::CONDITIONAL, [test, then, otherwise]) => {
            condition(test)?;
            Ok(match (then, otherwise) {
                _ if then.type_name() != otherwise.type_name() => Known::Any,
                (Known::Header, _) | (_, Known::Header) => Known::Header,
                (Known::Constant(value) | Known::Like(value), _) => Known::Like(value.clone()),
                _ => Known::Any,
            })
        }
        // a needless guard, as in `key != null && key.startsWith('a')`
        (
            operators::NOT_EQUALS,
            [_, Known::Constant(Value::Null)] | [Known::Constant(Value::Null), _],
        ) => Ok(Known::BOOL),
        (operators::EQUALS | operators::NOT_EQUALS, [left, right]) => equality(left, right),
        (operators::INDEX, [Known::Headers, name]) => {
            equality(name, &Known::Like("".into())).map(|_| Known::Header)
        }
        (operators::IN, [name, Known::Headers]) => equality(name, &Known::Like("".into())),
        (operators::IN, [wanted, Known::Like(Value::List(list))]) => {
            // a string of the list may stand for a header
            let known = |element: &Value| match element {
                Value::String(_) => Known::Header,
                other => Known::Like(other.clone()),
            };
            let results = list.iter().map(|element| equality(wanted, &known(element)));
            results.reduce(Result::or).unwrap_or(Ok(Known::BOOL))
        }
        (operators::INDEX | "dyn", _) => evaluated(call, operands, context).map(|_| Known::Any),
        _ => evaluated(call, operands, context),
    }
}

/// Evaluates a call with the samples of its operands, until one succeeds.
fn evaluated(
    call: &CallExpr,
    operands: &[Known],
    context: &Context<'_, '_>,
) -> Result<Known, String> {
    let name = call.func_name.trim_matches(['_', '@']);
    if operands.len() > OPERANDS_MAX {
        return Err(format!("{name} has too many arguments"));
    }
    let samples: Vec<Vec<Value>> = operands.iter().map(Known::samples).collect();
    if samples.iter().any(Vec::is_empty) {
        return Ok(Known::Any);
    }
    let variable = |at: usize| format!("operand{at}");
    let mut variables =
        (0..operands.len()).map(|at| IdedExpr { id: 0, expr: Expr::Ident(variable(at)) });
    let target = call.target.as_ref().and_then(|_| variables.next()).map(Box::new);
    let probe = CallExpr { func_name: call.func_name.clone(), target, args: variables.collect() };
    let probe = IdedExpr { id: 0, expr: Expr::Call(probe) };
    let is_constant = operands.iter().all(|known| matches!(known, Known::Constant(_)));
    for turn in 0..samples.iter().map(Vec::len).max().unwrap_or(1) {
        let mut scope = context.new_inner_scope();
        for (at, values) in samples.iter().enumerate() {
            scope.add_variable_from_value(variable(at), values[turn % values.len()].clone());
        }
        match Value::resolve(&probe, &scope) {
            Ok(value) if is_constant => return Ok(Known::Constant(value)),
            Ok(value) => return Ok(Known::Like(value)),
            Err(error) if concerns_types(&error) => {
                let types: Vec<String> = operands.iter().filter_map(Known::type_name).collect();
                let remedy = remedy(name, &types);
                return Err(format!("{name} does not accept ({}); {remedy}", types.join(", ")));
            }
            Err(error) if is_constant => {
                return Err(format!("{name} always fails ({error}); {}", remedy(name, &[])));
            }
            Err(_) => {} // other values may succeed
        }
    }
    Ok(Known::Any)
}

fn concerns_types(error: &ExecutionError) -> bool {
    matches!(
        error,
        ExecutionError::NoSuchOverload(_)
            | ExecutionError::UndeclaredReference(_)
            | ExecutionError::UnexpectedType { .. }
            | ExecutionError::UnsupportedBinaryOperator(..)
            | ExecutionError::ValuesNotComparable(..)
    )
}

/// Says what to write instead of an operation on these types.
fn remedy(operation: &str, types: &[String]) -> &'static str {
    let has = |name: &str| types.iter().any(|own| own == name);
    let has_number = types.iter().any(|name| is_number(name));
    match operation {
        "in" => "write text.contains('part') to search a string",
        "duration" => "write a duration in h, m, s or ms, such as duration('168h')",
        _ if operation == "timestamp" || has("timestamp") => {
            "write times as timestamp('2026-01-31T08:00:00Z'), and durations as duration('1h')"
        }
        _ if has("null") => "only a header can be null; a message without a key has the key ''",
        _ if has("string") && has("bool") => {
            "the key and headers are strings: write headers.vip == 'true'"
        }
        _ if has("string") && has_number => {
            "the key and headers are strings: convert them with int(…) or double(…), as in \
             int(headers.amount) > 100, or put the number in quotes"
        }
        _ => "correct the operands, or convert them with int(…), double(…) or string(…)",
    }
}

#[cfg(test)]
mod tests {
    use crate::expression::Filter;

    fn mistake(text: &str) -> Option<String> {
        let filter = Filter::compile(text).unwrap_or_else(|e| panic!("{text}: {e}")).unwrap();
        filter.mistake().map(str::to_owned)
    }

    #[test]
    fn types_that_never_match_are_found_with_their_column_and_a_remedy() {
        assert_eq!(
            mistake("key != 'é' && headers.amount > 100").unwrap(),
            "filter, column 30: > does not accept (string, int); the key and headers are strings: \
             convert them with int(…) or double(…), as in int(headers.amount) > 100, or put the \
             number in quotes"
        );
        for (text, remedy) in [
            ("key == 42", "int(…)"),
            ("key != 42", "int(…)"),
            ("100.5 <= headers['amount']", "double(…)"),
            ("headers.n in [1, 2]", "int(…)"),
            ("headers.n + 1 > 2", "int(…)"),
            ("int(headers.n) == '5'", "int(…)"),
            ("size > '5'", "int(…)"),
            ("size * 1.5 > 3", "double(…)"),
            ("headers[0] == 'a'", "quotes"),
            ("headers.vip == true", "== 'true'"),
            ("headers.vip", "has(headers.vip)"),
            ("!headers.vip", "has(headers.vip)"),
            ("size > 1 && headers.vip", "has(headers.vip)"),
            ("size", "is not a condition"),
            ("headers.n == 1 || headers.m == '1'", "int(…)"),
            ("key == null", "has the key ''"),
            ("'a' in key", "contains"),
            ("headers.user.id == 'a'", "headers['a.b']"),
            ("timestamp > '2026-01-31T08:00:00Z'", "timestamp('2026"),
            ("timestamp > 1700000000", "timestamp('2026"),
            ("timestamp > timestamp('2026-01-31')", "always fails"),
            ("timestamp - duration('7d') > timestamp(0)", "duration('168h')"),
            ("key.startsWith(1)", "startsWith does not accept (string, int)"),
            ("size.matches('1')", "matches does not accept (int, string)"),
            ("(size > 1 ? headers.a : 'b') == 1", "int(…)"),
        ] {
            let found = mistake(text).unwrap_or_else(|| panic!("{text} has no mistake"));
            assert!(found.contains(remedy), "{text}: {found}");
        }
    }

    #[test]
    fn a_filter_that_can_match_has_no_mistake() {
        for text in [
            "true",
            "key != null && key.startsWith('eu-')",
            "headers.v == 1 || size > 9 || headers['v'] == '1' || key == null || key == ''",
            "headers.n in ['1', 1] || key in []",
            "int(headers.amount) > 100 && double(headers.price) < 1.5 && bool(headers.vip)",
            "size > 1.5 || size == 2u || uint(size) - 5u > 1u || 10 / (size - 1) > 1",
            "(double(size) - 1.0) / (double(size) - 1.0) > 0.5",
            "headers.a == null || null != headers['b'] || headers.a in ['', null]",
            "null in [headers.a] || (size > 1 ? 'a' : headers.a) == null",
            "headers.a > 'm' && headers[key] == key + 'x' && key in headers && key in [key, 'a']",
            "has(headers.a) && size(headers) > 1 && key.size() < 9 && headers != {}",
            "headers == {'a': 'b'} || {'a': 1}[key] == 1 || {'a': true}.a || key in {'a': 1}",
            "[1, 'a'][size] == 'a' && [[1]][0][0] == 1 && dyn(key) == 1",
            "(size > 1 ? 1 : 'a') == 'a'",
            "timestamp(headers.at) + duration(headers.ttl) > timestamp",
            "timestamp - timestamp(0) > duration('1h') && timestamp.getHours(headers.zone) < 9",
            "bytes(key) == b'a' && string(size).matches('^1') && -size < 0",
        ] {
            assert_eq!(mistake(text), None, "{text}");
        }
    }
}
