package dev.weir.client.testing;

import dev.weir.client.WeirClient;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** A real broker for tests, on a free port and with temporary data. */
public final class LocalBroker implements AutoCloseable {
  private static final Pattern ADDRESS = Pattern.compile("\"client\": ?\"([^\"]+)\"");
  private static final int START_SECONDS = 120;

  private final Path data;
  private final Thread shutdownHook = new Thread(this::stop);
  private Process process;
  private String address;

  private LocalBroker(Path data) {
    this.data = data;
  }

  /**
   * Runs {@code weir serve} with further flags, such as {@code --manifests=FOLDER}, and waits until it is ready. The
   * program is taken from the folder {@code WEIR_BIN_DIR}, or from the {@code PATH}.
   */
  public static LocalBroker start(String... flags) {
    LocalBroker broker = null;
    try {
      broker = new LocalBroker(Files.createTempDirectory("weir-"));
      broker.serve(flags);
      return broker;
    } catch (IOException error) {
      if (broker != null) {
        broker.close();
      }
      throw new UncheckedIOException("cannot start weir from WEIR_BIN_DIR or the PATH: " + error.getMessage(), error);
    }
  }

  /** Returns the address for clients. */
  public String address() {
    return address;
  }

  /** Returns a new client of this broker, which ignores the environment. */
  public WeirClient client() {
    return WeirClient.builder().ignoreEnvironment().servers(address).build();
  }

  /** Ends the broker, and deletes its data. This also happens when the JVM exits. */
  @Override
  public void close() {
    stop();
    try {
      Runtime.getRuntime().removeShutdownHook(shutdownHook);
    } catch (IllegalStateException ignored) {
      // The JVM is exiting.
    }
  }

  private void serve(String... flags) throws IOException {
    String program = Path.of(System.getenv().getOrDefault("WEIR_BIN_DIR", ""), "weir").toString();
    var command = new ProcessBuilder(
        program, "serve", "--output=json", "--no-console", "--listen=127.0.0.1:0", "--data=" + data);
    command.command().addAll(List.of(flags));
    command.environment().keySet().removeIf(name -> name.startsWith("WEIR_") && !name.equals("WEIR_LOG"));
    command.environment().putIfAbsent("WEIR_LOG", "warn");

    process = command.redirectError(ProcessBuilder.Redirect.INHERIT).start();
    Runtime.getRuntime().addShutdownHook(shutdownHook);

    var timeout = CompletableFuture.runAsync(
        process::destroyForcibly, CompletableFuture.delayedExecutor(START_SECONDS, TimeUnit.SECONDS));
    Matcher printed = ADDRESS.matcher(Objects.requireNonNullElse(process.inputReader().readLine(), ""));
    timeout.cancel(false);
    if (!printed.find()) {
      throw new IOException("weir serve has not become ready; see its standard error");
    }
    address = printed.group(1);
  }

  private synchronized void stop() {
    if (process != null) {
      process.destroy();
      process.onExit().join();
    }
    if (!Files.exists(data)) {
      return;
    }

    try (Stream<Path> files = Files.walk(data)) {
      for (Path file : files.sorted(Comparator.reverseOrder()).toList()) {
        Files.delete(file);
      }
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }
}
