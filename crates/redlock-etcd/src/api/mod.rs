//! etcd's API: its messages, and how one request is sent to one member.

#[allow(
    dead_code,
    unnameable_types,
    unreachable_pub,
    clippy::all,
    reason = "generated code"
)]
mod etcd;
mod range;

use std::num::NonZeroU64;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, stream};
use http::uri::PathAndQuery;
use prost::Message;
use tokio::sync::oneshot;
use tonic::client::Grpc;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

pub(crate) use self::etcd::*;
use self::watch_request::RequestUnion;

/// The token that proves who has sent a request. `None` if the servers do not ask for it.
pub(crate) type AuthToken = Option<MetadataValue<Ascii>>;

/// The id of a cluster.
pub(crate) type ClusterId = NonZeroU64;

/// A request that has one reply.
pub(crate) trait Call: Message + Clone + 'static {
    type Reply: Message + Default + 'static;
    const PATH: &'static str;
    /// Whether a member passes the request on to the leader at once, and does not notice if it is
    /// lost there.
    const IS_WRITE: bool = false;
    /// Whether a member replies to such requests in their order.
    const IS_ORDERED: bool = false;
    /// Whether the method takes a stream, here of one request.
    const IS_STREAM: bool = false;

    /// Whether this reply says that the condition of the request does not hold, so that nothing was
    /// changed.
    fn is_no(_: &Self::Reply) -> bool {
        false
    }

    /// Returns the cluster that has sent this reply, if the reply is about keys or a status.
    fn cluster_id(_: &Self::Reply) -> Option<ClusterId> {
        None
    }
}

/// A request that changes no key, so that it does not matter whether a failed one was executed.
pub(crate) trait KeepsKeys: Call {}

impl KeepsKeys for RangeRequest {}
impl KeepsKeys for LeaseKeepAliveRequest {}
impl KeepsKeys for LeaseTimeToLiveRequest {}
impl KeepsKeys for StatusRequest {}

impl Call for RangeRequest {
    type Reply = RangeResponse;
    const PATH: &'static str = "/etcdserverpb.KV/Range";
    const IS_ORDERED: bool = true;

    fn cluster_id(reply: &Self::Reply) -> Option<ClusterId> {
        id_in(reply.header)
    }
}

impl Call for TxnRequest {
    type Reply = TxnResponse;
    const PATH: &'static str = "/etcdserverpb.KV/Txn";
    const IS_WRITE: bool = true;

    fn is_no(reply: &TxnResponse) -> bool {
        !reply.succeeded
    }

    fn cluster_id(reply: &Self::Reply) -> Option<ClusterId> {
        id_in(reply.header)
    }
}

impl Call for LeaseGrantRequest {
    type Reply = LeaseGrantResponse;
    const PATH: &'static str = "/etcdserverpb.Lease/LeaseGrant";
    const IS_WRITE: bool = true;
}

impl Call for LeaseRevokeRequest {
    type Reply = LeaseRevokeResponse;
    const PATH: &'static str = "/etcdserverpb.Lease/LeaseRevoke";
    const IS_WRITE: bool = true;
}

impl Call for LeaseKeepAliveRequest {
    type Reply = LeaseKeepAliveResponse;
    const PATH: &'static str = "/etcdserverpb.Lease/LeaseKeepAlive";
    const IS_STREAM: bool = true;
}

impl Call for LeaseTimeToLiveRequest {
    type Reply = LeaseTimeToLiveResponse;
    const PATH: &'static str = "/etcdserverpb.Lease/LeaseTimeToLive";
}

impl Call for AuthenticateRequest {
    type Reply = AuthenticateResponse;
    const PATH: &'static str = "/etcdserverpb.Auth/Authenticate";
}

impl Call for StatusRequest {
    type Reply = StatusResponse;
    const PATH: &'static str = "/etcdserverpb.Maintenance/Status";

    fn cluster_id(reply: &Self::Reply) -> Option<ClusterId> {
        id_in(reply.header)
    }
}

/// Sends a request to one member, and returns the reply.
pub(crate) async fn call<C: Call>(
    channel: Channel,
    request: C,
    token: AuthToken,
) -> Result<C::Reply, Status> {
    if C::IS_STREAM {
        let (keep_open, mut replies) =
            Box::pin(open_stream(channel, C::PATH, with_metadata(request, token))).await?;
        let reply = replies
            .message()
            .await?
            .ok_or_else(|| Status::unavailable("no reply"))?;
        // The reply is here, so the stream of requests can end.
        drop(keep_open);
        // A stream that is dropped before its end is reset, and etcd counts it as cancelled.
        let _ = replies.message().await;
        return Ok(reply);
    }

    unary(channel, C::PATH, with_metadata(request, token)).await
}

/// Asks a member for the id of its cluster. That needs neither a login nor a leader.
pub(crate) async fn cluster_id(channel: &Channel) -> Result<Option<ClusterId>, Status> {
    let request = Request::new(MemberListRequest {});
    match unary(channel.clone(), "/etcdserverpb.Cluster/MemberList", request).await {
        Ok(MemberListResponse { header }) => return Ok(id_in(header)),
        Err(status)
            if matches!(
                status.code(),
                Code::InvalidArgument | Code::PermissionDenied
            ) => {}
        Err(status) => return Err(status),
    }

    // Some versions list their members only after a login. They refuse a watch too, but with a
    // response that has the id.
    let request = Request::new(create_watch(Vec::new()));
    let (_keep_open, mut responses) = open_stream(channel.clone(), WATCH_PATH, request).await?;
    let response: Option<WatchResponse> = responses.message().await?;
    Ok(response.and_then(|response| id_in(response.header)))
}

/// The responses of a watch, which ends when this is dropped.
pub(crate) type Watch = BoxStream<'static, Result<WatchResponse, Status>>;

/// Watches a key at one member. The first response says that the watch has begun.
pub(crate) async fn watch(
    channel: Channel,
    key: Vec<u8>,
    token: AuthToken,
) -> Result<Watch, Status> {
    let request = with_metadata(create_watch(key), token);
    let (keep_open, responses) = open_stream(channel, WATCH_PATH, request).await?;

    // The closure keeps the sender, and with it the watch, for as long as the stream exists.
    Ok(Box::pin(responses.inspect(move |_| {
        let _owned_by_the_stream = &keep_open;
    })))
}

const WATCH_PATH: &str = "/etcdserverpb.Watch/Watch";

const fn create_watch(key: Vec<u8>) -> WatchRequest {
    WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest { key })),
    }
}

fn id_in(header: Option<ResponseHeader>) -> Option<ClusterId> {
    ClusterId::new(header?.cluster_id)
}

async fn unary<T: Message + 'static, R: Message + Default + 'static>(
    channel: Channel,
    path: &'static str,
    request: Request<T>,
) -> Result<R, Status> {
    let mut client = Grpc::new(channel);
    ready(&mut client).await?;

    let path = PathAndQuery::from_static(path);
    let reply = client.unary(request, path, ProstCodec::default()).await?;
    Ok(reply.into_inner())
}

/// Sends one request on a stream. Returns a sender whose drop ends the requests, and the responses.
///
/// The caller keeps the sender while it needs responses, because etcd's proxy stops replying when
/// the requests end. It must drop the sender afterwards, because hyper keeps the stream open until
/// they end.
async fn open_stream<T: Message + 'static, R: Message + Default + 'static>(
    channel: Channel,
    path: &'static str,
    request: Request<T>,
) -> Result<(oneshot::Sender<()>, Streaming<R>), Status> {
    let mut client = Grpc::new(channel);
    ready(&mut client).await?;

    let (keep_open, dropped) = oneshot::channel();
    let request = request.map(|message| {
        stream::iter([message])
            .chain(stream::pending())
            .take_until(dropped)
    });

    let path = PathAndQuery::from_static(path);
    let codec = ProstCodec::<T, R>::default();
    let responses = client.streaming(request, path, codec).await?;

    Ok((keep_open, responses.into_inner()))
}

async fn ready(client: &mut Grpc<Channel>) -> Result<(), Status> {
    client
        .ready()
        .await
        .map_err(|error| Status::from_error(error.into()))
}

/// Adds the token, and lets a member that knows no leader refuse the request.
fn with_metadata<T>(message: T, token: AuthToken) -> Request<T> {
    let mut request = Request::new(message);
    let metadata = request.metadata_mut();
    metadata.insert("hasleader", MetadataValue::from_static("true"));
    if let Some(token) = token {
        metadata.insert("token", token);
    }
    request
}
