//! Maps requests to RPCs and dispatches them.

use std::sync::Arc;

use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ALLOW, AUTHORIZATION, CONTENT_TYPE, HeaderValue, ORIGIN},
    http::request::Parts,
};

use super::{
    caller::Caller,
    connection::Connection,
    encoding::Encoding,
    messages::{AuthenticateRequest, AuthenticateResponse, Empty, LeaderRequest},
    monitoring::{MonitoringPage, TEXT_PLAIN},
    port::Port,
    status::{Code, Status},
    stream::{GRPC, RequestStream, ResponseBody, respond, serve_streaming, serve_unary},
    watch,
};

/// A supported RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rpc {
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

/// Each RPC with its gRPC path, and its JSON paths under `/v3`.
const RPCS: &[(Rpc, &str, &[&str])] = &[
    (Rpc::Range, "/etcdserverpb.KV/Range", &["kv/range"]),
    (Rpc::Put, "/etcdserverpb.KV/Put", &["kv/put"]),
    (Rpc::DeleteRange, "/etcdserverpb.KV/DeleteRange", &["kv/deleterange"]),
    (Rpc::Txn, "/etcdserverpb.KV/Txn", &["kv/txn"]),
    (Rpc::Compact, "/etcdserverpb.KV/Compact", &["kv/compaction"]),
    (Rpc::Watch, "/etcdserverpb.Watch/Watch", &["watch"]),
    (Rpc::Grant, "/etcdserverpb.Lease/LeaseGrant", &["lease/grant"]),
    (Rpc::Revoke, "/etcdserverpb.Lease/LeaseRevoke", &["lease/revoke", "kv/lease/revoke"]),
    (Rpc::KeepAlive, "/etcdserverpb.Lease/LeaseKeepAlive", &["lease/keepalive"]),
    (
        Rpc::TimeToLive,
        "/etcdserverpb.Lease/LeaseTimeToLive",
        &["lease/timetolive", "kv/lease/timetolive"],
    ),
    (Rpc::Leases, "/etcdserverpb.Lease/LeaseLeases", &["lease/leases", "kv/lease/leases"]),
    (Rpc::MemberList, "/etcdserverpb.Cluster/MemberList", &["cluster/member/list"]),
    (Rpc::Status, "/etcdserverpb.Maintenance/Status", &["maintenance/status"]),
    (Rpc::Alarm, "/etcdserverpb.Maintenance/Alarm", &["maintenance/alarm"]),
    (Rpc::Authenticate, "/etcdserverpb.Auth/Authenticate", &["auth/authenticate"]),
    (Rpc::Campaign, "/v3electionpb.Election/Campaign", &["election/campaign"]),
    (Rpc::Proclaim, "/v3electionpb.Election/Proclaim", &["election/proclaim"]),
    (Rpc::Leader, "/v3electionpb.Election/Leader", &["election/leader"]),
    (Rpc::Observe, "/v3electionpb.Election/Observe", &["election/observe"]),
    (Rpc::Resign, "/v3electionpb.Election/Resign", &["election/resign"]),
    (Rpc::Lock, "/v3lockpb.Lock/Lock", &["lock/lock"]),
    (Rpc::Unlock, "/v3lockpb.Lock/Unlock", &["lock/unlock"]),
    (Rpc::CheckHealth, "/grpc.health.v1.Health/Check", &[]),
    (Rpc::WatchHealth, "/grpc.health.v1.Health/Watch", &[]),
];

/// The HTTP methods allowed for RPCs.
const RPC_METHODS: &str = "POST";
/// The HTTP methods allowed for monitoring pages.
const PAGE_METHODS: &str = "GET, HEAD";

/// Path fragments of unsupported RPCs, and what to use instead.
const ALTERNATIVES: &[(&str, &str)] = &[
    ("snapshot", "tenure cluster backup saves everything"),
    ("moveleader", "tenure cluster transfer changes the quorum leader"),
    ("transfer-leadership", "tenure cluster transfer changes the quorum leader"),
    ("member", "tenure cluster adds and removes nodes"),
    ("auth/", "--etcd-users controls who may connect"),
];

fn alternative_for(path: &str) -> &'static str {
    let path = path.to_ascii_lowercase();
    let found = ALTERNATIVES.iter().find(|(part, _)| path.contains(part));
    found.map_or(
        "only elections, locks, leases and small settings are supported",
        |&(_, alternative)| alternative,
    )
}

impl Rpc {
    fn always_writes(self) -> bool {
        match self {
            Self::Put
            | Self::DeleteRange
            | Self::Compact
            | Self::Grant
            | Self::Revoke
            | Self::KeepAlive
            | Self::Campaign
            | Self::Proclaim
            | Self::Resign
            | Self::Lock
            | Self::Unlock => true,
            Self::Range
            | Self::Txn
            | Self::Watch
            | Self::TimeToLive
            | Self::Leases
            | Self::MemberList
            | Self::Status
            | Self::Alarm
            | Self::Authenticate
            | Self::Leader
            | Self::Observe
            | Self::CheckHealth
            | Self::WatchHealth => false,
        }
    }

    fn find(encoding: Encoding, path: &str) -> Option<Self> {
        let json_path =
            ["/v3/", "/v3beta/", "/v3alpha/"].iter().find_map(|root| path.strip_prefix(root));
        let is_match = |(_, grpc, json): &&(Self, &str, &[&str])| match encoding {
            Encoding::Grpc => *grpc == path,
            Encoding::Json => json_path.is_some_and(|json_path| json.contains(&json_path)),
        };
        RPCS.iter().find(is_match).map(|(rpc, ..)| *rpc)
    }
}

/// Handles one request.
pub(super) async fn route(
    port: Arc<Port>,
    connection: &Connection,
    request: Request<Incoming>,
) -> Response<ResponseBody> {
    connection.begin_call().await;
    let encoding = request.headers().get("grpc-encoding");
    let uses_compression = encoding.is_some_and(|encoding| encoding != "identity");
    let mut response = handle(port, connection, request).await;
    if uses_compression {
        // Tells the client to stop compressing after its message is refused.
        response.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("identity"));
    }
    response
}

async fn handle(
    port: Arc<Port>,
    connection: &Connection,
    request: Request<Incoming>,
) -> Response<ResponseBody> {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let content_type =
        head.headers.get(CONTENT_TYPE).and_then(|content_type| content_type.to_str().ok());
    let encoding = if content_type.is_some_and(|content_type| content_type.starts_with(GRPC)) {
        Encoding::Grpc
    } else {
        Encoding::Json
    };
    match head.method {
        // HAProxy's health checks use OPTIONS by default.
        Method::GET | Method::OPTIONS => return serve_page(&port, connection, &head).await,
        // Drop the body explicitly: over HTTP/2 it would be sent.
        Method::HEAD => {
            return serve_page(&port, connection, &head).await.map(|_| ResponseBody::default());
        }
        _ => {}
    }
    let mut requests = RequestStream::new(encoding, &head.headers, body);
    // Any web page can make a local browser send requests here. Only browsers set `Origin`.
    if head.headers.contains_key(ORIGIN) {
        let message = "tenure: web pages may not use this port";
        return requests.refuse(&Status::new(Code::PermissionDenied, message)).await;
    }
    let Some(rpc) = Rpc::find(encoding, path) else {
        if MonitoringPage::find(path).is_some() {
            requests.drain().await;
            return not_allowed(PAGE_METHODS);
        }
        let message = format!("tenure: {path} is not offered here: {}", alternative_for(path));
        return requests.refuse(&Status::new(Code::Unimplemented, message)).await;
    };
    if head.method != Method::POST {
        requests.drain().await;
        return not_allowed(RPC_METHODS);
    }
    let name = if encoding == Encoding::Grpc { "token" } else { AUTHORIZATION.as_str() };
    let token = head.headers.get(name).and_then(|token| token.to_str().ok());
    if let Err(status) = authorize(&port, connection, rpc, token).await {
        return requests.refuse(&status).await;
    }
    let requires_leader =
        head.headers.get("hasleader").is_some_and(|value| value.as_bytes() == b"true");
    if requires_leader && !port.is_healthy().await {
        return requests.refuse(&Status::no_leader()).await;
    }
    dispatch(port, connection.caller, rpc, requests, requires_leader).await
}

/// Decides whether the connection may make this call. A transaction is checked once it has been read.
async fn authorize(
    port: &Port,
    connection: &Connection,
    rpc: Rpc,
    token: Option<&str>,
) -> Result<(), Status> {
    let needs_no_login = matches!(rpc, Rpc::Authenticate | Rpc::CheckHealth | Rpc::WatchHealth)
        || (token.is_none() && connection.has_certificate());
    if !needs_no_login
        && let Some(login) = port.users.check_token(token, port.token_signing_key()).await?
    {
        connection.add_login(login);
    }
    if rpc.always_writes() { connection.caller.ensure_may_write() } else { Ok(()) }
}

async fn dispatch(
    port: Arc<Port>,
    caller: Caller,
    rpc: Rpc,
    mut requests: RequestStream,
    requires_leader: bool,
) -> Response<ResponseBody> {
    let port = &port;
    match rpc {
        Rpc::Range => serve_unary(requests, |request| port.range(request)).await,
        Rpc::Put => serve_unary(requests, |request| port.put(request)).await,
        Rpc::DeleteRange => serve_unary(requests, |request| port.delete_range(request)).await,
        Rpc::Txn => serve_unary(requests, |request| port.txn(caller, request)).await,
        Rpc::Compact => serve_unary(requests, |request| port.compact(request)).await,
        Rpc::Grant => serve_unary(requests, |request| port.grant(request)).await,
        Rpc::Revoke => serve_unary(requests, |request| port.revoke(request)).await,
        Rpc::TimeToLive => serve_unary(requests, |request| port.time_to_live(request)).await,
        Rpc::Leases => serve_unary(requests, |_: Empty| port.all_leases()).await,
        Rpc::MemberList => serve_unary(requests, |_: Empty| port.member_list()).await,
        Rpc::Status => serve_unary(requests, |_: Empty| port.status()).await,
        Rpc::Alarm => serve_unary(requests, |_: Empty| async { Ok(port.alarms()) }).await,
        Rpc::Authenticate => {
            serve_unary(requests, |request| authenticate(port, caller, request)).await
        }
        Rpc::Campaign => serve_unary(requests, |request| wrap_error(port.campaign(request))).await,
        Rpc::Proclaim => serve_unary(requests, |request| wrap_error(port.proclaim(request))).await,
        Rpc::Leader => serve_unary(requests, |request| wrap_error(port.leader(request))).await,
        Rpc::Resign => serve_unary(requests, |request| wrap_error(port.resign(request))).await,
        Rpc::Lock => serve_unary(requests, |request| wrap_error(port.lock(request))).await,
        Rpc::Unlock => serve_unary(requests, |request| wrap_error(port.unlock(request))).await,
        Rpc::Watch => {
            let port = port.clone();
            serve_streaming(requests, |requests, responses| async move {
                tokio::select! {
                    result = watch::serve(&port, requests, &responses) => result,
                    // The client resumes its watch on another node, which still receives changes.
                    () = port.wait_for_quorum_loss(), if requires_leader => Err(Status::no_leader()),
                }
            })
        }
        Rpc::KeepAlive => {
            // JSON clients treat a 200 response without a TTL as an expired lease. So handle the
            // first renewal before sending the status line, and an unknown outcome becomes an HTTP
            // error.
            let first_response = match requests.encoding {
                Encoding::Grpc => Ok(None),
                Encoding::Json => port.first_keep_alive(&mut requests).await,
            };
            let first_response = match first_response {
                Ok(first_response) => first_response,
                Err(status) => return requests.refuse(&status).await,
            };
            let port = port.clone();
            serve_streaming(requests, |requests, responses| async move {
                if let Some(first_response) = first_response {
                    responses.send(&first_response).await;
                }
                port.serve_keep_alive_stream(requests, &responses).await
            })
        }
        Rpc::Observe => {
            let port = port.clone();
            serve_streaming(requests, |mut requests, responses| async move {
                let request: LeaderRequest = requests.read_single().await?;
                port.observe(request, &responses).await
            })
        }
        Rpc::CheckHealth => serve_unary(requests, |request| port.check_health(request)).await,
        Rpc::WatchHealth => {
            let port = port.clone();
            serve_streaming(requests, |mut requests, responses| async move {
                let request = requests.read_single().await?;
                port.watch_health(request, &responses).await
            })
        }
    }
}

/// etcd's election and lock services are themselves KV clients, and pass on only the message of an
/// error, not its code.
async fn wrap_error<A>(future: impl Future<Output = Result<A, Status>>) -> Result<A, Status> {
    future.await.map_err(|Status { code, message }| match code {
        Code::InvalidArgument | Code::NotFound => Status::new(Code::Unknown, message),
        code => Status::new(code, message),
    })
}

async fn serve_page(
    port: &Port,
    connection: &Connection,
    request: &Parts,
) -> Response<ResponseBody> {
    let path = request.uri.path();
    match MonitoringPage::find(path) {
        Some(page) => page.serve(port, connection, request).await,
        None if Rpc::find(Encoding::Json, path).is_some() => not_allowed(RPC_METHODS),
        None => {
            respond(StatusCode::NOT_FOUND, TEXT_PLAIN, ResponseBody::text("404 page not found\n"))
        }
    }
}

/// The response for a path that exists, but allows only these methods.
fn not_allowed(methods: &'static str) -> Response<ResponseBody> {
    let body = ResponseBody::text("Method Not Allowed\n");
    let mut response = respond(StatusCode::METHOD_NOT_ALLOWED, TEXT_PLAIN, body);
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
    response
}

async fn authenticate(
    port: &Port,
    caller: Caller,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse, Status> {
    let AuthenticateRequest { name, password } = request;
    let token = port.users.authenticate(caller, &name, &password, port.token_signing_key()).await?;
    Ok(AuthenticateResponse { header: Some(port.current_header()), token })
}
