//! A client of etcd's gRPC interface, with what elections, settings and the benches need of it.

use std::io;
use std::time::Duration;

use http::uri::PathAndQuery;
use prost::Message;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;

macro_rules! messages {
    ($($name:ident { $($field:ident: $type:ty = ($($proto:tt)*);)* })*) => {$(
        #[derive(Clone, PartialEq, Message)]
        pub(crate) struct $name { $(#[prost($($proto)*)] pub(crate) $field: $type,)* }
    )*};
}

// Of the messages of `rpc.proto` this has what is needed.
messages! {
    Header {
        member_id: u64 = (uint64, tag = "2");
        revision: i64 = (int64, tag = "3");
    }
    KeyValue {
        create_revision: i64 = (int64, tag = "2");
        value: Vec<u8> = (bytes = "vec", tag = "5");
        lease: i64 = (int64, tag = "6");
    }
    Put {
        key: Vec<u8> = (bytes = "vec", tag = "1");
        value: Vec<u8> = (bytes = "vec", tag = "2");
        lease: i64 = (int64, tag = "3");
    }
    Range {
        key: Vec<u8> = (bytes = "vec", tag = "1");
    }
    // The condition that a key was never created: the defaults of the fields are `EQUAL` and 0.
    Compare {
        target: i32 = (int32, tag = "2");
        key: Vec<u8> = (bytes = "vec", tag = "3");
        create_revision: Option<i64> = (int64, optional, tag = "5");
    }
    Step {
        range: Option<Range> = (message, optional, tag = "1");
        put: Option<Put> = (message, optional, tag = "2");
    }
    Txn {
        compare: Vec<Compare> = (message, repeated, tag = "1");
        success: Vec<Step> = (message, repeated, tag = "2");
        failure: Vec<Step> = (message, repeated, tag = "3");
    }
    TxnAnswer {
        header: Option<Header> = (message, optional, tag = "1");
        succeeded: bool = (bool, tag = "2");
        answers: Vec<StepAnswer> = (message, repeated, tag = "3");
    }
    StepAnswer {
        range: Option<RangeAnswer> = (message, optional, tag = "1");
    }
    RangeAnswer {
        kvs: Vec<KeyValue> = (message, repeated, tag = "2");
    }
    Grant {
        ttl: i64 = (int64, tag = "1");
        id: i64 = (int64, tag = "2");
    }
    // A lease that is to be renewed, or revoked.
    Lease {
        id: i64 = (int64, tag = "1");
    }
    Granted {
        id: i64 = (int64, tag = "2");
        ttl: i64 = (int64, tag = "3");
    }
    Watch {
        create: Option<WatchCreate> = (message, optional, tag = "1");
    }
    WatchCreate {
        key: Vec<u8> = (bytes = "vec", tag = "1");
        start_revision: i64 = (int64, tag = "3");
    }
    Watched {
        created: bool = (bool, tag = "3");
        events: Vec<Event> = (message, repeated, tag = "11");
    }
    Event {
        // 1 when the key was deleted.
        kind: i32 = (int32, tag = "1");
        kv: Option<KeyValue> = (message, optional, tag = "2");
    }
    Status {
        header: Option<Header> = (message, optional, tag = "1");
        leader: u64 = (uint64, tag = "4");
    }
    // An answer that is not looked at.
    Nothing {}
}

/// How often a call is made anew while a cluster elects its leader.
const AGAIN: Duration = Duration::from_millis(10);

/// One connection with one server.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    grpc: Grpc<Channel>,
    /// For one answer: no bench waits for ever.
    patience: Duration,
}

impl Client {
    pub(crate) async fn connect(server: &str, patience: Duration) -> io::Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{server}"));
        let endpoint = endpoint.map_err(io::Error::other)?.connect_timeout(patience);
        let channel = endpoint.connect().await.map_err(io::Error::other)?;
        Ok(Self { grpc: Grpc::new(channel), patience })
    }

    /// Writes a key.
    pub(crate) async fn put(&mut self, key: &[u8], value: Vec<u8>) -> io::Result<()> {
        let put = Put { key: key.to_vec(), value, lease: 0 };
        self.call("/etcdserverpb.KV/Put", put).await.map(|Nothing {}| ())
    }

    /// What an election or a lock sends first: writes a key unless it is there, and reads it then.
    pub(crate) async fn create(&mut self, put: Put) -> io::Result<TxnAnswer> {
        /// `CREATE`
        const CREATED: i32 = 1;
        let key = put.key.clone();
        let compare = Compare { target: CREATED, key: key.clone(), create_revision: Some(0) };
        let txn = Txn {
            compare: vec![compare],
            success: vec![Step { put: Some(put), range: None }],
            failure: vec![Step { range: Some(Range { key }), put: None }],
        };
        self.call("/etcdserverpb.KV/Txn", txn).await
    }

    /// Takes a lease of so many seconds; the server chooses its number when it is 0.
    pub(crate) async fn grant(&mut self, ttl: i64, id: i64) -> io::Result<i64> {
        let granted: Granted =
            self.call("/etcdserverpb.Lease/LeaseGrant", Grant { ttl, id }).await?;
        Ok(granted.id)
    }

    /// Watches one key.
    pub(crate) async fn watch(
        &mut self,
        key: &[u8],
        start_revision: i64,
    ) -> io::Result<Talk<Watch, Watched>> {
        let create = Some(WatchCreate { key: key.to_vec(), start_revision });
        self.talk("/etcdserverpb.Watch/Watch", vec![Watch { create }]).await
    }

    /// Whether this server leads the quorum.
    pub(crate) async fn leads(&mut self) -> io::Result<bool> {
        let status: Status = self.call("/etcdserverpb.Maintenance/Status", Nothing {}).await?;
        let leader = status.leader;
        Ok(status.header.is_some_and(|header| header.member_id == leader))
    }

    /// A call with one message each way.
    pub(crate) async fn call<Q, A>(&mut self, path: &'static str, ask: Q) -> io::Result<A>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        in_time(self.patience, async {
            self.grpc.ready().await.map_err(io::Error::other)?;
            let codec: ProstCodec<Q, A> = ProstCodec::default();
            let path = PathAndQuery::from_static(path);
            let answer = self.grpc.unary(Request::new(ask), path, codec).await;
            Ok(answer.map_err(io::Error::other)?.into_inner())
        })
        .await
    }

    /// A call with any number of messages each way, of which these are the first. They leave with
    /// the call: etcd says nothing, not even that it takes the call, before it was asked something.
    pub(crate) async fn talk<Q, A>(
        &mut self,
        path: &'static str,
        first: Vec<Q>,
    ) -> io::Result<Talk<Q, A>>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let (more, asks) = mpsc::unbounded_channel();
        for ask in first {
            more.send(ask).map_err(io::Error::other)?;
        }
        let patience = self.patience;
        in_time(patience, async {
            self.grpc.ready().await.map_err(io::Error::other)?;
            let asks = Request::new(UnboundedReceiverStream::new(asks));
            let codec: ProstCodec<Q, A> = ProstCodec::default();
            let answers = self.grpc.streaming(asks, PathAndQuery::from_static(path), codec).await;
            let answers = answers.map_err(io::Error::other)?.into_inner();
            Ok(Talk { answers, more, patience })
        })
        .await
    }
}

/// A call that goes on.
#[derive(Debug)]
pub(crate) struct Talk<Q, A> {
    answers: Streaming<A>,
    /// A call ends with its questions.
    more: mpsc::UnboundedSender<Q>,
    patience: Duration,
}

impl<Q, A> Talk<Q, A> {
    /// Says one thing more.
    pub(crate) fn say(&self, ask: Q) {
        // A call that has ended says so when its next answer is awaited.
        let _ = self.more.send(ask);
    }

    /// The next answer, whenever it comes.
    pub(crate) async fn next(&mut self) -> io::Result<A> {
        let next = self.answers.message().await.map_err(io::Error::other)?;
        next.ok_or_else(|| io::Error::other("a server has ended a call"))
    }

    /// The next answer, which must come soon.
    pub(crate) async fn soon(&mut self) -> io::Result<A> {
        in_time(self.patience, self.next()).await
    }
}

async fn in_time<T>(
    patience: Duration,
    answer: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let late = |_| io::Error::other(format!("no answer within {patience:?}"));
    timeout(patience, answer).await.map_err(late)?
}

/// Returns when any of these servers has done what it is asked for. They are asked again and again,
/// and the first answer counts: a member of etcd leaves questions that it has sent to a dead
/// leader unanswered for seconds.
///
/// # Errors
/// When none does it in time.
pub(crate) async fn first_done<F>(
    servers: &[Client],
    patience: Duration,
    ask: impl Fn(Client) -> F,
) -> io::Result<()>
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let (mut asked, mut again) = (JoinSet::new(), interval(AGAIN));
    again.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let done = async {
        loop {
            tokio::select! {
                _ = again.tick() => {
                    for server in servers {
                        asked.spawn(ask(server.clone()));
                    }
                }
                Some(answer) = asked.join_next() => {
                    if matches!(answer, Ok(Ok(()))) {
                        return Ok(());
                    }
                }
            }
        }
    };
    in_time(patience, done).await
}
