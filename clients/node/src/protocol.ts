// Encodes and decodes the messages of weir.v1.

import Long from "long";
import { configure, Root, Type, util } from "protobufjs/light";
import { descriptor, type StreamingMethods, type UnaryMethods } from "./generated";

/** A message to encode: every field is optional, and a number can stand for a Long. */
export type Fields<T> = T extends Long
  ? Long | number
  : T extends Buffer
    ? Uint8Array
    : T extends (infer Element)[]
      ? Fields<Element>[]
      : { [Name in keyof T]?: Fields<T[Name]> };

type Methods = UnaryMethods & StreamingMethods;
export type UnaryMethod = keyof UnaryMethods;
export type StreamingMethod = keyof StreamingMethods;
export type RequestOf<M extends keyof Methods> = Fields<Methods[M]["request"]>;
export type ResponseOf<M extends keyof Methods> = Methods[M]["response"];

interface Codec<M extends keyof Methods> {
  path: string;
  /** A request that is already encoded passes unchanged. */
  encode(request: RequestOf<M> | Buffer): Buffer;
  decode(response: Buffer): ResponseOf<M>;
}

// In a bundle, protobuf.js may not find the package `long`, and would round 64-bit ids.
if (!util.Long) {
  util.Long = Long;
  configure();
}

/** @internal */
export const api = Root.fromJSON(JSON.parse(descriptor)).define("weir.v1");

// An absent optional field is null, so that a tombstone differs from an empty value.
for (const type of api.nestedArray.filter((item) => item instanceof Type)) {
  for (const field of type.fieldsArray.filter((field) => field.partOf)) {
    field.resolve();
    Reflect.set(type.ctor.prototype, field.name, null);
  }
}

export function codecOf<M extends keyof Methods>(name: M): Codec<M> {
  const [service = "", call = ""] = name.split(".");
  const method = api.lookupService(service).methods[call];
  if (!method) throw new TypeError(`the API has no method ${name}`);

  const request = api.lookupType(method.requestType);
  const response = api.lookupType(method.responseType);
  return {
    path: `/weir.v1.${service}/${call}`,
    encode: (fields) => (Buffer.isBuffer(fields) ? fields : (request.encode(fields as object).finish() as Buffer)),
    decode: (bytes) => response.decode(bytes) as unknown as ResponseOf<M>,
  };
}

export function toBigInt({ high, low }: Long): bigint {
  return high === 0 ? BigInt(low >>> 0) : (BigInt(high >>> 0) << 32n) | BigInt(low >>> 0);
}

export function toOffset(offset: bigint | number): Long {
  const exact = BigInt(offset);
  if (exact !== BigInt.asUintN(64, exact)) throw new RangeError(`the offset ${offset} is not between 0 and 2^64 - 1`);
  return Long.fromBigInt(exact, true);
}
