// The loops of a client, such as its subscribers, which it stops before it closes.

import { closedError } from "./errors";
import { Condition, onAbort } from "./waiting";

export class Tasks {
  readonly #running = new Set<AbortController>();
  readonly #progress = new Condition();
  #isStopped = false;

  /** The task's signal is aborted with `signal`, or by `stop`. */
  async run(signal: AbortSignal | undefined, task: (stop: AbortSignal) => Promise<void>): Promise<void> {
    if (this.#isStopped) throw closedError("client");

    const controller = new AbortController();
    const unlisten = onAbort(signal, () => controller.abort());
    this.#running.add(controller);
    try {
      await task(controller.signal);
    } finally {
      unlisten();
      this.#running.delete(controller);
      this.#progress.notify();
    }
  }

  stop(): Promise<void> {
    this.#isStopped = true;
    for (const controller of this.#running) controller.abort();
    return this.#progress.until(() => this.#running.size === 0);
  }
}
