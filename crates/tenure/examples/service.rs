//! A service of which every instance says who leads, and only the leader writes.
//!
//! `cargo run -p tenure --example service [URL] [NAME] [ADDRESS]`, several times with
//! `file:///tmp/service`. Then `curl ADDRESS` says who leads, and `curl -X POST ADDRESS` writes.
#![allow(clippy::print_stdout)] // what it says is what it is for

use std::{error, future, io, sync::Arc};

use tenure::{Elector, Error, Observer, Token, View};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

const ELECTION: &str = "examples/service";

/// What each request asks.
#[derive(Clone)]
struct Role {
    elector: Elector,
    observer: Arc<Observer>,
}

impl Role {
    async fn write(&self) -> (&'static str, String) {
        let Some(lead) = self.elector.lead_of(ELECTION) else {
            return ("503 Service Unavailable", self.leader());
        };
        // Dropped where it waits when leadership is lost.
        match lead.protect(write(lead.token())).await {
            Ok(written) => ("200 OK", written),
            // The write had begun, so it may have taken effect: the answer is not a no.
            Err(lost) => ("500 Internal Server Error", format!("it may be written or not: {lost}")),
        }
    }

    fn leader(&self) -> String {
        match self.observer.latest().view {
            View::Led(leader) => format!("{} leads at {}", leader.id, leader.value),
            View::Vacant => String::from("nobody leads"),
            View::Unknown => String::from("it is not known who leads"),
        }
    }
}

/// Stands for the database, which is given the token and refuses a lower one.
async fn write(token: Token) -> String {
    tokio::task::yield_now().await;
    format!("written under token {token}")
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let url = arguments.next().unwrap_or_else(|| String::from("mem://service"));
    let name = arguments.next().unwrap_or_else(|| format!("pid-{}", std::process::id()));
    let address = arguments.next().unwrap_or_else(|| String::from("127.0.0.1:0"));
    let listener = TcpListener::bind(address).await?;
    let address = listener.local_addr()?.to_string();
    println!("{address}");

    let elector = Elector::connect(&url).await?;
    let observer = Arc::new(elector.observe(ELECTION).await?);
    let candidate = elector.candidate(ELECTION, &name).value(&address);
    // The process leads for as long as this work lasts.
    let contend =
        candidate.run_until(tenure::shutdown_signal(), |_| future::pending::<Result<(), Error>>());
    tokio::select! {
        stopped = contend => stopped.map(drop)?,
        served = serve(listener, Role { elector, observer }) => served?,
    }
    Ok(())
}

async fn serve(listener: TcpListener, role: Role) -> io::Result<()> {
    loop {
        let (stream, _) = listener.accept().await?;
        tokio::spawn(answer(stream, role.clone()));
    }
}

/// As much of HTTP as this takes.
async fn answer(stream: TcpStream, role: Role) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines();
    let request = lines.next_line().await?.unwrap_or_default();
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let (status, text) = match request.starts_with("POST ") {
        true => role.write().await,
        false => ("200 OK", role.leader()),
    };
    let length = text.len() + 1;
    let answer = format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\n\r\n{text}\n");
    lines.into_inner().write_all(answer.as_bytes()).await
}
