// The lanes whose prefetched copies may be stale, as docs/internals/clients.md defines them. It does no I/O.

import { SubscriptionMode } from "../generated";
import type { Lease } from "./lease";

const LANES_MAX = 10_000;

interface Doubt {
  /** The number of failures that the broker has not answered. */
  unanswered: number;
  /** Only a start that is reported from this epoch on proves that its copy is valid. */
  epoch: number;
  /** The arrival of the last failed or lost message. Earlier ones keep their leases, so they prove nothing. */
  arrival: number;
}

export class Doubts {
  /** Until the broker names the mode, the strictest one applies. */
  mode = SubscriptionMode.EXCLUSIVE;
  /** Grows with each event that can make copies stale. */
  epoch = 1;
  readonly #lanes = new Map<string, Doubt>();
  /** Stands for all further lanes once there are too many. */
  #overflow: Doubt | undefined;

  of(lease: Lease): Doubt | undefined {
    return this.#lanes.size === 0 ? undefined : (this.#lanes.get(this.lane(lease)) ?? this.#overflow);
  }

  /** Puts the lane of a message in doubt, if the mode has lanes. */
  raise(lease: Lease): Doubt | undefined {
    if (this.mode === SubscriptionMode.SHARED) return undefined;

    const doubt = this.of(lease) ?? this.#add(lease);
    doubt.epoch = ++this.epoch;
    doubt.arrival = Math.max(doubt.arrival, lease.arrival);
    return doubt;
  }

  /** Ends the doubt that a confirmed start disproves. `held` has the order of arrival. */
  resolve(confirmed: Lease, held: Iterable<Lease>): void {
    const doubt = this.of(confirmed);
    if (!doubt || this.#overflow || doubt.unanswered > 0) return;
    if (confirmed.confirmedEpoch < doubt.epoch || confirmed.arrival < doubt.arrival) return;

    // A stale copy that arrived earlier may still be waiting for its key.
    for (const lease of held) {
      if (lease.arrival >= confirmed.arrival) break;
      if (this.of(lease) === doubt) lease.requiredEpoch = doubt.epoch;
    }
    this.#lanes.delete(this.lane(confirmed));
  }

  #add(lease: Lease): Doubt {
    const doubt = { unanswered: 0, epoch: 0, arrival: 0 };
    if (this.#lanes.size < LANES_MAX) this.#lanes.set(this.lane(lease), doubt);
    else this.#overflow = doubt;
    return doubt;
  }

  lane(lease: Lease): string {
    return this.mode === SubscriptionMode.KEY_SHARED ? `${lease.partition}\n${lease.key ?? ""}` : lease.partition;
  }
}
