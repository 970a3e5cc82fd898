// Where a client finds its brokers, its CA and its credentials.

import { X509Certificate } from "node:crypto";
import { existsSync } from "node:fs";
import { isIPv4 } from "node:net";
import { hostname } from "node:os";
import { createSecureContext, type SecureContext } from "node:tls";
import type { Logger } from "../errors";
import { ReloadedFile } from "./reloaded-file";

const POD_VOLUME = "/var/run/secrets/weir.dev";
const ADDRESS = /^(?:(https?):\/\/)?(\[[0-9A-Fa-f:.]+\]|[\w.-]+):(\d{1,5})$/;

/** All files may change while the client runs. */
export interface ClientOptions {
  /** Addresses as `host:port`, in a list or separated by commas. Default: WEIR_SERVER, or 127.0.0.1:7420. */
  servers?: string | readonly string[];
  /** The name that brokers show for this client. Default: WEIR_CLIENT_NAME, or the host name. */
  name?: string;
  /** Turns TLS on. Default: WEIR_CA_FILE, or the pod's /var/run/secrets/weir.dev/ca.crt. */
  caFile?: string;
  /** The name in the brokers' certificates. Default: WEIR_TLS_SERVER_NAME, or the host of each address. */
  serverName?: string;
  /** Default: WEIR_TOKEN_FILE, or without another identity the pod's /var/run/secrets/weir.dev/token. */
  tokenFile?: string;
  /** A user as `namespace/name`. Default: WEIR_USER. */
  user?: string;
  /** Default: WEIR_PASSWORD_FILE. */
  passwordFile?: string;
  /** A client certificate in PEM format. Default: WEIR_CERT_FILE. */
  certFile?: string;
  /** Default: WEIR_KEY_FILE. */
  keyFile?: string;
  /** Sends credentials to other machines without TLS. Default: WEIR_ALLOW_PLAINTEXT_CREDENTIALS. */
  allowPlaintextCredentials?: boolean;
  /** Default: `console`. */
  logger?: Logger;
}

export interface Endpoint {
  target: string;
  /** The name that the broker's certificate must have. It is absent without TLS. */
  tlsName?: string;
}

type Identity = Pick<ClientOptions, "tokenFile" | "user" | "passwordFile" | "certFile" | "keyFile">;
type Variables = Record<string, string | undefined>;

export class Settings {
  readonly endpoints: Endpoint[];
  readonly name: string;
  readonly zone: string;
  readonly logger: Logger;
  readonly user?: string;
  /** The password of `user`, or else the token. */
  readonly secret?: ReloadedFile;
  readonly certificate?: ReloadedFile;
  readonly #key?: ReloadedFile;
  readonly #ca?: ReloadedFile;

  constructor(options: ClientOptions, variables: Variables = process.env, volume = POD_VOLUME) {
    this.logger = options.logger ?? { warn: (message) => console.warn(`weir: ${message}`) };
    // Metadata is ASCII, and a consumer's name needs room for its suffix.
    this.name = (options.name || variables.WEIR_CLIENT_NAME || hostname())
      .replace(/[^ -~]/g, "?")
      .slice(0, 200)
      .trim();
    this.zone = variables.WEIR_ZONE ?? "";
    if (/[^ -~]/.test(this.zone)) throw new Error("the zone must be printable ASCII; check WEIR_ZONE");

    const mounted = (name: string) => [`${volume}/${name}`].find(existsSync);
    const open = (path: string | undefined, variable: string, parse: (content: string) => string) =>
      path ? new ReloadedFile(path, variable, parse, this.logger) : undefined;
    const identity = identityOf(options, variables) ?? { tokenFile: mounted("token") };
    this.user = identity.user;
    this.secret = identity.user
      ? open(identity.passwordFile, "WEIR_PASSWORD_FILE", (content) => content.replace(/[\r\n]+$/, ""))
      : open(identity.tokenFile, "WEIR_TOKEN_FILE", parseToken);
    this.certificate = open(identity.certFile, "WEIR_CERT_FILE", parseCertificates);
    this.#key = open(identity.keyFile, "WEIR_KEY_FILE", (content) => content);
    this.#ca = open(options.caFile || variables.WEIR_CA_FILE || mounted("ca.crt"), "WEIR_CA_FILE", parseCertificates);
    if (this.certificate) this.secureContext();

    const serverName = options.serverName || variables.WEIR_TLS_SERVER_NAME;
    const allowsPlaintext = options.allowPlaintextCredentials ?? variables.WEIR_ALLOW_PLAINTEXT_CREDENTIALS === "true";
    const servers = String(options.servers || variables.WEIR_SERVER || "127.0.0.1:7420");
    this.endpoints = servers.split(",").map((address) => this.#endpoint(address.trim(), serverName, allowsPlaintext));
  }

  secureContext(): SecureContext {
    try {
      return createSecureContext({ ca: this.#ca?.read(), cert: this.certificate?.read(), key: this.#key?.read() });
    } catch (error) {
      throw new Error(`cannot use the client certificate: ${error}; check WEIR_CERT_FILE and WEIR_KEY_FILE`);
    }
  }

  #endpoint(address: string, serverName: string | undefined, allowsPlaintext: boolean): Endpoint {
    if (address.startsWith("unix:")) return { target: address };

    const [, scheme, literal, port] = ADDRESS.exec(address) ?? [];
    if (!literal || Number(port) < 1 || Number(port) > 65535) {
      throw new Error(
        `'${address}' is not a valid address: use host:port with a port from 1 to 65535, https://host:port, or unix:PATH`,
      );
    }

    const target = `dns:${literal}:${port}`;
    const host = literal.replace(/[[\]]/g, "");
    const usesTls = scheme ? scheme === "https" : this.#ca || this.certificate;
    if (usesTls) return { target, tlsName: serverName || host };

    const isLoopback = host === "localhost" || host === "::1" || (isIPv4(host) && host.startsWith("127."));
    if (this.secret && !allowsPlaintext && !isLoopback) {
      throw new Error(
        `refusing to send a credential to ${address} without TLS; set WEIR_CA_FILE and omit http://, ` +
          "or set WEIR_ALLOW_PLAINTEXT_CREDENTIALS=true if a service mesh encrypts",
      );
    }
    return { target };
  }
}

/** An identity comes from one place, because a token from another would replace it. */
function identityOf(options: Identity, variables: Variables): Identity | undefined {
  const inherited = {
    tokenFile: variables.WEIR_TOKEN_FILE,
    user: variables.WEIR_USER,
    passwordFile: variables.WEIR_PASSWORD_FILE,
    certFile: variables.WEIR_CERT_FILE,
    keyFile: variables.WEIR_KEY_FILE,
  };
  const names = Object.keys(inherited) as (keyof Identity)[];
  const identity = [options, inherited].find((source) => names.some((name) => source[name]));
  if (!identity) return undefined;

  if (!identity.user !== !identity.passwordFile) {
    throw new Error("set both WEIR_USER and WEIR_PASSWORD_FILE, or the options user and passwordFile");
  }
  if (!identity.certFile !== !identity.keyFile) {
    throw new Error("set both WEIR_CERT_FILE and WEIR_KEY_FILE, or the options certFile and keyFile");
  }
  if (identity.tokenFile && identity.user) {
    throw new Error("set either WEIR_TOKEN_FILE or WEIR_USER, or one of the options tokenFile and user");
  }
  return identity;
}

function parseToken(content: string): string {
  const token = content.trim();
  if (/[^ -~]/.test(token)) throw new Error("the token is not a single line of text");
  return token;
}

function parseCertificates(content: string): string {
  try {
    new X509Certificate(content);
  } catch {
    throw new Error("no valid certificate in PEM format");
  }
  return content;
}
