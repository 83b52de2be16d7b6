/** TLS with STREAMLOG_CA_FILE, and within it the API key of STREAMLOG_TOKEN_FILE. */
import { readFileSync } from "node:fs";

import { credentials, Metadata, type ChannelCredentials } from "@grpc/grpc-js";

export function channelCredentials(): ChannelCredentials {
  const { STREAMLOG_CA_FILE: caFile, STREAMLOG_TOKEN_FILE: tokenFile } = process.env;
  if (!caFile) return credentials.createInsecure();
  const tls = credentials.createSsl(readFileSync(caFile));
  if (!tokenFile) return tls;
  const metadata = new Metadata();
  metadata.set("authorization", `Bearer ${readFileSync(tokenFile, "utf8").trim()}`);
  const bearer = credentials.createFromMetadataGenerator((_, done) => done(null, metadata));
  return credentials.combineChannelCredentials(tls, bearer);
}
