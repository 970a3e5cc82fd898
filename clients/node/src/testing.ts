// Starts a broker for the tests of a service.

import { spawn } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { watchdog } from "./waiting";

const START_TIMEOUT_MS = 60_000;

export interface TestBrokerOptions {
  /** Default: `weir` in WEIR_BIN_DIR, or else on the PATH. */
  program?: string;
  /** A folder with manifests of topics and subscriptions. */
  manifests?: string;
}

export interface TestBroker extends AsyncDisposable {
  /** The value for the client's option `servers`, or for WEIR_SERVER. */
  servers: string;
  /** Ends the broker, and deletes its data. */
  stop(): Promise<void>;
}

/** Runs `weir serve` on free loopback ports, without TLS and with an empty temporary folder. */
export async function startBroker(options: TestBrokerOptions = {}): Promise<TestBroker> {
  const program = options.program ?? join(process.env.WEIR_BIN_DIR ?? "", "weir");
  const data = await mkdtemp(join(tmpdir(), "weir-"));
  const flags = ["serve", "--listen=127.0.0.1:0", "--no-console", "--output=json", `--data=${data}`];
  if (options.manifests) flags.push(`--manifests=${options.manifests}`);

  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith("WEIR_"));
  const env = { ...Object.fromEntries(inherited), WEIR_LOG: process.env.WEIR_LOG ?? "error" };
  const broker = spawn(program, flags, { env, stdio: ["ignore", "pipe", "inherit"] });
  const ended = new Promise<string>((resolve) => {
    broker.on("error", (error) => resolve(`${error.message}; put weir on the PATH, or set WEIR_BIN_DIR`));
    broker.on("exit", (code, signal) => resolve(`it has ended with ${signal ?? `the status ${code}`}`));
  });

  const kill = () => broker.kill("SIGKILL");
  const stop = async () => {
    process.off("exit", kill);
    kill();
    await ended;
    await rm(data, { recursive: true, force: true });
  };
  process.on("exit", kill);

  const unwatch = watchdog(START_TIMEOUT_MS, kill);
  try {
    const addresses = await new Promise<string>((resolve, reject) => {
      createInterface(broker.stdout).once("line", resolve);
      ended.then((cause) => reject(new Error(`cannot start ${program}: ${cause}`)));
    });
    return { servers: `http://${JSON.parse(addresses).brokers[0].client}`, stop, [Symbol.asyncDispose]: stop };
  } catch (error) {
    await stop();
    throw error;
  } finally {
    unwatch();
  }
}
