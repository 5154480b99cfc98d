//! Which call a request is, and who carries it out.

use std::sync::Arc;

use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ALLOW, AUTHORIZATION, CONTENT_TYPE, HeaderValue, ORIGIN},
    http::request::Parts,
};

use super::{
    caller::Caller,
    look::{PLAIN, Page},
    messages::{AuthenticateRequest, AuthenticateResponse, Empty, LeaderRequest},
    port::Port,
    speech::Speech,
    status::{Code, Status},
    stream::{Answer, GRPC, Requests, once, respond, streamed},
    watch,
};

/// A call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Call {
    Range,
    Put,
    DeleteRange,
    Txn,
    Compact,
    Watch,
    Grant,
    Revoke,
    KeepAlive,
    TimeToLive,
    Leases,
    MemberList,
    Status,
    Alarm,
    Authenticate,
    Campaign,
    Proclaim,
    Leader,
    Observe,
    Resign,
    Lock,
    Unlock,
    CheckHealth,
    WatchHealth,
}

/// Each call with its name in gRPC, and below `/v3` in JSON.
const CALLS: &[(Call, &str, &[&str])] = &[
    (Call::Range, "/etcdserverpb.KV/Range", &["kv/range"]),
    (Call::Put, "/etcdserverpb.KV/Put", &["kv/put"]),
    (Call::DeleteRange, "/etcdserverpb.KV/DeleteRange", &["kv/deleterange"]),
    (Call::Txn, "/etcdserverpb.KV/Txn", &["kv/txn"]),
    (Call::Compact, "/etcdserverpb.KV/Compact", &["kv/compaction"]),
    (Call::Watch, "/etcdserverpb.Watch/Watch", &["watch"]),
    (Call::Grant, "/etcdserverpb.Lease/LeaseGrant", &["lease/grant"]),
    (Call::Revoke, "/etcdserverpb.Lease/LeaseRevoke", &["lease/revoke", "kv/lease/revoke"]),
    (Call::KeepAlive, "/etcdserverpb.Lease/LeaseKeepAlive", &["lease/keepalive"]),
    (
        Call::TimeToLive,
        "/etcdserverpb.Lease/LeaseTimeToLive",
        &["lease/timetolive", "kv/lease/timetolive"],
    ),
    (Call::Leases, "/etcdserverpb.Lease/LeaseLeases", &["lease/leases", "kv/lease/leases"]),
    (Call::MemberList, "/etcdserverpb.Cluster/MemberList", &["cluster/member/list"]),
    (Call::Status, "/etcdserverpb.Maintenance/Status", &["maintenance/status"]),
    (Call::Alarm, "/etcdserverpb.Maintenance/Alarm", &["maintenance/alarm"]),
    (Call::Authenticate, "/etcdserverpb.Auth/Authenticate", &["auth/authenticate"]),
    (Call::Campaign, "/v3electionpb.Election/Campaign", &["election/campaign"]),
    (Call::Proclaim, "/v3electionpb.Election/Proclaim", &["election/proclaim"]),
    (Call::Leader, "/v3electionpb.Election/Leader", &["election/leader"]),
    (Call::Observe, "/v3electionpb.Election/Observe", &["election/observe"]),
    (Call::Resign, "/v3electionpb.Election/Resign", &["election/resign"]),
    (Call::Lock, "/v3lockpb.Lock/Lock", &["lock/lock"]),
    (Call::Unlock, "/v3lockpb.Lock/Unlock", &["lock/unlock"]),
    (Call::CheckHealth, "/grpc.health.v1.Health/Check", &[]),
    (Call::WatchHealth, "/grpc.health.v1.Health/Watch", &[]),
];

/// With what calls are made.
const CALLED: &str = "POST";
/// With what everything else is looked at.
const LOOKED_AT: &str = "GET, HEAD";

/// Parts of the names of calls that are not offered, and what there is in their place.
const INSTEAD: &[(&str, &str)] = &[
    ("snapshot", "tenure cluster backup saves everything"),
    ("moveleader", "tenure cluster transfer hands the quorum over"),
    ("transfer-leadership", "tenure cluster transfer hands the quorum over"),
    ("member", "tenure cluster adds and removes nodes"),
    ("auth/", "--etcd-users says who may come in"),
];

fn instead_of(path: &str) -> &'static str {
    let path = path.to_ascii_lowercase();
    let found = INSTEAD.iter().find(|(part, _)| path.contains(part));
    found.map_or("elections, locks, leases and small settings are", |&(_, instead)| instead)
}

impl Call {
    fn find(speech: Speech, path: &str) -> Option<Self> {
        let below =
            ["/v3/", "/v3beta/", "/v3alpha/"].iter().find_map(|root| path.strip_prefix(root));
        let is_it = |(_, grpc, json): &&(Self, &str, &[&str])| match speech {
            Speech::Grpc => *grpc == path,
            Speech::Json => below.is_some_and(|below| json.contains(&below)),
        };
        CALLS.iter().find(is_it).map(|(call, ..)| *call)
    }
}

/// Answers one request.
pub(super) async fn route(
    port: Arc<Port>,
    caller: Caller,
    request: Request<Incoming>,
) -> Response<Answer> {
    let encoding = request.headers().get("grpc-encoding");
    let compresses = encoding.is_some_and(|encoding| encoding != "identity");
    let mut response = answer(port, caller, request).await;
    if compresses {
        // A client whose message is refused goes on without that.
        response.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("identity"));
    }
    response
}

async fn answer(port: Arc<Port>, caller: Caller, request: Request<Incoming>) -> Response<Answer> {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let kind = head.headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let speech = match kind.is_some_and(|kind| kind.starts_with(GRPC)) {
        true => Speech::Grpc,
        false => Speech::Json,
    };
    match head.method {
        // HAProxy asks with OPTIONS unless it is told otherwise.
        Method::GET | Method::OPTIONS => return look(&port, caller, &head).await,
        // Over HTTP/2, the text would be sent.
        Method::HEAD => return look(&port, caller, &head).await.map(|_| Answer::default()),
        _ => {}
    }
    let mut said = Requests::new(speech, &head.headers, body);
    // A page of any web site can make a browser on this machine ask here. Only browsers say so.
    if head.headers.contains_key(ORIGIN) {
        let message = "tenure: web pages may not use this port";
        return said.refuse(&Status::new(Code::PermissionDenied, message)).await;
    }
    let Some(call) = Call::find(speech, path) else {
        if Page::find(path).is_some() {
            said.hear_out().await;
            return not_allowed(LOOKED_AT);
        }
        let message = format!("tenure: {path} is not offered here: {}", instead_of(path));
        return said.refuse(&Status::new(Code::Unimplemented, message)).await;
    };
    if head.method != Method::POST {
        said.hear_out().await;
        return not_allowed(CALLED);
    }
    if !matches!(call, Call::Authenticate | Call::CheckHealth | Call::WatchHealth) {
        let name = if speech == Speech::Grpc { "token" } else { AUTHORIZATION.as_str() };
        let token = head.headers.get(name).and_then(|token| token.to_str().ok());
        if let Err(status) = port.users.check(token, port.secret()).await {
            return said.refuse(&status).await;
        }
    }
    let wants_leader = head.headers.get("hasleader").is_some_and(|it| it.as_bytes() == b"true");
    if wants_leader && !port.is_healthy().await {
        return said.refuse(&Status::no_leader()).await;
    }
    carry_out(port, caller, call, said, wants_leader).await
}

async fn carry_out(
    port: Arc<Port>,
    caller: Caller,
    call: Call,
    mut said: Requests,
    wants_leader: bool,
) -> Response<Answer> {
    let port = &port;
    match call {
        Call::Range => once(said, |it| port.range(it)).await,
        Call::Put => once(said, |it| port.put(caller, it)).await,
        Call::DeleteRange => once(said, |it| port.delete_range(caller, it)).await,
        Call::Txn => once(said, |it| port.txn(caller, it)).await,
        Call::Compact => once(said, |it| port.compact(it)).await,
        Call::Grant => once(said, |it| port.grant(caller, it)).await,
        Call::Revoke => once(said, |it| port.revoke(caller, it)).await,
        Call::TimeToLive => once(said, |it| port.time_to_live(it)).await,
        Call::Leases => once(said, |_: Empty| port.all_leases()).await,
        Call::MemberList => once(said, |_: Empty| port.member_list()).await,
        Call::Status => once(said, |_: Empty| port.status()).await,
        Call::Alarm => once(said, |_: Empty| async { Ok(port.alarms()) }).await,
        Call::Authenticate => once(said, |it| authenticate(port, caller, it)).await,
        Call::Campaign => once(said, |it| as_client(port.campaign(caller, it))).await,
        Call::Proclaim => once(said, |it| as_client(port.proclaim(caller, it))).await,
        Call::Leader => once(said, |it| as_client(port.leader(it))).await,
        Call::Resign => once(said, |it| as_client(port.resign(caller, it))).await,
        Call::Lock => once(said, |it| as_client(port.lock(caller, it))).await,
        Call::Unlock => once(said, |it| as_client(port.unlock(caller, it))).await,
        Call::Watch => {
            let port = port.clone();
            streamed(said, |said, told| async move {
                tokio::select! {
                    served = watch::serve(&port, said, &told) => served,
                    // The client goes on watching at another node, where changes arrive.
                    () = port.without_quorum(), if wants_leader => Err(Status::no_leader()),
                }
            })
        }
        Call::KeepAlive => {
            // In JSON, clients take a success without a length for the end of the lease. What is
            // not known must not begin like that.
            let first = match said.speech {
                Speech::Grpc => Ok(None),
                Speech::Json => port.first_keep_alive(caller, &mut said).await,
            };
            let first = match first {
                Ok(first) => first,
                Err(status) => return said.refuse(&status).await,
            };
            let port = port.clone();
            streamed(said, |said, told| async move {
                if let Some(first) = first {
                    told.tell(&first).await;
                }
                port.keep_alives(caller, said, &told).await
            })
        }
        Call::Observe => {
            let port = port.clone();
            streamed(said, |mut said, told| async move {
                let request: LeaderRequest = said.only().await?;
                port.observe(request, &told).await
            })
        }
        Call::CheckHealth => once(said, |it| port.check_health(it)).await,
        Call::WatchHealth => {
            let port = port.clone();
            streamed(said, |mut said, told| async move {
                let request = said.only().await?;
                port.watch_health(request, &told).await
            })
        }
    }
}

/// In etcd, elections and locks are clients of its keys themselves, and pass on only the words of
/// an error.
async fn as_client<A>(answer: impl Future<Output = Result<A, Status>>) -> Result<A, Status> {
    answer.await.map_err(|Status { code, message }| match code {
        Code::InvalidArgument | Code::NotFound => Status::new(Code::Unknown, message),
        code => Status::new(code, message),
    })
}

async fn look(port: &Port, caller: Caller, asked: &Parts) -> Response<Answer> {
    let path = asked.uri.path();
    match Page::find(path) {
        Some(page) => page.show(port, caller, asked).await,
        None if Call::find(Speech::Json, path).is_some() => not_allowed(CALLED),
        None => respond(StatusCode::NOT_FOUND, PLAIN, Answer::text("404 page not found\n")),
    }
}

/// The answer for a path that exists, but takes only these methods.
fn not_allowed(methods: &'static str) -> Response<Answer> {
    let body = Answer::text("Method Not Allowed\n");
    let mut response = respond(StatusCode::METHOD_NOT_ALLOWED, PLAIN, body);
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
    response
}

async fn authenticate(
    port: &Port,
    caller: Caller,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse, Status> {
    let AuthenticateRequest { name, password } = request;
    let token = port.users.authenticate(caller, &name, &password, port.secret()).await?;
    Ok(AuthenticateResponse { header: Some(port.header_now()), token })
}
