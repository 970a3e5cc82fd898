package dev.weir.client;

import java.nio.file.Path;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The address of a broker or of a Service, with its target in gRPC's syntax. */
record Address(String text, String target, boolean usesTls, boolean isLocal) {
  private static final Pattern FORM =
      Pattern.compile("(?:(?<scheme>https?)://)?(?<host>\\[[0-9A-Fa-f:.]+]|[\\w.-]+):(?<port>[0-9]{1,5})");
  private static final Pattern LOOPBACK = Pattern.compile("localhost|127(\\.(25[0-5]|(2[0-4]|1?\\d)?\\d)){3}|\\[::1]");
  private static final String UNIX = "unix:";

  static Address parse(String text, boolean defaultsToTls) {
    if (text.startsWith(UNIX) && !text.equals(UNIX)) {
      return new Address(text, "unix://" + Path.of(text.substring(UNIX.length())).toUri().getRawPath(), false, true);
    }

    Matcher parts = FORM.matcher(text);
    int port = parts.matches() ? Integer.parseInt(parts.group("port")) : 0;
    if (port < 1 || port > 65_535) {
      throw new IllegalArgumentException("'" + text + "' is not a valid address: use host:port with a port from 1 to "
          + "65535, https://host:port, or unix:PATH");
    }

    String host = parts.group("host");
    String target = "dns:///" + host.replace("[", "%5B").replace("]", "%5D") + ":" + port;
    boolean usesTls = parts.group("scheme") == null ? defaultsToTls : parts.group("scheme").equals("https");
    return new Address(text, target, usesTls, LOOPBACK.matcher(host).matches());
  }

  boolean isSocket() {
    return text.startsWith(UNIX);
  }
}
