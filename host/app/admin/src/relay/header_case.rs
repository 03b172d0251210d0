//! Pulsar's admin client finds a message's properties only if their headers have Pulsar's spelling.
//!
//! hyper writes names in lower case, unless a response has the extension in which its own client records spellings. That
//! type is private, so it is taken from a response that the client has parsed.

use axum::body::Body;
use axum::http::{Extensions, Request};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::OnceCell;

const SAMPLE: &[u8] = b"HTTP/1.1 204 No Content\r\nX-Pulsar-PROPERTY: 0\r\n\
    X-Pulsar-PROPERTY-TOTAL-CHUNKS: 0\r\nX-Pulsar-PROPERTY-CHUNK-ID: 0\r\n\r\n";

/// Returns the extensions of a response with those spellings.
pub(super) async fn extensions() -> hyper::Result<Extensions> {
    static PARSED: OnceCell<Extensions> = OnceCell::const_new();
    PARSED.get_or_try_init(parse).await.cloned()
}

async fn parse() -> hyper::Result<Extensions> {
    let (client, mut server) = tokio::io::duplex(1024);
    let handshake =
        hyper::client::conn::http1::Builder::new().preserve_header_case(true).handshake(TokioIo::new(client));
    let (mut sender, connection) = handshake.await?;
    tokio::spawn(connection);
    tokio::spawn(async move {
        server.read_u8().await?;
        server.write_all(SAMPLE).await
    });
    Ok(sender.send_request(Request::new(Body::empty())).await?.into_parts().0.extensions)
}
