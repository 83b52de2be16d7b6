//! TLS with `STREAMLOG_CA_FILE`, and within it the API key of `STREAMLOG_TOKEN_FILE`.

use std::fmt::Display;
use std::{env, fs};

use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};
use tonic::{Request, Status};

use crate::error::{Error, Result};

/// Puts the API key, if there is one, into every call.
#[derive(Clone)]
pub struct Bearer(Option<AsciiMetadataValue>);

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(header) = self.0.clone() {
            request.metadata_mut().insert("authorization", header);
        }
        Ok(request)
    }
}

/// How to connect to a node, and what to send with each call.
pub fn endpoint(address: &str) -> Result<(Endpoint, Bearer)> {
    let by = |scheme| Endpoint::from_shared(format!("{scheme}://{address}"));
    let Some(ca) = file_of("STREAMLOG_CA_FILE")? else {
        return Ok((by("http").map_err(about(address))?, Bearer(None)));
    };
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca));
    let endpoint = by("https")
        .and_then(|endpoint| endpoint.tls_config(tls))
        .map_err(about(address))?;
    let header = file_of("STREAMLOG_TOKEN_FILE")?
        .map(|token| format!("Bearer {}", token.trim()).parse())
        .transpose()
        .map_err(about("STREAMLOG_TOKEN_FILE"))?;
    Ok((endpoint, Bearer(header)))
}

fn file_of(variable: &str) -> Result<Option<String>> {
    let path = env::var(variable).ok().filter(|path| !path.is_empty());
    path.map(|path| fs::read_to_string(&path).map_err(about(&path)))
        .transpose()
}

fn about<E: Display>(what: &str) -> impl Fn(E) -> Error {
    move |error| Error::Usage(format!("{what}: {error}"))
}
