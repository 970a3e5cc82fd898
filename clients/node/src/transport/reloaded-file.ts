// A file that may be replaced while the client runs.

import { readFileSync } from "node:fs";
import type { Logger } from "../errors";

const CACHE_MS = 500;

/** While the file cannot be used, its last content stays in use. */
export class ReloadedFile {
  #content = "";
  #readAt = 0;
  #hasWarned = false;

  /** Throws if the file cannot be used now. */
  constructor(
    private readonly path: string,
    private readonly variable: string,
    private readonly parse: (content: string) => string,
    private readonly logger: Logger,
  ) {
    this.read();
  }

  cached(): string {
    return performance.now() - this.#readAt < CACHE_MS ? this.#content : this.read();
  }

  read(): string {
    this.#readAt = performance.now();
    try {
      const content = readFileSync(this.path, "utf8");
      if (!content.trim()) throw new Error("the file is empty");

      this.#content = this.parse(content);
      this.#hasWarned = false;
    } catch (error) {
      const problem = `cannot use ${this.path}: ${(error as Error).message}; check ${this.variable}`;
      if (!this.#content) throw new Error(problem);

      if (!this.#hasWarned) this.logger.warn(`${problem}; its previous content stays in use`);
      this.#hasWarned = true;
    }
    return this.#content;
  }
}
