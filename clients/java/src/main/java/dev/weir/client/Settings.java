package dev.weir.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.grpc.ChannelCredentials;
import io.grpc.TlsChannelCredentials;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Consumer;
import java.util.stream.Stream;

/** The checked settings of a client. Code precedes variables, and variables precede the pod's volume. */
final class Settings {
  static final Path POD_VOLUME = Path.of("/var/run/secrets/weir.dev");
  static final String SERVER = "WEIR_SERVER";
  static final String CLIENT_NAME = "WEIR_CLIENT_NAME";
  static final String ZONE = "WEIR_ZONE";
  static final String CA_FILE = "WEIR_CA_FILE";
  static final String SERVER_NAME = "WEIR_TLS_SERVER_NAME";
  static final String TOKEN_FILE = "WEIR_TOKEN_FILE";
  static final String USER = "WEIR_USER";
  static final String PASSWORD_FILE = "WEIR_PASSWORD_FILE";
  static final String CERT_FILE = "WEIR_CERT_FILE";
  static final String KEY_FILE = "WEIR_KEY_FILE";
  static final String ALLOW_PLAINTEXT = "WEIR_ALLOW_PLAINTEXT_CREDENTIALS";
  private static final List<String> IDENTITY = List.of(TOKEN_FILE, USER, PASSWORD_FILE, CERT_FILE, KEY_FILE);
  /** A consumer's name has 255 characters at most, including its suffix. */
  private static final int NAME_LENGTH_MAX = 200;

  final List<Address> addresses;
  final String name;
  // Each of the remaining settings is null if it is not set.
  final String serverName;
  final String zone;
  final String user;
  private final ReloadedFile ca;
  private final ReloadedFile token;
  private final ReloadedFile password;
  private final ReloadedFile certificate;
  private final ReloadedFile key;

  /** Takes the values by the names of their variables. */
  Settings(Map<String, String> values) {
    requirePair(values, USER, PASSWORD_FILE);
    requirePair(values, CERT_FILE, KEY_FILE);
    if (values.containsKey(TOKEN_FILE) && values.containsKey(USER)) {
      throw new IllegalArgumentException("set either " + TOKEN_FILE + " or " + USER);
    }

    zone = values.get(ZONE);
    if (zone != null && !zone.matches("\\p{Print}*")) {
      throw new IllegalArgumentException("the zone must be printable ASCII; check " + ZONE);
    }

    name = printable(Objects.requireNonNullElseGet(values.get(CLIENT_NAME), Settings::hostName));
    serverName = values.get(SERVER_NAME);
    user = values.get(USER);
    ca = file(values, CA_FILE, Pem::publicKey);
    token = file(values, TOKEN_FILE, Settings::checkToken);
    password = file(values, PASSWORD_FILE, content -> {});
    certificate = file(values, CERT_FILE, Pem::publicKey);
    key = file(values, KEY_FILE, content -> Pem.pkcs8(content, Pem.publicKey(certificate())));

    addresses = Stream.of(values.getOrDefault(SERVER, "127.0.0.1:7420").split(",", -1))
        .map(text -> Address.parse(text.strip(), ca != null || certificate != null))
        .toList();
    if (!secret().isEmpty() && !"true".equals(values.get(ALLOW_PLAINTEXT))) {
      addresses.forEach(Settings::requireEncryption);
    }
  }

  static Map<String, String> complete(Map<String, String> code, Map<String, String> variables, Path volume) {
    var values = new HashMap<>(variables);
    values.values().removeIf(String::isEmpty);
    // An identity comes from one place, because a token from another would replace it.
    if (IDENTITY.stream().anyMatch(code::containsKey)) {
      values.keySet().removeAll(IDENTITY);
    }
    values.putAll(code);

    if (Files.exists(volume.resolve("ca.crt"))) {
      values.putIfAbsent(CA_FILE, volume.resolve("ca.crt").toString());
    }
    if (IDENTITY.stream().noneMatch(values::containsKey) && Files.exists(volume.resolve("token"))) {
      values.put(TOKEN_FILE, volume.resolve("token").toString());
    }
    return values;
  }

  /** Returns the current token or password, or an empty text. */
  String secret() {
    if (password != null) {
      return password.read().replaceFirst("[\r\n]+\\z", "");
    }
    return token == null ? "" : token.read().strip();
  }

  /** Returns the current client certificate, or an empty text. */
  String certificate() {
    return certificate == null ? "" : certificate.read();
  }

  ChannelCredentials tls(String chain) {
    var tls = TlsChannelCredentials.newBuilder();
    try {
      if (ca != null) {
        tls.trustManager(input(ca.read()));
      }
      if (!chain.isEmpty()) {
        tls.keyManager(input(chain), input(Pem.pkcs8(key.read(), Pem.publicKey(chain))));
      }
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
    return tls.build();
  }

  private static InputStream input(String text) {
    return new ByteArrayInputStream(text.getBytes(UTF_8));
  }

  private static ReloadedFile file(Map<String, String> values, String variable, Consumer<String> check) {
    return values.containsKey(variable) ? new ReloadedFile(Path.of(values.get(variable)), variable, check) : null;
  }

  private static void requirePair(Map<String, String> values, String first, String second) {
    if (values.containsKey(first) != values.containsKey(second)) {
      throw new IllegalArgumentException("set both " + first + " and " + second);
    }
  }

  private static void requireEncryption(Address address) {
    if (!address.usesTls() && !address.isLocal()) {
      throw new IllegalArgumentException("refusing to send a token or a password to " + address.text()
          + " without TLS; set WEIR_CA_FILE and omit http://, or set " + ALLOW_PLAINTEXT
          + "=true if a service mesh encrypts");
    }
  }

  private static void checkToken(String content) {
    if (!content.strip().matches("\\p{Print}+")) {
      throw new IllegalArgumentException("the token is not a single line of text");
    }
  }

  private static String printable(String text) {
    return text.substring(0, Math.min(text.length(), NAME_LENGTH_MAX)).replaceAll("\\P{Print}", "?");
  }

  private static String hostName() {
    // InetAddress also resolves the name, which can be slow or fail.
    Path ofLinux = Path.of("/proc/sys/kernel/hostname");
    try {
      return Files.exists(ofLinux) ? Files.readAllLines(ofLinux).get(0) : InetAddress.getLocalHost().getHostName();
    } catch (IOException unknown) {
      return "java";
    }
  }
}
