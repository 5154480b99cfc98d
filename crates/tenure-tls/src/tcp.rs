//! TCP connections to hosts with several addresses.

use std::{io, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{net::TcpStream, time::sleep};

use crate::dns;

/// Delay before the next address of a host is tried in parallel (Happy Eyeballs, RFC 8305).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to the first address of a host that accepts the connection. An address that drops
/// packets does not delay the others.
pub async fn connect_tcp((host, port): (&str, u16)) -> io::Result<TcpStream> {
    let mut addresses = dns::resolve(&dns::join_host_port(host, port)).await?.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut error = io::Error::other("the name has no address");
    loop {
        attempts.extend(addresses.next().map(TcpStream::connect));
        tokio::select! {
            attempt = attempts.next() => match attempt {
                Some(Ok(stream)) => return stream.set_nodelay(true).map(|()| stream),
                Some(Err(last_error)) => error = last_error,
                None => return Err(error),
            },
            () = sleep(ATTEMPT_DELAY) => {}
        }
    }
}
