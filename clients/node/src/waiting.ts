// Ways to wait: timeouts, pauses, conditions and turns of the event loop.

import { setTimeout as sleep } from "node:timers/promises";

const STEP_MS = 250;
const SLICE_MS = 5;

/**
 * Starts a timeout, and returns the function that cancels it. It counts short steps instead of reading the clock, so a
 * blocked event loop or a paused process gets to read the responses that have arrived meanwhile.
 */
export function watchdog(ms: number, expire: () => void): () => void {
  let steps = Math.ceil(ms / STEP_MS);
  const timer = setInterval(() => {
    if (--steps > 0) return;
    clearInterval(timer);
    expire();
  }, ms / steps);
  return () => clearInterval(timer);
}

/** Calls `listener` once the signal is aborted, also if it is already. Returns the function that stops listening. */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (signal?.aborted) listener();
  signal?.addEventListener("abort", listener, { once: true });
  return () => signal?.removeEventListener("abort", listener);
}

/** Growing pauses. They vary, so that clients do not return all at once. */
export class Backoff {
  #failures = 0;

  reset(): void {
    this.#failures = 0;
  }

  /** Resolves early if the signal is aborted. */
  async pause(signal?: AbortSignal): Promise<void> {
    const longest = Math.min(100 * 2 ** this.#failures++, 2_000);
    await sleep((longest * (1 + Math.random())) / 2, undefined, { signal }).catch(() => {});
  }
}

export class Condition {
  #waiters: { isMet: () => boolean; resolve: () => void }[] = [];

  until(isMet: () => boolean): Promise<void> {
    return isMet() ? Promise.resolve() : new Promise((resolve) => this.#waiters.push({ isMet, resolve }));
  }

  notify(): void {
    if (this.#waiters.length === 0) return;

    for (const waiter of this.#waiters.splice(0)) {
      if (waiter.isMet()) waiter.resolve();
      else this.#waiters.push(waiter);
    }
  }
}

/** Returns a function that runs `action` in the next turn of the event loop, once for any number of calls. */
export function oncePerTurn(action: () => void, schedule: (run: () => void) => unknown = setImmediate): () => void {
  let isScheduled = false;
  const run = () => {
    isScheduled = false;
    action();
  };
  return () => {
    if (!isScheduled) schedule(run);
    isScheduled = true;
  };
}

/** Tells a loop when to let the event loop run. Awaiting resolved promises alone would starve all I/O. */
export class TimeSlice {
  #end: number | undefined;

  isOver(now: number): boolean {
    if (this.#end === undefined) {
      this.#end = now + SLICE_MS;
      setImmediate(() => {
        this.#end = undefined;
      });
    }
    return now > this.#end;
  }
}
