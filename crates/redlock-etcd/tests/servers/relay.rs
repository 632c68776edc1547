//! A relay in front of a real member that refuses or delays single requests, or loses their replies.

use std::error::Error;
use std::future::pending;
use std::sync::{Arc, Mutex};

use h2::RecvStream;
use h2::server::SendResponse;
use http::{Request, Response};
use prost::bytes::Bytes;
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tonic::{Code, Status};

/// Passes on requests that have one reply, unless something else is planned for them.
pub(crate) struct GrpcRelay {
    address: String,
    plan: Arc<Plan>,
}

/// The names of methods, and what happens to their next requests.
type Plan = Mutex<Vec<(&'static str, Action)>>;

/// The messages of the requests whose copies are not passed on.
type Stalled = Mutex<Vec<Bytes>>;

enum Action {
    Refuse(Status),
    ReplaceReply(Status),
    EditReply(fn(&[u8]) -> Vec<u8>),
    HoldRequest(oneshot::Sender<Held>),
    HoldReply(oneshot::Sender<Held>),
    HoldReplyAndCopies(oneshot::Sender<Held>),
}

/// A request or a reply that goes on when this is dropped.
pub(crate) type Held = oneshot::Sender<()>;

impl GrpcRelay {
    /// Starts a relay to the first member. It ends with the runtime.
    pub(crate) async fn start(servers: &EtcdCluster) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = Self {
            address: listener.local_addr().unwrap().to_string(),
            plan: Arc::default(),
        };
        let (member, plan) = (
            servers.urls()[0].replace("http://", ""),
            Arc::clone(&relay.plan),
        );
        let stalled = Arc::default();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (plan, stalled) = (Arc::clone(&plan), Arc::clone(&stalled));
                tokio::spawn(serve(client, member.clone(), plan, stalled));
            }
        });
        relay
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// A node with a user, so that it logs in. A member without authentication accepts that.
    pub(crate) fn node(&self) -> EtcdNode {
        EtcdNode::new([&self.address]).user("locker", "secret")
    }

    /// Replies this error to the next request of `method`, which is not executed.
    pub(crate) fn refuse(&self, method: &'static str, (code, text): (Code, &str)) {
        self.push(method, Action::Refuse(Status::new(code, text)));
    }

    /// Replies this error to the next request of `method`, after it was executed.
    pub(crate) fn replace_reply(&self, method: &'static str, (code, text): (Code, &str)) {
        self.push(method, Action::ReplaceReply(Status::new(code, text)));
    }

    /// Changes the message in the next reply to `method`.
    pub(crate) fn edit_reply(&self, method: &'static str, edit: fn(&[u8]) -> Vec<u8>) {
        self.push(method, Action::EditReply(edit));
    }

    /// Holds the next request of `method` back. The future is ready when it has come.
    pub(crate) fn hold_request(&self, method: &'static str) -> impl Future<Output = Held> + use<> {
        self.hold(method, Action::HoldRequest)
    }

    /// Does the same with its reply.
    pub(crate) fn hold_reply(&self, method: &'static str) -> impl Future<Output = Held> + use<> {
        self.hold(method, Action::HoldReply)
    }

    /// Does what [`hold_reply`](Self::hold_reply) does, and passes on no copy of that request.
    pub(crate) fn hold_reply_and_copies(
        &self,
        method: &'static str,
    ) -> impl Future<Output = Held> + use<> {
        self.hold(method, Action::HoldReplyAndCopies)
    }

    /// Forgets what is still planned, and returns for how many requests that was.
    pub(crate) fn clear(&self) -> usize {
        self.plan.lock().unwrap().drain(..).count()
    }

    fn hold(
        &self,
        method: &'static str,
        action: fn(oneshot::Sender<Held>) -> Action,
    ) -> impl Future<Output = Held> + use<> {
        let (sender, held) = oneshot::channel();
        self.push(method, action(sender));
        async move {
            tokio::time::timeout(HANG_LIMIT, held)
                .await
                .expect(method)
                .unwrap()
        }
    }

    fn push(&self, method: &'static str, action: Action) {
        self.plan.lock().unwrap().push((method, action));
    }
}

/// An error means that the client or the member has gone away.
type Relayed<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

async fn serve(
    client: TcpStream,
    member: String,
    plan: Arc<Plan>,
    stalled: Arc<Stalled>,
) -> Relayed {
    let member = TcpStream::connect(member).await?;
    client.set_nodelay(true)?;
    member.set_nodelay(true)?;
    let (member, connection) = h2::client::handshake(member).await?;
    tokio::spawn(connection);
    let mut client = h2::server::handshake(client).await?;
    while let Some((request, respond)) = client.accept().await.transpose()? {
        let mut plan = plan.lock().unwrap();
        let planned = plan
            .iter()
            .position(|(method, _)| request.uri().path().ends_with(method));
        tokio::spawn(relay(
            request,
            respond,
            member.clone(),
            planned.map(|at| plan.remove(at).1),
            Arc::clone(&stalled),
        ));
    }
    Ok(())
}

async fn relay(
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    member: h2::client::SendRequest<Bytes>,
    action: Option<Action>,
    stalled: Arc<Stalled>,
) -> Relayed {
    // A member that lists its members only after a login is asked for its cluster with a watch,
    // which this relay cannot pass on. So it does not tell the cluster, like a proxy.
    if request.uri().path().ends_with("MemberList") {
        respond.send_response(Status::unimplemented("").into_http(), true)?;
        return Ok(());
    }

    let (head, mut body) = request.into_parts();
    let message = read(&mut body).await?;
    let is_stalled_copy = stalled.lock().unwrap().contains(&message);
    if is_stalled_copy {
        return pending().await;
    }
    if matches!(action, Some(Action::HoldReplyAndCopies(_))) {
        stalled.lock().unwrap().push(message.clone());
    }

    let execute = async {
        let (reply, mut body) = member
            .ready()
            .await?
            .send_request(Request::from_parts(head, ()), false)?;
        body.send_data(message, true)?;
        let (head, mut body) = reply.await?.into_parts();
        Relayed::Ok((
            Response::from_parts(head, ()),
            read(&mut body).await?,
            body.trailers().await?,
        ))
    };
    let error = |status: Status| (status.into_http(), Bytes::new(), None);
    let (head, message, trailers) = match action {
        None => execute.await?,
        Some(Action::Refuse(status)) => error(status),
        Some(Action::ReplaceReply(status)) => execute.await.map(|_| error(status))?,
        Some(Action::EditReply(edit)) => {
            let (head, frame, trailers) = execute.await?;
            // A frame of gRPC begins with a flag for compression and four bytes of length.
            let message = edit(&frame[5..]);
            let length = u32::try_from(message.len())?.to_be_bytes();
            (
                head,
                [&[0][..], &length, &message].concat().into(),
                trailers,
            )
        }
        Some(Action::HoldRequest(test)) => {
            wait_for(test).await;
            execute.await?
        }
        Some(Action::HoldReply(test) | Action::HoldReplyAndCopies(test)) => {
            let reply = execute.await?;
            wait_for(test).await;
            reply
        }
    };
    let mut body = respond.send_response(head, trailers.is_none())?;
    if let Some(trailers) = trailers {
        body.send_data(message, false)?;
        body.send_trailers(trailers)?;
    }
    Ok(())
}

async fn wait_for(test: oneshot::Sender<Held>) {
    let (held, dropped) = oneshot::channel();
    drop(test.send(held));
    let _ = dropped.await;
}

async fn read(body: &mut RecvStream) -> Relayed<Bytes> {
    let mut message = Vec::new();
    while let Some(bytes) = body.data().await.transpose()? {
        body.flow_control().release_capacity(bytes.len())?;
        message.extend(bytes);
    }
    Ok(message.into())
}

/// Errors of etcd.
pub(crate) const LEADER_CHANGED: (Code, &str) = (Code::Unavailable, "etcdserver: leader changed");
pub(crate) const NO_LEADER: (Code, &str) = (Code::Unavailable, "etcdserver: no leader");
pub(crate) const OLD_TOKEN: (Code, &str) =
    (Code::Unauthenticated, "etcdserver: invalid auth token");
pub(crate) const DENIED: (Code, &str) = (Code::PermissionDenied, "etcdserver: permission denied");
pub(crate) const FULL: (Code, &str) = (
    Code::ResourceExhausted,
    "etcdserver: mvcc: database space exceeded",
);
