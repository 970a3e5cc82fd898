// Producer groups and their half messages.

import { inspect } from "node:util";
import { integer, milliseconds, UINT32_MAX } from "./checks";
import { isTransient } from "./errors";
import { type CheckQuestion, Decision } from "./generated";
import { type Data, Message, type MessageOptions } from "./message";
import type { Tasks } from "./tasks";
import { type CommitOptions, Publishes } from "./transactions";
import { type Brokers, SILENCE_MS } from "./transport/brokers";
import { Backoff } from "./waiting";

/** A broker waits this long for a question, so `answerChecks` stops within that time. */
const CHECK_WAIT_MS = 2_000;
const DECISIONS = new Map([
  ["commit", Decision.DECISION_COMMIT],
  ["rollback", Decision.DECISION_ROLLBACK],
  ["unknown", Decision.DECISION_UNKNOWN],
]);

export interface PrepareOptions {
  /** Time until the first check. Default: 6,000. */
  checkAfterMs?: number;
  /** Time until the second check, which then doubles. Default: 30,000. */
  checkIntervalMs?: number;
  /** Checks without a decision after which the half message is parked. Default: 15. */
  checksMax?: number;
}

/** Asks for the outcome of a half message. */
export interface Check {
  id: string;
  /** The number of earlier checks that were answered without a decision. */
  checks: number;
  /** The first message, and the full name of its topic. */
  message: Message;
  topic: string;
}

export type CheckAnswer = "commit" | "rollback" | "unknown";
export type CheckHandler = (check: Check) => CheckAnswer | PromiseLike<CheckAnswer>;

/** A member of a producer group. */
export class ProducerGroup {
  /** @internal */
  constructor(
    private readonly brokers: Brokers,
    private readonly tasks: Tasks,
    private readonly group: string,
    private readonly timeoutMs: number,
  ) {}

  /** Stores messages that no reader sees until `commit`. The id has 1 to 128 bytes, and is unique in the group. */
  async prepare(
    id: string,
    messages: Iterable<{ topic: string; value: Data } & MessageOptions>,
    options: PrepareOptions = {},
  ): Promise<void> {
    // A broker would choose another id for each attempt.
    if (!id) throw new RangeError("the id of the half message is empty; use 1 to 128 bytes");

    const publishes = new Publishes();
    for (const message of messages) publishes.add(message.topic, message.value, message);

    const request = {
      group: this.group,
      id,
      publishes: publishes.toFields(),
      checkAfterMs: milliseconds("checkAfterMs", options.checkAfterMs),
      checkIntervalMs: milliseconds("checkIntervalMs", options.checkIntervalMs),
      checksMax: integer("checksMax", options.checksMax, 1, UINT32_MAX),
    };
    await this.brokers.call("Transactions.Prepare", request, this.timeoutMs);
  }

  /** Publishes a half message. Fails with the reason DECIDED if it was rolled back. */
  commit(id: string, { waitApplied }: CommitOptions = {}): Promise<void> {
    return this.#decide(id, Decision.DECISION_COMMIT, waitApplied);
  }

  /** Discards a half message. Fails with the reason DECIDED if it was committed. */
  rollback(id: string): Promise<void> {
    return this.#decide(id, Decision.DECISION_ROLLBACK);
  }

  /**
   * Calls `handler` for each undecided half message that is due, until the signal is aborted or the client is closed.
   * After `unknown` or an error, the group is asked again later.
   */
  answerChecks(handler: CheckHandler, { signal }: { signal?: AbortSignal } = {}): Promise<void> {
    return this.tasks.run(signal, async (stop) => {
      const request = { group: this.group, waitMs: CHECK_WAIT_MS };
      const backoff = new Backoff();

      while (!stop.aborted) {
        try {
          const { questions } = await this.brokers.start("Transactions.Check", request, CHECK_WAIT_MS + SILENCE_MS)
            .response;
          backoff.reset();
          for (const question of questions) {
            if (!stop.aborted) await this.#answer(question, handler);
          }
        } catch (error) {
          if (!isTransient(error)) throw error;
          this.brokers.logger.warn(`no broker hands out the checks of ${this.group}: ${error.message}`);
          await backoff.pause(stop);
        }
      }
    });
  }

  async #answer({ id, checks, topic, message }: CheckQuestion, handler: CheckHandler): Promise<void> {
    const warn = (error: unknown) =>
      this.brokers.logger.warn(`the check of ${id} of ${this.group} has failed: ${inspect(error)}`);
    let answer: CheckAnswer = "unknown";
    try {
      answer = await handler({ id, checks, topic, message: new Message(message) });
    } catch (error) {
      warn(error);
    }

    const decision = DECISIONS.get(answer);
    if (!decision)
      throw new TypeError(`the answer to a check is ${inspect(answer)}; return "commit", "rollback" or "unknown"`);
    await this.#decide(id, decision).catch(warn); // it is decided already, or asked again
  }

  async #decide(id: string, decision: Decision, waitApplied?: boolean): Promise<void> {
    await this.brokers.call("Transactions.Decide", { group: this.group, id, decision, waitApplied }, this.timeoutMs);
  }
}
