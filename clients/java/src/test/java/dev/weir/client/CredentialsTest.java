package dev.weir.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** The sources and formats of credentials. */
class CredentialsTest {
  @Test
  void anIdentityComesFromCodeOrVariablesOrThePod(@TempDir Path volume) throws IOException {
    var ofPod = Map.of(Settings.TOKEN_FILE, Files.writeString(volume.resolve("token"), "t").toString());
    var user = Map.of(Settings.USER, "shop/erp", Settings.PASSWORD_FILE, "password");
    var certificate = Map.of(Settings.CERT_FILE, "crt", Settings.KEY_FILE, "key");

    assertEquals(ofPod, Settings.complete(Map.of(), Map.of(Settings.USER, ""), volume));
    assertEquals(user, Settings.complete(Map.of(), user, volume));
    assertEquals(certificate, Settings.complete(certificate, user, volume));
  }

  @Test
  void onlyLoopbackAndSocketsAreLocal() {
    for (String text : List.of("localhost:1", "127.0.0.255:1", "[::1]:1", "unix:socket")) {
      assertTrue(Address.parse(text, false).isLocal(), text);
    }
    for (String text : List.of("127.0.0.1.invalid:1", "127.0.0.256:1", "localhost.invalid:1")) {
      assertFalse(Address.parse(text, false).isLocal(), text);
    }
  }

  @Test
  void traditionalKeysBecomePkcs8() throws GeneralSecurityException {
    assertConverted("RSA", 2048, 26);
    assertConverted("EC", 256, 28);
  }

  private static void assertConverted(String algorithm, int bits, int envelopeBytes) throws GeneralSecurityException {
    var generator = KeyPairGenerator.getInstance(algorithm);
    generator.initialize(bits);
    KeyPair pair = generator.generateKeyPair();
    byte[] pkcs8 = pair.getPrivate().getEncoded();

    String traditional = pem(algorithm + " PRIVATE KEY", Arrays.copyOfRange(pkcs8, envelopeBytes, pkcs8.length));
    assertEquals(pem("PRIVATE KEY", pkcs8), Pem.pkcs8(traditional, pair.getPublic()));
  }

  private static String pem(String label, byte[] der) {
    return "-----BEGIN %s-----\n%s\n-----END %1$s-----\n".formatted(label, Base64.getMimeEncoder().encodeToString(der));
  }

  @Test
  void scramMatchesTheExampleOfRfc7677AndRefusesOtherAnswers() throws GeneralSecurityException {
    var scram = new Scram(256, "user", "pencil", "rOprNGfwEbeRWgbNEkqO");
    String nonce = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    String salt = ",s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

    assertEquals("c=biws," + nonce + ",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=", scram.prove(nonce + salt));
    scram.verify("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    assertThrows(GeneralSecurityException.class, () -> scram.verify("v=AAAA"));
    assertThrows(GeneralSecurityException.class, () -> scram.prove("r=other" + salt));
  }
}
