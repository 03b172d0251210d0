//! A connection with or without TLS.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_rustls::TlsStream;
use tokio_util::either::Either::{self, Left as Plain, Right as Tls};

/// An established connection.
///
/// TLS buffers what is written, so a writer must flush before it waits for anything else.
pub struct Socket(Either<TcpStream, Box<TlsStream<Transport>>>);

/// The reading half of a [`Socket`].
pub struct ReadHalf(Either<OwnedReadHalf, tokio::io::ReadHalf<Box<TlsStream<Transport>>>>);

/// The writing half of a [`Socket`].
pub struct WriteHalf(Either<OwnedWriteHalf, tokio::io::WriteHalf<Box<TlsStream<Transport>>>>);

impl From<TcpStream> for Socket {
    fn from(tcp: TcpStream) -> Self {
        Self(Plain(tcp))
    }
}

impl Socket {
    pub(crate) fn encrypted(stream: impl Into<TlsStream<Transport>>) -> Self {
        Self(Tls(Box::new(stream.into())))
    }

    /// Returns whether the connection uses TLS.
    pub fn is_tls(&self) -> bool {
        matches!(self.0, Tls(_))
    }

    /// Returns the certificate that the peer presented and the handshake verified, in DER.
    pub fn peer_certificate(&self) -> Option<&[u8]> {
        let Tls(tls) = &self.0 else { return None };
        Some(tls.get_ref().1.peer_certificates()?.first()?)
    }

    /// Returns the address of this end.
    ///
    /// # Errors
    /// Fails if the connection is closed.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Plain(tcp) => tcp.local_addr(),
            Tls(tls) => tls.get_ref().0.0.local_addr(),
        }
    }

    /// Splits the connection for two tasks.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self.0 {
            Plain(tcp) => {
                let (reader, writer) = tcp.into_split();
                (ReadHalf(Plain(reader)), WriteHalf(Plain(writer)))
            }
            Tls(tls) => {
                let (reader, writer) = tokio::io::split(tls);
                (ReadHalf(Tls(reader)), WriteHalf(Tls(writer)))
            }
        }
    }
}

impl crate::eviction::Tcp for Socket {
    fn plain(&self) -> Option<&TcpStream> {
        if let Plain(tcp) = &self.0 { Some(tcp) } else { None }
    }
}

impl crate::eviction::Tcp for WriteHalf {
    fn plain(&self) -> Option<&TcpStream> {
        if let Plain(half) = &self.0 { Some(half.as_ref()) } else { None }
    }
}

macro_rules! impl_read {
    ($($type:ty),*) => {$(
        impl AsyncRead for $type {
            fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
                match Pin::new(&mut self.get_mut().0).poll_read(cx, into) {
                    // Many clients close without TLS's `close_notify`. Every protocol here has lengths, and so
                    // detects truncation itself.
                    Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
                    other => other,
                }
            }
        }
    )*};
}

macro_rules! impl_write {
    ($($type:ty),*) => {$(
        impl AsyncWrite for $type {
            fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.get_mut().0).poll_write(cx, bytes)
            }

            fn poll_write_vectored(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bytes: &[io::IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.get_mut().0).poll_write_vectored(cx, bytes)
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(&mut self.get_mut().0).poll_flush(cx)
            }

            fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(&mut self.get_mut().0).poll_shutdown(cx)
            }
        }
    )*};
}

impl_read!(Socket, ReadHalf);
impl_write!(Socket, WriteHalf);

/// The TCP connection below TLS.
///
/// It tries a blocked write anyway, because the kernel accepts bytes sooner than it reports a socket as writable.
/// Otherwise [eviction](crate::eviction) would take a slow reader for a stalled one.
pub(crate) struct Transport(pub(crate) TcpStream);

impl AsyncRead for Transport {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().0).poll_read(cx, into)
    }
}

impl AsyncWrite for Transport {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let tcp = &mut self.get_mut().0;
        match Pin::new(&mut *tcp).poll_write_vectored(cx, bytes) {
            // Tokio also returns `Pending` to make a busy task yield.
            Poll::Pending if tokio::task::coop::has_budget_remaining() => {
                rustix::io::writev(&*tcp, bytes).map_or(Poll::Pending, |written| Poll::Ready(Ok(written)))
            }
            other => other,
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().0).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().0).poll_shutdown(cx)
    }
}
