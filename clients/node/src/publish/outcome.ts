// The outcome of one message of a publisher.

import type { WeirError } from "../errors";
import type { Position } from "../message";

/** The messages that have failed since the last flush. */
export interface Failures {
  count: number;
  /** The number of those whose promise nobody has read. */
  unread: number;
  /** The value of `unread` at the last warning. */
  logged?: number;
  first?: WeirError;
  last?: WeirError;
}

/**
 * A promise that creates a native one only when it is read. An unread one is therefore cheap, and its failure is no
 * unhandled rejection, which would end the process with all buffered messages.
 */
export class Outcome implements Promise<Position> {
  #result: Position | WeirError | undefined;
  #failures: Failures | undefined;
  #promise: Promise<Position> | undefined;
  #resolve: ((result: Position | Promise<never>) => void) | undefined;

  get [Symbol.toStringTag](): string {
    return "Promise";
  }

  succeed(position: Position): void {
    this.#result = position;
    this.#resolve?.(position);
  }

  fail(error: WeirError, failures: Failures): void {
    failures.count++;
    failures.first ??= error;
    failures.last = error;
    if (!this.#promise) failures.unread++;

    this.#result = error;
    this.#failures = failures;
    this.#resolve?.(Promise.reject(error));
  }

  // biome-ignore lint/suspicious/noThenProperty: this class is a promise
  then<A = Position, B = never>(
    onStored?: ((position: Position) => A | PromiseLike<A>) | null,
    onFailed?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.#promise ??= this.#createPromise();
    return this.#promise.then(onStored, onFailed);
  }

  catch<B = never>(onFailed?: ((error: unknown) => B | PromiseLike<B>) | null): Promise<Position | B> {
    return this.then(undefined, onFailed);
  }

  finally(onComplete?: (() => void) | null): Promise<Position> {
    return this.then().finally(onComplete);
  }

  #createPromise(): Promise<Position> {
    if (this.#failures) {
      this.#failures.unread--;
      return Promise.reject(this.#result);
    }
    if (this.#result) return Promise.resolve(this.#result as Position);

    return new Promise((resolve) => {
      this.#resolve = resolve;
    });
  }
}
