package dev.weir.client;

import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/** Configures a client. Settings that are not made here come from variables, and then from the pod's volume. */
public final class ClientBuilder {
  private final Map<String, String> values = new HashMap<>();
  private Duration timeout = Duration.ofMinutes(1);
  private boolean usesEnvironment = true;

  ClientBuilder() {}

  /** Sets a comma-separated list of {@code host:port}. Default: {@code WEIR_SERVER}, or 127.0.0.1:7420. */
  public ClientBuilder servers(String addresses) {
    return set(Settings.SERVER, addresses);
  }

  /** Sets the name under which brokers show the client. Default: {@code WEIR_CLIENT_NAME}, or the host name. */
  public ClientBuilder name(String name) {
    return set(Settings.CLIENT_NAME, name);
  }

  /** Turns TLS on, and trusts the CAs of a PEM file. Default: {@code WEIR_CA_FILE}, or the pod's CA. */
  public ClientBuilder caFile(Path file) {
    return set(Settings.CA_FILE, file);
  }

  /** Expects this name in the brokers' certificates. Default: {@code WEIR_TLS_SERVER_NAME}, or the host. */
  public ClientBuilder serverName(String name) {
    return set(Settings.SERVER_NAME, name);
  }

  /** Signs in with a token. Default: {@code WEIR_TOKEN_FILE}, or the pod's token. */
  public ClientBuilder tokenFile(Path file) {
    return set(Settings.TOKEN_FILE, file);
  }

  /** Signs in as the StreamUser {@code namespace/name}. Default: {@code WEIR_USER} and {@code WEIR_PASSWORD_FILE}. */
  public ClientBuilder user(String name, Path passwordFile) {
    return set(Settings.USER, name).set(Settings.PASSWORD_FILE, passwordFile);
  }

  /** Presents a client certificate from PEM files. Default: {@code WEIR_CERT_FILE} and {@code WEIR_KEY_FILE}. */
  public ClientBuilder certificateFiles(Path chain, Path key) {
    return set(Settings.CERT_FILE, chain).set(Settings.KEY_FILE, key);
  }

  /** Lets a token or a password leave this machine without TLS. Use it only if a service mesh encrypts. */
  public ClientBuilder allowPlaintextCredentials() {
    return set(Settings.ALLOW_PLAINTEXT, true);
  }

  /** Sets the time for which a call or a message is retried. Default: 60 s. */
  public ClientBuilder timeout(Duration time) {
    timeout = Arguments.positive("timeout", time);
    return this;
  }

  /** Uses neither variables nor the pod's volume. */
  public ClientBuilder ignoreEnvironment() {
    usesEnvironment = false;
    return this;
  }

  /**
   * Returns a client, which connects at its first call. Its files may change while it runs.
   *
   * @throws IllegalArgumentException if an address or a file cannot be used, or if settings conflict
   */
  public WeirClient build() {
    var complete = usesEnvironment ? Settings.complete(values, System.getenv(), Settings.POD_VOLUME) : values;
    return new WeirClient(new Brokers(new Settings(complete), timeout));
  }

  private ClientBuilder set(String variable, Object value) {
    values.put(variable, value.toString());
    return this;
  }
}
