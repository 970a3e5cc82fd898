// The client's side of SCRAM (RFC 5802), without channel binding or SASLprep.

import { createHash, createHmac, pbkdf2, randomUUID } from "node:crypto";
import { promisify } from "node:util";
import { WeirError } from "../errors";

const ITERATIONS_MIN = 4096;
const ITERATIONS_MAX = 1_000_000;

function invalid(cause: string): WeirError {
  return new WeirError("UNAUTHENTICATED", "", `the broker's SCRAM answer is invalid: ${cause}`);
}

/** Proves a password, and verifies that the broker knows it. `exchange` sends one message and returns the answer. */
export async function scram(
  bits: 256 | 512,
  user: string,
  password: string,
  exchange: (message: string) => Promise<string>,
  nonce: string = randomUUID(),
): Promise<void> {
  const first = `n=${user.replaceAll("=", "=3D").replaceAll(",", "=2C")},r=${nonce}`;
  const challenge = await exchange(`n,,${first}`);
  const [, joinedNonce, salt, count] = /^r=([^,]+),s=([^,]+),i=(\d+)/.exec(challenge) ?? [];
  const iterations = Number(count);
  if (!joinedNonce?.startsWith(nonce) || !salt) throw invalid("it lacks the nonce or the salt");
  if (iterations < ITERATIONS_MIN || iterations > ITERATIONS_MAX) throw invalid(`it asks for ${count} iterations`);

  const hash = `sha${bits}`;
  const hmac = (key: Buffer, text: string) => createHmac(hash, key).update(text).digest();
  const salted = await promisify(pbkdf2)(password, Buffer.from(salt, "base64"), iterations, bits / 8, hash);
  const final = `c=biws,r=${joinedNonce}`;
  const transcript = `${first},${challenge},${final}`;
  const clientKey = hmac(salted, "Client Key");
  const signature = hmac(createHash(hash).update(clientKey).digest(), transcript);
  const proof = Buffer.from(clientKey.map((byte, index) => byte ^ signature.readUInt8(index)));

  const [verifier] = (await exchange(`${final},p=${proof.toString("base64")}`)).split(",");
  const expected = hmac(hmac(salted, "Server Key"), transcript).toString("base64");
  if (verifier !== `v=${expected}`) throw invalid("its signature is wrong");
}
