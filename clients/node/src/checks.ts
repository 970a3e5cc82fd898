// Checks numeric options, which protobuf.js would otherwise truncate or wrap silently.

export const UINT32_MAX = 2 ** 32 - 1;

export function integer<T extends number | undefined>(
  name: string,
  value: T,
  min: number,
  max = Number.MAX_SAFE_INTEGER,
): T {
  if (value === undefined || (Number.isInteger(value) && value >= min && value <= max)) return value;
  throw new RangeError(`${name} is ${value}; use an integer from ${min} to ${max}`);
}

/** Rounds a duration or a time up, since computed ones often have fractions. */
export function milliseconds<T extends number | undefined>(name: string, value: T, min = 0, max?: number): T {
  return integer(name, (typeof value === "number" ? Math.ceil(value) : value) as T, min, max);
}

export interface TimeoutOptions {
  /** Time for which the library retries after transient errors. Default: 60,000. */
  timeoutMs?: number;
}

export function timeoutOf(options: TimeoutOptions): number {
  return milliseconds("timeoutMs", options.timeoutMs ?? 60_000, 1);
}
