//! Opens connections, handling TLS and authentication.

use std::{fmt, io, sync::Arc};

use core::time::Duration;
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionAddr, ErrorKind, IntoConnectionInfo, Pipeline,
    RedisConnectionInfo, RedisError, RedisFuture, Value,
    aio::{ConnectionLike, MultiplexedConnection, PubSub},
};
use tenure_tls::{TlsClient, TlsFiles, Verification, connect_tcp};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::JoinSet,
    time::timeout,
};

use crate::{
    error::{Failure, implies_authenticated, is_auth_error},
    url::{Address, Login},
};

/// Opens connections to servers and sentinels.
pub(crate) struct Connector {
    tls: Option<Arc<TlsClient>>,
    /// The application's client, which has its own address, TLS settings and credentials.
    app_client: Option<Client>,
    timeout: Duration,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.tls.is_some() { "Connector(TLS)" } else { "Connector" })
    }
}

/// One server and login.
pub(crate) struct ServerClient {
    client: Client,
    /// `None` if the client library connects: to a Unix socket, or as the application configured it.
    tcp_address: Option<Address>,
    /// The client library accepts no certificate verifier, so it gets a stream that is already encrypted.
    tls: Option<Arc<TlsClient>>,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A multiplexed connection that closes when its last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct CommandConnection {
    inner: MultiplexedConnection,
    /// A detached task would wait for outstanding responses forever.
    _driver: Arc<JoinSet<()>>,
}

impl ConnectionLike for CommandConnection {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        self.inner.req_packed_command(command)
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        pipeline: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        self.inner.req_packed_commands(pipeline, offset, count)
    }

    fn get_db(&self) -> i64 {
        self.inner.get_db()
    }
}

impl ServerClient {
    async fn open_stream(&self, server: &Address) -> io::Result<Box<dyn Stream>> {
        Ok(match &self.tls {
            Some(tls) => Box::new(tls.connect(&server.host, server.port, None).await?),
            None => Box::new(connect_tcp((&server.host, server.port)).await?),
        })
    }

    async fn connect(&self, response_timeout: Duration) -> Result<CommandConnection, RedisError> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(Some(response_timeout));
        let mut tasks = JoinSet::new();
        let inner = match &self.tcp_address {
            None => self.client.get_multiplexed_async_connection_with_config(&config).await?,
            Some(server) => {
                let stream = self.open_stream(server).await?;
                let settings = self.client.get_connection_info().redis_settings();
                let (connection, driver) =
                    MultiplexedConnection::new_with_config(settings, stream, config).await?;
                tasks.spawn(driver);
                connection
            }
        };
        Ok(CommandConnection { inner, _driver: Arc::new(tasks) })
    }

    pub(crate) async fn pubsub(&self) -> Result<PubSub, RedisError> {
        let Some(server) = &self.tcp_address else { return self.client.get_async_pubsub().await };
        let stream = self.open_stream(server).await?;
        PubSub::new(self.client.get_connection_info().redis_settings(), stream).await
    }
}

impl Connector {
    /// Reads the TLS files. `timeout` applies to connecting and to each response.
    pub(crate) fn new(
        tls: Option<&TlsFiles>,
        verification: Verification,
        app_client: Option<Client>,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let tls = tls.map(|files| TlsClient::with_verification(files.clone(), verification));
        let tls = tls.transpose().map_err(Failure::unusable)?;
        Ok(Self { tls: tls.map(Arc::new), app_client, timeout })
    }

    fn client(
        &self,
        server: &Address,
        login: Option<&Login>,
        database: i64,
    ) -> Result<ServerClient, RedisError> {
        if let Some(client) = &self.app_client {
            return Ok(ServerClient { client: client.clone(), tcp_address: None, tls: None });
        }
        let mut settings = RedisConnectionInfo::default().set_db(database);
        if let Some(Login { user, password, .. }) = login {
            if let Some(user) = user {
                settings = settings.set_username(user);
            }
            settings = settings.set_password(password.expose());
        }
        let host = server.host.clone();
        let address = if server.is_socket() {
            ConnectionAddr::Unix(host.into())
        } else {
            ConnectionAddr::Tcp(host, server.port)
        };
        let info = address.into_connection_info()?.set_redis_settings(settings);
        let tcp_address = (self.tls.is_some() || !server.is_socket()).then(|| server.clone());
        Ok(ServerClient { client: Client::open(info)?, tcp_address, tls: self.tls.clone() })
    }

    /// Connects with the first login that is accepted. `None` means no authentication.
    pub(crate) async fn connect(
        &self,
        server: &Address,
        logins: &[Option<&Login>],
        database: i64,
    ) -> Result<(ServerClient, CommandConnection), RedisError> {
        let mut auth_error = None;
        for login in logins {
            let client = self.client(server, *login, database)?;
            let attempt = async {
                let connected = timeout(self.timeout, client.connect(self.timeout)).await;
                let mut connection = connected.map_err(io::Error::from)??;
                // A server reports that it requires authentication only in response to a command.
                if login.is_none()
                    && let Err(error) =
                        redis::cmd("PING").query_async::<Value>(&mut connection).await
                    && !implies_authenticated(&error)
                {
                    return Err(error);
                }
                Ok::<_, RedisError>(connection)
            };
            match attempt.await {
                Ok(connection) => return Ok((client, connection)),
                Err(error) if is_auth_error(&error) => {
                    // Prefer the error for rejected credentials: it is more informative.
                    if login.is_some() || auth_error.is_none() {
                        auth_error = Some(error);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Err(auth_error.unwrap_or_else(|| (ErrorKind::Client, "no login was attempted").into()))
    }
}
