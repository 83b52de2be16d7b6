package streamlog.example;

import io.grpc.Metadata;
import io.grpc.TlsChannelCredentials;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import io.grpc.stub.MetadataUtils;
import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;

/** TLS with STREAMLOG_CA_FILE, and within it the API key of STREAMLOG_TOKEN_FILE. */
final class Security {
  private static final Metadata.Key<String> AUTHORIZATION =
      Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);

  private Security() {}

  static NettyChannelBuilder channelTo(String address) {
    String caFile = System.getenv().getOrDefault("STREAMLOG_CA_FILE", "");
    String tokenFile = System.getenv().getOrDefault("STREAMLOG_TOKEN_FILE", "");
    if (caFile.isEmpty()) {
      return NettyChannelBuilder.forTarget(address).usePlaintext();
    }
    try {
      var tls = TlsChannelCredentials.newBuilder().trustManager(new File(caFile)).build();
      var headers = new Metadata();
      if (!tokenFile.isEmpty()) {
        headers.put(AUTHORIZATION, "Bearer " + Files.readString(Path.of(tokenFile)).strip());
      }
      return NettyChannelBuilder.forTarget(address, tls)
          .intercept(MetadataUtils.newAttachHeadersInterceptor(headers));
    } catch (IOException unreadable) {
      throw new UncheckedIOException(unreadable);
    }
  }
}
