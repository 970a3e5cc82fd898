package dev.weir.client;

/** The place of a published message. For a delayed message, it is what {@link WeirClient#cancelScheduled} takes. */
public record Position(int partition, long offset) {}
