// The addresses of a client, its unary calls, and their repetition.

import type { ClientUnaryCall } from "@grpc/grpc-js";
import { closedError, isTransient, type Logger, timeoutError, WeirError } from "../errors";
import { codecOf, type RequestOf, type ResponseOf, type UnaryMethod } from "../protocol";
import { Backoff, watchdog } from "../waiting";
import { Connection } from "./connection";
import type { Endpoint, Settings } from "./settings";

/** Time after which a broker that does not respond counts as frozen. */
export const SILENCE_MS = 3_000;

export type Call = <M extends UnaryMethod>(method: M, request: RequestOf<M> | Buffer) => Promise<ResponseOf<M>>;
type Cancel = (error: WeirError) => void;

/** All new calls use one connection until it is retired, and then a new one to the next address. */
export class Brokers {
  readonly logger: Logger;
  readonly #running = new Set<Cancel>();
  #current: Connection | undefined;
  #connections = 0;
  #isClosed = false;

  constructor(readonly settings: Settings) {
    this.logger = settings.logger;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  connection(): Connection {
    if (this.#isClosed) throw closedError("client");

    if (!this.#current || this.#current.isRetired) {
      const { endpoints } = this.settings;
      this.#current = new Connection(endpoints[this.#connections++ % endpoints.length] as Endpoint, this.settings);
    }
    return this.#current;
  }

  /** Keeps the connection open for a call, which `close` cancels. Returns the function to call at its end. */
  register(connection: Connection, cancel: Cancel): () => void {
    connection.acquire();
    this.#running.add(cancel);
    return () => {
      if (this.#running.delete(cancel)) connection.release();
    };
  }

  /** Starts a call that is not repeated. */
  start<M extends UnaryMethod>(
    method: M,
    request: RequestOf<M> | Buffer,
    silenceMs: number,
    connection = this.connection(),
  ): { response: Promise<ResponseOf<M>>; cancel: Cancel } {
    const { path, encode, decode } = codecOf(method);
    const encoded = encode(request);
    let cancel!: Cancel;

    const response = new Promise<ResponseOf<M>>((resolve, reject) => {
      let call: ClientUnaryCall | undefined;
      let isCancelled = false;
      cancel = (error) => {
        isCancelled = true;
        reject(error);
        call?.cancel();
      };

      const send = async () => {
        const credential = await connection.credential();
        if (isCancelled) return;
        call = connection.grpc.makeUnaryRequest(path, encode, decode, encoded, credential.metadata, (status, result) =>
          status ? reject(connection.errorOf(status, credential)) : resolve(result as ResponseOf<M>),
        );
      };
      send().catch(reject);
    });

    const unregister = this.register(connection, cancel);
    const unwatch = watchdog(silenceMs, () => cancel(abandon(connection, silenceMs)));
    const finish = () => {
      unwatch();
      unregister();
    };
    response.then(finish, finish);
    return { response, cancel };
  }

  /** Makes a call that is safe to repeat. */
  call<M extends UnaryMethod>(method: M, request: RequestOf<M>, timeoutMs: number): Promise<ResponseOf<M>> {
    const encoded = codecOf(method).encode(request);
    return this.repeat(timeoutMs, (call) => call(method, encoded));
  }

  /** Repeats `attempt` after transient errors. */
  async repeat<T>(timeoutMs: number, attempt: (call: Call) => Promise<T>, firstSilenceMs = SILENCE_MS): Promise<T> {
    let silenceMs = firstSilenceMs;
    let last: WeirError | undefined;
    let timeout: WeirError | undefined;
    let interrupt: Cancel | undefined;
    const unwatch = watchdog(timeoutMs, () => {
      timeout = timeoutError(`the call has not succeeded within ${timeoutMs} ms`, last);
      interrupt?.(timeout);
    });

    const call: Call = (method, request) => {
      const connection = this.connection();
      const { response, cancel } = this.start(method, request, silenceMs, connection);
      interrupt = (error) => {
        connection.retire(); // or calls with short timeouts would never leave a frozen broker
        cancel(error);
      };
      return response;
    };

    const backoff = new Backoff();
    try {
      while (!timeout) {
        try {
          return await attempt(call);
        } catch (error) {
          if (timeout || !isTransient(error)) throw error;
          if (error.code === "DEADLINE_EXCEEDED") silenceMs *= 2;
          last = error;
        }

        const pause = new AbortController();
        interrupt = () => pause.abort();
        await backoff.pause(pause.signal);
      }
      throw timeout;
    } finally {
      unwatch();
    }
  }

  close(): void {
    this.#isClosed = true;
    for (const cancel of this.#running) cancel(closedError("client"));
    this.#current?.retire();
  }
}

/** Leaves a broker that does not respond, and returns the error for the call that has noticed it. */
export function abandon(connection: Connection, silenceMs: number): WeirError {
  connection.retire();
  return new WeirError("DEADLINE_EXCEEDED", "", `${connection.endpoint.target} has not responded for ${silenceMs} ms`);
}
