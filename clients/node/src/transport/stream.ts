// A streaming call that notices a frozen broker, and renews its session.

import type { ClientDuplexStream, Metadata, ServiceError } from "@grpc/grpc-js";
import { isTransient, type WeirError } from "../errors";
import { codecOf, type RequestOf, type ResponseOf, type StreamingMethod } from "../protocol";
import { Condition, watchdog } from "../waiting";
import { abandon, type Brokers } from "./brokers";
import type { Connection, Credential } from "./connection";

const RENEWAL_INTERVAL_MS = 1_000;
const RENEWAL_TIMEOUT_MS = 10_000;

interface StreamOptions {
  /** Longest wait for the response headers, and then for each response while `hasHeartbeats` is true. */
  silenceMs: number;
  hasHeartbeats: boolean;
  /** More requests follow the first one. */
  isDuplex?: boolean;
}

/** Iterate it once. Leaving the loop ends the call. */
export class Stream<M extends StreamingMethod> {
  readonly connection: Connection;
  hasHeartbeats: boolean;
  readonly #changed = new Condition();
  readonly #unregister: () => void;
  #unwatch: (() => void) | undefined;
  #call: ClientDuplexStream<Buffer, ResponseOf<M>> | undefined;
  #renewal: NodeJS.Timeout | undefined;
  #hasEnded = false;
  #error: unknown;

  constructor(
    private readonly brokers: Brokers,
    method: M,
    request: RequestOf<M>,
    private readonly options: StreamOptions,
  ) {
    this.hasHeartbeats = options.hasHeartbeats;
    this.connection = brokers.connection();
    this.#unregister = brokers.register(this.connection, (error) => this.end(error));
    this.#watch(true);
    this.#open(method, request).catch((error) => this.end(error));
  }

  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** Requires that a response has arrived. */
  write(request: Buffer): void {
    if (!this.#hasEnded) this.#call?.write(request);
  }

  /** Ends the iteration, which throws `error` if there is one. */
  end(error?: unknown): void {
    if (this.#hasEnded) return;

    this.#hasEnded = true;
    this.#error = error;
    this.#watch(false);
    clearTimeout(this.#renewal);
    this.#call?.cancel();
    this.#unregister();
    this.#changed.notify();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<ResponseOf<M>> {
    try {
      while (!this.#hasEnded) {
        const response = this.#call?.read();
        if (response) {
          this.#watch(false);
          yield response;
          this.#watch(this.hasHeartbeats);
        } else {
          await this.#changed.until(() => this.#hasEnded || Boolean(this.#call?.readableLength));
        }
      }
      if (this.#error) throw this.#error;
    } finally {
      this.end();
    }
  }

  async #open(method: M, request: RequestOf<M>): Promise<void> {
    const { path, encode, decode } = codecOf(method);
    const encoded = encode(request);
    const credential = await this.connection.credential();
    if (this.#hasEnded) return;

    const call = this.connection.grpc.makeBidiStreamRequest(path, encode, decode, credential.metadata);
    this.#call = call;
    call.on("metadata", (headers: Metadata) => {
      const [session] = headers.get("weir-session");
      if (session && credential.secret) this.#renewLater(String(session), credential.secret);
      this.#watch(this.hasHeartbeats);
    });
    // Node emits `end` only after a read of the empty buffer.
    call.on("readable", () => (call.readableLength ? this.#changed.notify() : call.read(0)));
    call.on("error", (status: ServiceError) => this.#fail(status, credential));
    call.on("end", () => this.end());

    call.write(encoded);
    if (!this.options.isDuplex) call.end();
  }

  #fail(status: ServiceError, credential: Credential): void {
    if (this.#hasEnded) return;

    const error = this.connection.errorOf(status, credential);
    if (error.isTransient) this.connection.retire();
    this.end(error);
  }

  #watch(expectsResponse: boolean): void {
    this.#unwatch?.();
    if (!expectsResponse || this.#hasEnded) return;

    const { silenceMs } = this.options;
    this.#unwatch = watchdog(silenceMs, () => this.end(abandon(this.connection, silenceMs)));
  }

  #renewLater(session: string, shown: string): void {
    if (this.#hasEnded) return;
    this.#renewal = setTimeout(
      async () => this.#renewLater(session, await this.#renew(session, shown)),
      RENEWAL_INTERVAL_MS,
    );
  }

  /** Shows a new token to the broker, which would end the stream with the previous one. Returns the last one shown. */
  async #renew(session: string, shown: string): Promise<string> {
    const current = this.brokers.settings.secret?.cached() ?? shown;
    if (current === shown) return shown;

    try {
      await this.brokers.start("Session.Renew", { sessions: [session] }, RENEWAL_TIMEOUT_MS, this.connection).response;
    } catch (error) {
      if (this.#hasEnded || isTransient(error) || (error as WeirError).code === "UNAUTHENTICATED") return shown;
      this.brokers.logger.warn(`a stream will end with its previous token: ${error}`);
    }
    return current;
  }
}
