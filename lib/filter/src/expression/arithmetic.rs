//! Arithmetic on the numbers of JSON, which has one type for them. CEL refuses `9.5 * 2` and rounds
//! `3 / 2` down, so `value.price * value.count` would depend on how a publisher writes a price.

use cel::common::ast::{CallExpr, operators};
use cel::{Context, ExecutionError, ResolveResult, Value};

type Operation = fn(Value, Value) -> ResolveResult;

/// Each operator, with the function that replaces it. Expressions cannot contain these names.
const OPERATORS: [(&str, &str, Operation); 4] = [
    (operators::ADD, "@add", |left, right| left + right),
    (operators::SUBSTRACT, "@subtract", |left, right| left - right),
    (operators::MULTIPLY, "@multiply", |left, right| left * right),
    (operators::DIVIDE, "@divide", divide),
];

/// Below this magnitude, a double holds every integer.
const EXACT_MAX: f64 = (1u64 << f64::MANTISSA_DIGITS) as f64;

/// Replaces an arithmetic operator by its function.
pub(super) fn rewrite(call: &mut CallExpr) {
    if let Some((_, function, _)) = OPERATORS.iter().find(|(name, ..)| *name == call.func_name) {
        call.func_name = (*function).to_owned();
    }
}

/// Declares the functions that [`rewrite`] calls.
pub(super) fn declare(context: &mut Context<'_, '_>) {
    for (_, name, operation) in OPERATORS {
        let function = move |left: Value, right: Value| calculate(operation, left, right);
        // the only possible error is a name that is in use, and these cannot be
        let _ = context.add_function(name, function);
    }
}

/// Converts a double so that `2.0` behaves like `2`, for example with `%` or as an index.
pub(super) fn number(double: f64) -> Value {
    let is_integer = double.fract() == 0.0 && double.abs() < EXACT_MAX;
    if is_integer { Value::Int(double as i64) } else { Value::Float(double) }
}

/// Calculates with integers where that is exact, and otherwise with doubles.
fn calculate(operation: Operation, left: Value, right: Value) -> ResolveResult {
    let doubles = double(&left).zip(double(&right));
    let result = match (operation(left, right), doubles) {
        (Err(_), Some((left, right))) => operation(Value::Float(left), Value::Float(right))?,
        (result, _) => result?,
    };
    Ok(if let Value::Float(double) = result { number(double) } else { result })
}

fn divide(left: Value, right: Value) -> ResolveResult {
    let is_exact = matches!(left.clone() % right.clone(), Ok(Value::Int(0) | Value::UInt(0)));
    match double(&left).zip(double(&right)) {
        Some((_, 0.0)) => Err(ExecutionError::DivisionByZero(left)),
        Some((left, right)) if !is_exact => Ok(Value::Float(left / right)),
        _ => left / right,
    }
}

fn double(value: &Value) -> Option<f64> {
    match *value {
        Value::Int(number) => Some(number as f64),
        Value::UInt(number) => Some(number as f64),
        Value::Float(number) => Some(number),
        _ => None,
    }
}
