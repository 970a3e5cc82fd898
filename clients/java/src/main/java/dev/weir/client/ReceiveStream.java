package dev.weir.client;

import static dev.weir.client.EventLoop.LOG;
import static java.lang.System.Logger.Level.ERROR;
import static java.lang.System.Logger.Level.WARNING;

import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import weir.v1.SubscriberGrpc;
import weir.v1.Weir.ReceiveRequest;
import weir.v1.Weir.ReceiveResponse;

/** Keeps a consumer attached to its subscription, and detaches it after a stop. Only the event loop runs it. */
final class ReceiveStream {
  private static final int PREFETCH_MIN = 32;
  private static final int PREFETCH_GROWS_TO = 10_000;
  private static final int KEEP_ALIVE_MILLIS = 1_000;
  private static final Duration SILENCE_MAX = Duration.ofSeconds(5);
  /** The time that kept messages get after a stop, once no handler runs. */
  private static final Duration GRACE = Duration.ofSeconds(10);
  private static final Duration TICK = Duration.ofMillis(100);

  final Dispatcher dispatcher;
  final CompletableFuture<Void> end = new CompletableFuture<>();
  private final Brokers brokers;
  private final Reporter reporter;
  private final ReceiveRequest request;
  private final int concurrency;
  private final Duration leaseMax;
  private final Backoff backoff = new Backoff();
  private Call<ReceiveRequest, ReceiveResponse> call;
  private Attachment attachment;
  private boolean hasKeepAlives;
  private boolean isTicking;
  private Long graceStartNanos;

  ReceiveStream(Brokers brokers, String subscription, SubscribeOptions options) {
    this.brokers = brokers;
    concurrency = options.concurrency;
    leaseMax = options.leaseMax;
    dispatcher = new Dispatcher(subscription, () -> brokers.loop.execute(this::advance));
    reporter = new Reporter(brokers, dispatcher, this::onEnd, this::advance);

    boolean grows = options.prefetch == 0;
    int prefetch = grows ? Math.max(PREFETCH_MIN, 2 * concurrency) : options.prefetch;
    request = ReceiveRequest.newBuilder()
        .setSubscription(subscription)
        // With the same name, a new stream replaces one whose end the broker has not noticed.
        .setConsumer(brokers.settings.name + "-" + UUID.randomUUID().toString().substring(0, 8))
        .setConfirmsStarts(true)
        .setKeepAliveMs(KEEP_ALIVE_MILLIS)
        .setMaxOutstandingMessages(prefetch)
        .setOutstandingGrowsTo(grows ? Math.max(PREFETCH_GROWS_TO, prefetch) : 0)
        .build();
  }

  void open() {
    if (dispatcher.isStopping()) {
      return;
    }
    // A consumer whose workers are all stuck would only withhold messages from the others.
    if (dispatcher.countActive(lease -> lease.isOverdue) >= concurrency) {
      brokers.loop.after(TICK, this::open);
      return;
    }

    attachment = new Attachment();
    call = new Call<>(brokers, SubscriberGrpc.getReceiveMethod(), this::onResponse, error -> onEnd(attachment, error));
    call.limitSilence(SILENCE_MAX);
    if (!hasKeepAlives) {
      call.limitOnlyHeaders();
    }
    call.sendLast(request);
  }

  private void onResponse(ReceiveResponse response) {
    hasKeepAlives |= response.hasTerms();
    call.limitSilence(hasKeepAlives ? SILENCE_MAX : null);
    call.requestResponse();
    backoff.reset();

    dispatcher.add(response, attachment, call.earliestArrivalNanos());
    scheduleTick();
  }

  private void onEnd(Attachment ended, WeirException error) {
    if (ended != attachment) {
      return;
    }

    detach();
    if (error == null || error.isTransient()) {
      String cause = error == null ? "the broker has closed it" : error.getMessage();
      LOG.log(WARNING, "the stream of " + dispatcher.subscription + " has ended: " + cause);
      brokers.loop.after(backoff.next(), this::open);
    } else {
      dispatcher.stop(error);
    }
  }

  private void detach() {
    if (attachment != null) {
      dispatcher.detach(attachment);
      call.cancel();
      attachment = null;
    }
  }

  private void scheduleTick() {
    if (!isTicking && !dispatcher.isEmpty()) {
      isTicking = true;
      brokers.loop.after(TICK, this::tick);
    }
  }

  private void tick() {
    if (end.isDone()) {
      return;
    }

    // The next tick is planned first, so that one follows the departure of the last message.
    isTicking = false;
    scheduleTick();

    // The stuck handler may have its message from an earlier stream, and holds back those of the current one.
    if (!dispatcher.takeOverdue(leaseMax).isEmpty() && attachment != null) {
      onEnd(attachment, WeirException.timeout("a handler exceeds leaseMax, so all messages are returned", null));
    }
    dispatcher.dropStale();
    reporter.extendDue();
    advance();
  }

  private void advance() {
    reporter.report();
    if (!end.isDone() && dispatcher.isStopping() && hasDrained() && reporter.isIdle() && dispatcher.tryEnd()) {
      finish();
    }
  }

  private boolean hasDrained() {
    if (dispatcher.countActive(lease -> !lease.isOverdue && (lease.isInHandler || !lease.hasStarted)) > 0) {
      return false;
    }

    if (graceStartNanos == null) {
      graceStartNanos = System.nanoTime();
    }
    boolean hasKept = dispatcher.countActive(lease -> !lease.isOverdue) > 0;
    return !hasKept || System.nanoTime() - graceStartNanos > GRACE.toNanos();
  }

  private void finish() {
    detach();

    WeirException error = dispatcher.error();
    if (error == null) {
      end.complete(null);
    } else {
      LOG.log(ERROR, "the consumer of " + dispatcher.subscription + " has ended: " + error.getMessage());
      end.completeExceptionally(error);
    }
  }
}
