//! A whole kube-apiserver, with roles and service accounts. It keeps its objects in a node of
//! Tenure, through the port that `tenure node --etcd` opens.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::mpsc,
};

use serde_json::{Value, json};
use tempfile::TempDir;
use tenure_core::NodeName;
use tenure_quorum::node::{Node, NodeConfig, Start};
use tenure_serve::etcd;

use super::{Server, free_port, others};

/// A running API server.
#[derive(Debug)]
pub struct Kubernetes {
    /// The API server's process.
    pub server: Server,
    port: u16,
    storage: String,
    dir: TempDir,
}

impl Kubernetes {
    /// The token of a user who may do everything.
    pub const ADMIN: &str = "secret-of-admin";
    /// The token of the user `nobody`, who has no role yet.
    pub const NOBODY: &str = "secret-of-nobody";

    /// Starts one, and waits until its namespace `default` is there.
    ///
    /// # Errors
    /// When it is not installed, or does not get ready.
    pub fn start() -> io::Result<Self> {
        let dir = tempfile::tempdir()?;
        let tokens = format!("{},admin,1,system:masters\n{},nobody,2\n", Self::ADMIN, Self::NOBODY);
        fs::write(dir.path().join("tokens.csv"), tokens)?;
        // The issuer signs the tokens of service accounts, and the certificates of clients.
        let mut issuer = Command::new("openssl");
        issuer.args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=clients"]);
        said(issuer.args(["-keyout", "issuer.key", "-out", "issuer.crt"]).current_dir(&dir), "")?;
        let (port, storage) = (free_port()?, storage(dir.path().join("node"))?);
        let mut this = Self { server: launch(dir.path(), port, &storage)?, port, storage, dir };
        this.url_of("admin", port, &json!({"token": Self::ADMIN}))?;
        this.wait()?;
        Ok(this)
    }

    /// Kills it and starts it again.
    ///
    /// # Errors
    /// When it does not get ready.
    pub fn restart(&mut self) -> io::Result<()> {
        self.server.kill();
        self.server = launch(self.dir.path(), self.port, &self.storage)?;
        self.wait()
    }

    fn wait(&mut self) -> io::Result<()> {
        let answers = |path: &str| {
            let mut curl = self.curl(Self::ADMIN, path);
            said(curl.args(["--fail", "--max-time", "5"]), "").is_ok()
        };
        // Among many tests its start takes longer than anything else may.
        let begun = std::time::Instant::now();
        while !(answers("/readyz") && answers("/api/v1/namespaces/default")) {
            if begun.elapsed() > crate::PATIENCE * 4 {
                let tail = self.server.last_words();
                return Err(io::Error::other(format!(
                    "it is not ready; last lines first:\n{tail}"
                )));
            }
            std::thread::sleep(std::time::Duration::from_millis(250));
        }
        Ok(())
    }

    /// Where it listens, on this machine.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Where its files are: `certs/apiserver.crt` to trust it, `issuer.crt` and `issuer.key` to make
    /// certificates that it trusts, and the kubeconfigs.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The namespace `default`, for a user who may do everything.
    #[must_use]
    pub fn url(&self) -> String {
        format!("k8s://?kubeconfig={}", self.dir().join("admin").display())
    }

    /// Writes a kubeconfig of this name, for this user and a server at this port. Gives the URL with it.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn url_of(&self, name: &str, port: u16, user: &Value) -> io::Result<String> {
        let server = format!("https://127.0.0.1:{port}");
        self.url_at(
            name,
            &json!({"server": server, "certificate-authority": "certs/apiserver.crt"}),
            user,
        )
    }

    /// Like [`Kubernetes::url_of`], with all that a kubeconfig says about the cluster.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn url_at(&self, name: &str, cluster: &Value, user: &Value) -> io::Result<String> {
        let config = json!({
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": user}],
        });
        fs::write(self.dir().join(name), config.to_string())?;
        Ok(format!("k8s://?kubeconfig={}", self.dir().join(name).display()))
    }

    /// What `kubectl` says to these words and this input, as the administrator.
    ///
    /// # Errors
    /// With its complaint, when it fails.
    pub fn kubectl(&self, words: &str, input: &str) -> io::Result<String> {
        let mut kubectl = Command::new(others::kubernetes("kubectl")?);
        kubectl.args(["--kubeconfig=admin", "--cache-dir=cache"]).current_dir(self.dir());
        said(kubectl.args(words.split(' ')), input)
    }

    /// A request with this token.
    #[must_use]
    pub fn curl(&self, token: &str, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--oauth2-bearer", token, "--cacert"]);
        curl.arg(self.dir().join("certs/apiserver.crt"));
        curl.arg(format!("https://127.0.0.1:{}{path}", self.port));
        curl
    }

    /// The object at this path, at a small part of what `kubectl` costs.
    ///
    /// # Errors
    /// When there is no answer.
    pub fn get(&self, path: &str) -> io::Result<Value> {
        Ok(serde_json::from_str(&said(&mut self.curl(Self::ADMIN, path), "")?)?)
    }
}

fn launch(dir: &Path, port: u16, storage: &str) -> io::Result<Server> {
    let mut command = Command::new(others::kubernetes("kube-apiserver")?);
    command.current_dir(dir).args([
        &format!("--etcd-servers={storage}"),
        &format!("--secure-port={port}"),
        "--bind-address=127.0.0.1",
        // Otherwise it looks for this machine's own address.
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",
        "--cert-dir=certs",
        "--service-cluster-ip-range=10.0.0.0/24",
        "--service-account-issuer=tests",
        "--service-account-key-file=issuer.key",
        "--service-account-signing-key-file=issuer.key",
        "--client-ca-file=issuer.crt",
        "--token-auth-file=tokens.csv",
        "--authorization-mode=RBAC",
    ]);
    Server::start(&mut command, "micromamba", &dir.join("log"))
}

/// Runs a node on a thread of its own until the process ends. Gives the URL for clients of etcd.
fn storage(data: PathBuf) -> io::Result<String> {
    let name = NodeName::new("n1").map_err(io::Error::other)?;
    let listen = format!("127.0.0.1:{}", free_port()?);
    let start = Start::Found { peers: vec![(name.clone(), listen.clone())], cluster: None };
    let config = NodeConfig::new(name.clone(), data, listen, start);
    let settings = etcd::Settings {
        address: String::from("127.0.0.1:0"),
        advertised: Vec::new(),
        users: etcd::Users::default(),
        certificates: None,
        is_trusted: true,
        is_kept: false,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (tell, told) = mpsc::channel();
    std::thread::spawn(move || {
        runtime.block_on(async {
            let node = Node::start(config).await;
            let started = node.as_ref().map_err(|error| io::Error::other(error.to_string()));
            let _ = tell.send(started.and_then(|node| etcd::open(settings, node, &name)));
            core::future::pending::<()>().await;
        });
    });
    told.recv().map_err(io::Error::other)?
}

fn said(command: &mut Command, input: &str) -> io::Result<String> {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    child.stdin.take().map_or(Ok(()), |mut pipe| pipe.write_all(input.as_bytes()))?;
    let output = child.wait_with_output()?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        false => Err(io::Error::other(format!(
            "{command:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        ))),
    }
}
