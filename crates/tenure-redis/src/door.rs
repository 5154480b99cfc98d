//! How a connection is made: encrypted or not, and with which login.

use std::{fmt, path::Path};

use core::time::Duration;
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, ConnectionAddr, ErrorKind, IntoConnectionInfo,
    RedisConnectionInfo, RedisError, TlsCertificates, aio::MultiplexedConnection,
};
use tenure_core::backend::{Pem, pem};

use crate::{
    location::{Address, Files, Login},
    trouble::{Trouble, talks, wants_login},
};

/// The way in, to servers and to sentinels.
pub(crate) struct Door {
    tls: Option<TlsCertificates>,
    /// The application's client, which knows all that.
    given: Option<Client>,
    patience: Duration,
}

impl fmt::Debug for Door {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.tls.is_some() { "Door(TLS)" } else { "Door" })
    }
}

fn read(path: &Path, what: Pem) -> Result<Vec<u8>, Trouble> {
    let bytes = std::fs::read(path).map_err(|error| {
        Trouble::unusable(format!("{} cannot be read: {error}", path.display()))
    })?;
    pem(&bytes, what).map_err(|why| Trouble::unusable(format!("{} {why}", path.display())))
}

impl Door {
    /// Reads the files. No answer is waited for longer than `patience`.
    pub(crate) fn new(
        tls: Option<&Files>,
        given: Option<Client>,
        patience: Duration,
    ) -> Result<Self, Trouble> {
        let Some(files) = tls else { return Ok(Self { tls: None, given, patience }) };
        let ca = files.ca.as_deref().map(|path| read(path, Pem::Certificates)).transpose()?;
        let client_tls = match &files.identity {
            None => None,
            Some((certificate, key)) => Some(ClientTlsConfig {
                client_cert: read(certificate, Pem::Certificates)?,
                client_key: read(key, Pem::Key)?,
            }),
        };
        // Only the first call in a process has an effect; an application that chose another
        // provider keeps it.
        let _ = rustls::crypto::ring::default_provider().install_default();
        Ok(Self { tls: Some(TlsCertificates { client_tls, root_cert: ca }), given, patience })
    }

    fn client(
        &self,
        at: &Address,
        login: Option<&Login>,
        database: i64,
    ) -> Result<Client, RedisError> {
        if let Some(client) = &self.given {
            return Ok(client.clone());
        }
        let mut settings = RedisConnectionInfo::default().set_db(database);
        if let Some(Login { user, password, .. }) = login {
            if let Some(user) = user {
                settings = settings.set_username(user);
            }
            settings = settings.set_password(password.expose());
        }
        let (host, port) = (at.host.clone(), at.port);
        let address = match &self.tls {
            _ if at.is_socket() => ConnectionAddr::Unix(host.into()),
            None => ConnectionAddr::Tcp(host, port),
            Some(_) => ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None },
        };
        let info = address.into_connection_info()?.set_redis_settings(settings);
        match &self.tls {
            None => Client::open(info),
            Some(certificates) => Client::build_with_tls(info, certificates.clone()),
        }
    }

    /// Connects with the first of these logins that is let in; none means without a login.
    pub(crate) async fn enter(
        &self,
        at: &Address,
        ways: &[Option<&Login>],
        database: i64,
    ) -> Result<(Client, MultiplexedConnection), RedisError> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(self.patience))
            .set_response_timeout(Some(self.patience));
        let mut refused = None;
        for login in ways {
            let client = self.client(at, *login, database)?;
            let entered = async {
                let mut connection =
                    client.get_multiplexed_async_connection_with_config(&config).await?;
                // A server that needs a login says so when it is asked something.
                if login.is_none()
                    && let Err(error) =
                        redis::cmd("PING").query_async::<redis::Value>(&mut connection).await
                    && !talks(&error)
                {
                    return Err(error);
                }
                Ok::<_, RedisError>(connection)
            };
            match entered.await {
                Ok(connection) => return Ok((client, connection)),
                Err(error) if wants_login(&error) => {
                    // The refusal of a login tells more than that of a connection without one.
                    if login.is_some() || refused.is_none() {
                        refused = Some(error);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Err(refused.unwrap_or_else(|| (ErrorKind::Client, "no way in was tried").into()))
    }
}
