package dev.weir.client;

import static dev.weir.client.EventLoop.LOG;
import static java.lang.System.Logger.Level.WARNING;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.function.Consumer;

/** A file that is read at each use. While it cannot be used, its last content stays in use. */
final class ReloadedFile {
  private final Path path;
  private final String variable;
  private final Consumer<String> check;
  private String content;
  private boolean hasWarned;

  /** The check throws an IllegalArgumentException for unusable content. */
  ReloadedFile(Path path, String variable, Consumer<String> check) {
    this.path = path;
    this.variable = variable;
    this.check = check;
    load();
  }

  synchronized String read() {
    try {
      load();
      hasWarned = false;
    } catch (IllegalArgumentException error) {
      if (!hasWarned) {
        LOG.log(WARNING, "the previous content stays in use: " + error.getMessage());
      }
      hasWarned = true;
    }
    return content;
  }

  private void load() {
    try {
      String loaded = Files.readString(path);
      if (loaded.isBlank()) {
        throw new IllegalArgumentException("the file is empty");
      }
      if (!loaded.equals(content)) {
        check.accept(loaded);
        content = loaded;
      }
    } catch (IOException | IllegalArgumentException error) {
      String cause = error instanceof IOException ? error.getClass().getSimpleName() : error.getMessage();
      throw new IllegalArgumentException("cannot use " + path + ": " + cause + "; check " + variable, error);
    }
  }
}
