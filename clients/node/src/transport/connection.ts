// One connection to one address, and the credentials of its calls.

import * as grpc from "@grpc/grpc-js";
import { fromStatus, WeirError } from "../errors";
import { codecOf } from "../protocol";
import { Connector } from "./connector";
import { scram } from "./scram";
import type { Endpoint, Settings } from "./settings";

const CHANNEL_OPTIONS: grpc.ChannelOptions = {
  // The largest batch that a topic can accept, and its envelope.
  "grpc.max_receive_message_length": 34 << 20,
  "grpc-node.flow_control_window": 4 << 20,
  "grpc.enable_retries": 0,
  "grpc.enable_channelz": 0,
  "grpc.service_config_disable_resolution": 1,
  "grpc.use_local_subchannel_pool": 1,
  // For the streams on which brokers send no regular responses.
  "grpc.keepalive_time_ms": 10_000,
  "grpc.keepalive_timeout_ms": 20_000,
};

/** What a call has shown to the broker. */
export interface Credential {
  metadata: grpc.Metadata;
  /** The token or password, unless the call uses the token of a SCRAM exchange. */
  secret?: string;
}

export class Connection {
  readonly grpc: grpc.Client;
  readonly #connector: Connector;
  readonly #certificate: string | undefined;
  #login: Promise<string | undefined> | undefined;
  #calls = 0;
  #isRetired = false;

  constructor(
    readonly endpoint: Endpoint,
    readonly settings: Settings,
  ) {
    this.#certificate = settings.certificate?.read();
    this.#connector = new Connector(endpoint, settings);
    this.grpc = new grpc.Client(endpoint.target, this.#connector, CHANNEL_OPTIONS);
  }

  get isRetired(): boolean {
    return this.#isRetired;
  }

  /** New calls use another connection. This one closes after its last call. */
  retire(): void {
    if (this.#isRetired) return;

    this.#isRetired = true;
    this.#closeIfUnused();
  }

  acquire(): void {
    this.#calls++;
  }

  release(): void {
    this.#calls--;
    this.#closeIfUnused();
  }

  async credential(): Promise<Credential> {
    const { user } = this.settings;
    const secret = this.settings.secret?.cached();
    if (!secret) return { metadata: this.#metadata() };
    if (!user) return { metadata: this.#metadata(`Bearer ${secret}`), secret };

    this.#login ??= this.#logIn(user, this.settings.secret?.read() ?? secret);
    const token = await this.#login;
    if (token) return { metadata: this.#metadata(`Bearer ${token}`) };
    return { metadata: this.#metadata(`Basic ${Buffer.from(`${user}:${secret}`).toString("base64")}`), secret };
  }

  /** Converts the failure of a call, and retires the connection if a new one may do better. */
  errorOf(status: grpc.StatusObject, credential: Credential): WeirError {
    const error = fromStatus(status);
    if (error.code === "UNAVAILABLE" || error.code === "UNAUTHENTICATED") this.retire();
    if (error.code !== "UNAUTHENTICATED") return error;

    // A SCRAM token always counts as outdated: it ends with its broker, and a new exchange checks the password.
    const { secret, certificate } = this.settings;
    const isOutdated = secret?.read() !== credential.secret || certificate?.read() !== this.#certificate;
    return isOutdated ? new WeirError("UNAVAILABLE", "", "the credential was outdated; retry") : error;
  }

  #metadata(authorization?: string): grpc.Metadata {
    const metadata = new grpc.Metadata();
    metadata.set("weir-client", this.settings.name);
    if (this.settings.zone) metadata.set("weir-zone", this.settings.zone);
    if (authorization) metadata.set("authorization", authorization);
    return metadata;
  }

  /** Returns a token for this broker, or nothing if its listener does not offer SCRAM. */
  async #logIn(user: string, password: string): Promise<string | undefined> {
    try {
      return await this.#prove(256, user, password).catch((error: WeirError) => {
        if (error.code === "FAILED_PRECONDITION") return undefined;
        // A broker does not reveal which mechanisms a user has.
        if (error.code === "UNAUTHENTICATED") return this.#prove(512, user, password);
        throw error;
      });
    } catch (error) {
      this.retire();
      throw error;
    }
  }

  async #prove(bits: 256 | 512, user: string, password: string): Promise<string> {
    const { path, encode, decode } = codecOf("Session.Authenticate");
    const call = this.grpc.makeBidiStreamRequest(path, encode, decode, this.#metadata());
    const responses = call.on("error", () => {})[Symbol.asyncIterator]();
    let mechanism = `SCRAM-SHA-${bits}`;
    let token = "";

    const exchange = async (message: string) => {
      call.write({ mechanism, data: Buffer.from(message) });
      mechanism = "";

      const response = await responses.next().catch((status) => Promise.reject(fromStatus(status)));
      if (response.done) throw new WeirError("UNAVAILABLE", "", "the SCRAM exchange ended early; retry");
      token = response.value.token;
      return response.value.data.toString();
    };
    await scram(bits, user, password, exchange).finally(() => call.cancel());
    return token;
  }

  #closeIfUnused(): void {
    if (!this.#isRetired || this.#calls > 0) return;

    this.grpc.close();
    // gRPC first sends the ends of its calls, in the next turn of the event loop.
    setTimeout(() => this.#connector.close(), 10);
  }
}
