// Remembers how long the event loop has been blocked, because no lease can be extended meanwhile.

const STALL_MS_MIN = 1_000;
const STALL_MS_MAX = 600_000;
const MEMORY_MS = 600_000;

/** It outlasts the streams. Times are those of `performance.now`. */
export class Stalls {
  /** The longest recent stall, or 0. */
  longestMs = 0;
  #forgetAt = 0;

  constructor(private lastTick: number) {}

  tick(now: number): void {
    const gap = Math.min(now - this.lastTick, STALL_MS_MAX);
    this.lastTick = now;

    if (now > this.#forgetAt) this.longestMs = 0;
    if (gap < Math.max(STALL_MS_MIN, this.longestMs / 2)) return;

    this.longestMs = Math.max(this.longestMs, Math.ceil(gap));
    this.#forgetAt = now + MEMORY_MS;
  }
}
