// Secures the sockets of one gRPC channel.

import { once } from "node:events";
import { isIP, type Socket } from "node:net";
import { connect } from "node:tls";
import { CallCredentials, ChannelCredentials, type experimental } from "@grpc/grpc-js";
import type { Endpoint, Settings } from "./settings";

/**
 * The credentials of grpc-js fix their certificates, and never end a handshake with a frozen broker, whose socket then
 * keeps the process alive. This class reads the files for each handshake, and can close its sockets.
 */
export class Connector extends ChannelCredentials {
  readonly #sockets = new Set<Socket>();
  #isClosed = false;

  constructor(
    private readonly endpoint: Endpoint,
    private readonly settings: Settings,
  ) {
    super();
  }

  _isSecure(): boolean {
    return this.endpoint.tlsName !== undefined;
  }

  _equals(other: ChannelCredentials): boolean {
    return other === this;
  }

  _createSecureConnector(): experimental.SecureConnector {
    return {
      connect: async (socket) => ({ socket: await this.#secure(socket), secure: this._isSecure() }),
      waitForReady: async () => {},
      getCallCredentials: () => CallCredentials.createEmpty(),
      destroy: () => {},
    };
  }

  close(): void {
    this.#isClosed = true;
    for (const socket of this.#sockets) socket.destroy();
  }

  async #secure(plain: Socket): Promise<Socket> {
    if (this.#isClosed) throw new Error("the connection is closed");

    const host = this.endpoint.tlsName;
    if (host === undefined) return this.#track(plain);

    const servername = isIP(host) ? undefined : host;
    const secureContext = this.settings.secureContext();
    const socket = this.#track(connect({ socket: plain, host, servername, secureContext, ALPNProtocols: ["h2"] }));
    await once(socket, "secureConnect");
    return socket;
  }

  #track(socket: Socket): Socket {
    this.#sockets.add(socket);
    socket.once("close", () => this.#sockets.delete(socket));
    return socket.on("error", () => {}); // gRPC reports the errors of a socket that it still uses
  }
}
