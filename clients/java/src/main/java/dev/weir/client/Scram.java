package dev.weir.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.util.Base64;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.crypto.Mac;
import javax.crypto.SecretKeyFactory;
import javax.crypto.spec.PBEKeySpec;
import javax.crypto.spec.SecretKeySpec;

/** The client's messages of SCRAM (RFC 5802). Like the brokers, it takes any password as it is, without SASLprep. */
final class Scram {
  private static final Pattern CHALLENGE = Pattern.compile("r=(?<nonce>[^,]+),s=(?<salt>[^,]+),i=(?<rounds>\\d+)");
  private static final int ITERATIONS_MIN = 4_096;
  private static final int ITERATIONS_MAX = 1_000_000;

  private final int bits;
  private final String password;
  private final String nonce;
  private final String firstBare;
  private String expectedAnswer;

  /** The hash function is SHA-2 with this number of bits. */
  Scram(int bits, String user, String password, String nonce) {
    this.bits = bits;
    this.password = password;
    this.nonce = nonce;
    firstBare = "n=" + user.replace("=", "=3D").replace(",", "=2C") + ",r=" + nonce;
  }

  String mechanism() {
    return "SCRAM-SHA-" + bits;
  }

  String first() {
    return "n,," + firstBare;
  }

  String prove(String challenge) throws GeneralSecurityException {
    Matcher parts = CHALLENGE.matcher(challenge);
    if (!parts.lookingAt() || !parts.group("nonce").startsWith(nonce)) {
      throw new GeneralSecurityException("the challenge is malformed, or has another nonce");
    }

    byte[] salted = salt(Base64.getDecoder().decode(parts.group("salt")), Integer.parseInt(parts.group("rounds")));
    String withoutProof = "c=biws,r=" + parts.group("nonce");
    String transcript = String.join(",", firstBare, challenge, withoutProof);
    expectedAnswer = "v=" + Base64.getEncoder().encodeToString(hmac(hmac(salted, "Server Key"), transcript));

    byte[] clientKey = hmac(salted, "Client Key");
    byte[] proof = hmac(MessageDigest.getInstance("SHA-" + bits).digest(clientKey), transcript);
    for (int index = 0; index < proof.length; index++) {
      proof[index] ^= clientKey[index];
    }
    return withoutProof + ",p=" + Base64.getEncoder().encodeToString(proof);
  }

  void verify(String answer) throws GeneralSecurityException {
    if (!MessageDigest.isEqual(expectedAnswer.getBytes(UTF_8), answer.getBytes(UTF_8))) {
      throw new GeneralSecurityException("the signature is wrong");
    }
  }

  private byte[] salt(byte[] salt, int iterations) throws GeneralSecurityException {
    Arguments.checkRange("the number of iterations", iterations, ITERATIONS_MIN, ITERATIONS_MAX);
    var input = new PBEKeySpec(password.toCharArray(), salt, iterations, bits);
    return SecretKeyFactory.getInstance("PBKDF2WithHmacSHA" + bits).generateSecret(input).getEncoded();
  }

  private byte[] hmac(byte[] key, String text) throws GeneralSecurityException {
    Mac mac = Mac.getInstance("HmacSHA" + bits);
    mac.init(new SecretKeySpec(key, mac.getAlgorithm()));
    return mac.doFinal(text.getBytes(UTF_8));
  }
}
