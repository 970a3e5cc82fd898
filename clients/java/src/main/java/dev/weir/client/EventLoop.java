package dev.weir.client;

import static java.lang.System.Logger.Level.ERROR;

import io.grpc.Status;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** The thread that makes all calls of a client and runs its timers. It runs no code of the application. */
final class EventLoop implements Executor {
  static final System.Logger LOG = System.getLogger("dev.weir.client");

  private final ScheduledThreadPoolExecutor thread =
      new ScheduledThreadPoolExecutor(1, daemons("weir-loop"), new ThreadPoolExecutor.DiscardPolicy());
  private final ExecutorService callbacks = Executors.newCachedThreadPool(daemons("weir-callback"));
  private final Set<CompletableFuture<?>> unfinished = ConcurrentHashMap.newKeySet();

  EventLoop() {
    thread.setRemoveOnCancelPolicy(true);
    thread.setExecuteExistingDelayedTasksAfterShutdownPolicy(false);
  }

  @Override
  public void execute(Runnable task) {
    thread.execute(logged(task));
  }

  Future<?> after(Duration delay, Runnable task) {
    return thread.schedule(logged(task), delay.toNanos(), TimeUnit.NANOSECONDS);
  }

  /** Repeats a task. Runs that a pause of the process has prevented are skipped. */
  Future<?> every(Duration interval, Runnable task) {
    return thread.scheduleWithFixedDelay(logged(task), interval.toNanos(), interval.toNanos(), TimeUnit.NANOSECONDS);
  }

  /** Runs a task that leads to a result. The result fails if the loop is closed first. */
  void start(CompletableFuture<?> result, Runnable task) {
    unfinished.add(result);
    result.whenComplete((value, error) -> unfinished.remove(result));

    execute(task);
    if (isClosed()) {
      result.completeExceptionally(closed());
    }
  }

  /** Runs a task in another thread, because it may call the application. */
  void callBack(Runnable task) {
    try {
      callbacks.execute(task);
    } catch (RejectedExecutionException closed) {
      task.run();
    }
  }

  /** Returns a future for the application, whose callbacks cannot block the loop. */
  <T> CompletableFuture<T> handOver(CompletableFuture<T> internal) {
    var external = new CompletableFuture<T>();
    internal.whenCompleteAsync((value, error) -> {
      if (error == null) {
        external.complete(value);
      } else {
        external.completeExceptionally(error);
      }
    }, this::callBack);
    return external;
  }

  /** Waits for a result, and cancels it if this thread is interrupted. */
  static <T> T await(CompletableFuture<T> result) {
    try {
      return result.get();
    } catch (InterruptedException interrupted) {
      result.cancel(false);
      throw WeirException.interrupted();
    } catch (ExecutionException failed) {
      if (failed.getCause() instanceof CommitException fenced) {
        throw fenced;
      }
      throw new WeirException("", (WeirException) failed.getCause());
    }
  }

  boolean isClosed() {
    return thread.isShutdown();
  }

  void close() {
    thread.shutdown();
    unfinished.forEach(result -> result.completeExceptionally(closed()));
    callbacks.shutdown();
  }

  private static WeirException closed() {
    return new WeirException(Status.Code.CANCELLED, "", "the client is closed");
  }

  private static Runnable logged(Runnable task) {
    return () -> {
      try {
        task.run();
      } catch (RuntimeException | Error error) {
        LOG.log(ERROR, "a task of the client has failed", error);
      }
    };
  }

  private static ThreadFactory daemons(String name) {
    return task -> {
      var daemon = new Thread(task, name);
      daemon.setDaemon(true);
      return daemon;
    };
  }
}
