// The errors of the library, and which of them are transient.

import { type StatusObject, status } from "@grpc/grpc-js";
import { Root } from "protobufjs/light";
import type * as v1 from "./generated";

/** The name of a gRPC status code, such as `NOT_FOUND`. */
export type Code = keyof typeof status;

/** Receives the failures that the library handles itself. `console`, pino and winston all fit. */
export interface Logger {
  warn(message: string): void;
}

const TRANSIENT: Code[] = ["ABORTED", "CANCELLED", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED", "UNAVAILABLE", "UNKNOWN"];

/** A call or a message has failed. */
export class WeirError extends Error {
  constructor(
    readonly code: Code,
    /** The stable name of the cause, such as `NO_TOPIC`. It is empty if no broker has answered. */
    readonly reason: string,
    /** The message without its reason. */
    readonly detail: string,
  ) {
    super(`${reason || code}: ${detail}`);
    this.name = new.target.name;
  }

  /** True if the same call may succeed later. Such a publish may have been stored. */
  get isTransient(): boolean {
    const wasReset = this.code === "INTERNAL" && !this.reason;
    return TRANSIENT.includes(this.code) || wasReset || this.reason === "EXPIRED";
  }
}

/** Nothing of the transaction takes effect. The producer can begin another one. */
export class AbortedError extends WeirError {}

/** The transaction takes effect completely or not at all. The producer can begin another one. */
export class OutcomeUnknownError extends WeirError {}

/** The producer has lost its transactional id. If that happened during a commit, the commit may have succeeded. */
export class FencedError extends WeirError {}

export function isTransient(error: unknown): error is WeirError {
  return error instanceof WeirError && error.isTransient;
}

export function hasReason(error: unknown, reason: string): error is WeirError {
  return error instanceof WeirError && error.reason === reason;
}

export function closedError(subject: string): WeirError {
  return new WeirError("FAILED_PRECONDITION", "CLOSED", `the ${subject} is closed`);
}

export function timeoutError(detail: string, last?: WeirError): WeirError {
  return new WeirError(
    "DEADLINE_EXCEEDED",
    last?.reason ?? "",
    last ? `${detail}; last error: ${last.detail}` : detail,
  );
}

/** Converts the error of a single message or ack id. */
export function fromResponse(error: v1.Error | null): WeirError {
  return new WeirError(codeName(error?.code), error?.reason ?? "", error?.message ?? "");
}

export function fromStatus(failure: StatusObject): WeirError {
  const code = codeName(failure.code);
  const reason = reasonOf(failure);
  return new WeirError(
    code,
    reason,
    [failure.details, remedy(code, reason, failure.details)].filter(Boolean).join("; "),
  );
}

function codeName(code: number = status.UNKNOWN): Code {
  return (status[code] ?? "UNKNOWN") as Code;
}

function remedy(code: Code, reason: string, text: string): string {
  // Older brokers deny the methods that they do not know.
  if (reason ? text.includes("this port does not have the method") : code === "UNIMPLEMENTED") {
    return "publishers and readers need the client port of a broker of version 0.3.0 or newer";
  }
  if (code === "UNAUTHENTICATED") {
    return "check the password or certificate, or that WEIR_TOKEN_FILE, or the pod's volume, has a current token with the audience of this cluster";
  }
  if (code === "UNAVAILABLE" && !reason) {
    return "if this persists, check WEIR_SERVER, and that WEIR_CA_FILE, or the pod's volume, has the CA of this cluster";
  }
  return "";
}

/** The fields of google.rpc that lead to the reason. */
const rpc = Root.fromJSON({
  nested: {
    Status: { fields: { details: { id: 3, type: "Any", rule: "repeated" } } },
    Any: { fields: { typeUrl: { id: 1, type: "string" }, value: { id: 2, type: "bytes" } } },
    ErrorInfo: { fields: { reason: { id: 1, type: "string" } } },
  },
});

function reasonOf(failure: StatusObject): string {
  const [trailer] = failure.metadata?.get("grpc-status-details-bin") ?? [];
  if (!Buffer.isBuffer(trailer)) return "";

  const decode = <T>(type: string, bytes: Buffer) => rpc.lookupType(type).decode(bytes) as T;
  try {
    const { details } = decode<{ details: { typeUrl: string; value: Buffer }[] }>("Status", trailer);
    const info = details.find((detail) => detail.typeUrl.endsWith("/google.rpc.ErrorInfo"));
    return info ? decode<{ reason: string }>("ErrorInfo", info.value).reason : "";
  } catch {
    return ""; // the code and the text remain usable
  }
}
