package dev.weir.client;

import com.google.protobuf.ByteString;
import java.io.ByteArrayInputStream;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PublicKey;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Reads certificates and private keys. Unusable ones cause an IllegalArgumentException. */
final class Pem {
  private static final Pattern CERTIFICATE = Pattern.compile("-----BEGIN CERTIFICATE-----([^-]+)-----END");
  private static final Pattern KEY = Pattern.compile("-----BEGIN (RSA |EC )?PRIVATE KEY-----([^-]+)-----END");
  private static final byte DER_SEQUENCE = 0x30;
  private static final byte DER_OCTET_STRING = 0x04;
  private static final ByteString DER_ZERO = ByteString.fromHex("020100");

  private Pem() {}

  /** Returns the key of the first certificate. */
  static PublicKey publicKey(String certificates) {
    Matcher block = CERTIFICATE.matcher(certificates);
    try {
      var der = new ByteArrayInputStream(Base64.getMimeDecoder().decode(block.find() ? block.group(1) : ""));
      return CertificateFactory.getInstance("X.509").generateCertificate(der).getPublicKey();
    } catch (CertificateException error) {
      throw new IllegalArgumentException("no valid certificate in PEM format", error);
    }
  }

  /** Returns a key as PKCS #8, the only form that gRPC reads. By default, cert-manager writes PKCS #1 or SEC 1. */
  static String pkcs8(String privateKey, PublicKey publicKey) {
    Matcher block = KEY.matcher(privateKey);
    if (!block.find()) {
      throw new IllegalArgumentException("no unencrypted private key in PEM format");
    }

    ByteString key = ByteString.copyFrom(Base64.getMimeDecoder().decode(block.group(2)));
    if (block.group(1) != null) {
      key = der(DER_SEQUENCE, DER_ZERO.concat(algorithmIdentifier(publicKey)).concat(der(DER_OCTET_STRING, key)));
    }

    try {
      KeyFactory.getInstance(publicKey.getAlgorithm()).generatePrivate(new PKCS8EncodedKeySpec(key.toByteArray()));
    } catch (GeneralSecurityException error) {
      throw new IllegalArgumentException("no valid " + publicKey.getAlgorithm() + " key for the certificate", error);
    }
    String encoded = Base64.getMimeEncoder().encodeToString(key.toByteArray());
    return "-----BEGIN PRIVATE KEY-----\n" + encoded + "\n-----END PRIVATE KEY-----\n";
  }

  /** Returns the first element of the key's SubjectPublicKeyInfo. */
  private static ByteString algorithmIdentifier(PublicKey key) {
    byte[] info = key.getEncoded();
    int start = info[1] < 0 ? 2 + (info[1] & 0x7f) : 2;
    return ByteString.copyFrom(info, start, 2 + info[start + 1]);
  }

  private static ByteString der(byte tag, ByteString content) {
    int size = content.size();
    var header = ByteBuffer.allocate(4).put(tag);
    if (size > 0xff) {
      header.put((byte) 0x82).put((byte) (size >> 8));
    } else if (size > 0x7f) {
      header.put((byte) 0x81);
    }
    return ByteString.copyFrom(header.put((byte) size).flip()).concat(content);
  }
}
