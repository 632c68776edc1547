//! Passes arbitrary replies of a server through the parser, the driver and the core.

mod chunks;
mod oracle;

use std::future::{Future, poll_fn};
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use redis::{Arg, Cmd, RedisResult, Value, parse_redis_value};
use redlock_core::{
    Cause, CauseKind, Command, CommandId, Fault, Instant, Intent, NodeId, Reply, Token, Ttl, Vote,
    interpret,
};
use redlock_driver::{Connection, Node, Transport};

use crate::lease_events::meaning::Meaning;

use oracle::{ErrorClass, Shape};

/// Replies with `data` to each of the four intents, through the parser of the `redis` crate, the driver and the core's
/// [`interpret`]. Intents that compare are sent in every syntax of the driver. The target checks:
///
/// - Nothing panics.
/// - A stream of our own reads the same reply, whatever the chunks.
/// - A reply means yes or no exactly if it does so for the `oracle` too, with the same fencing token. The
///   oracle shares no code with the three. It is not asked about bytes that the parser rejects.
/// - "Certainly not executed" only follows from an error with one of a few code words.
/// - An error of the server has the same effect whether the client returns it as a value or as an error.
/// - A command is sent again only in another syntax, after a rejection. An acquire is sent again only if it was
///   certainly not executed.
/// - The text of a fault never contains the token, except as the server's code word.
pub fn reply_bytes(data: &[u8]) {
    let parsed = parse_redis_value(data);
    chunks::check(data, &parsed);
    let has = |text: &[u8]| data.windows(text.len()).any(|window| window == text);
    if has(WRAPPED) || NO_LOGIN.into_iter().any(has) {
        // The driver gives these errors another code, which it has tests for.
        return;
    }
    let (shape, is_reply) = (oracle::read(data), parsed.is_ok());
    let error = match &parsed {
        Ok(error @ Value::ServerError(_)) => Some(FakeServer::new(error.clone().extract_error())),
        _ => None,
    };
    let server = FakeServer::new(parsed);
    for (intent, syntax) in intents().into_iter().flat_map(|intent| {
        KnownSyntax::of(&intent)
            .iter()
            .map(move |syntax| (intent.clone(), *syntax))
    }) {
        let (reply, calls) = server.reply_to(&intent, syntax);
        let extends = matches!(intent, Intent::CompareAndPexpire { .. });
        let class = if is_reply {
            oracle::classify(&shape)
        } else {
            ErrorClass::Other
        };
        let deletes = matches!(intent, Intent::CompareAndDelete { .. });
        let is_other_type = is_reply && oracle::is_other_type(&shape);
        let first = if (extends || deletes) && is_other_type {
            Meaning::No
        } else {
            oracle::meaning(&shape, &intent, extends && syntax == KnownSyntax::Commands)
        };
        let meaning = match first {
            // A reply that is invalid in one syntax may be valid in the next.
            Meaning::Unknown => oracle::meaning(&shape, &intent, false),
            first => first,
        };
        // The first acquire at a node is a script. This server rejects that, and everything after it, so nothing is
        // set.
        let is_first = matches!(intent, Intent::SetNxPx { .. }) && syntax == KnownSyntax::None;
        let meaning = if is_first && class == ErrorClass::Rejected {
            Meaning::NotExecuted
        } else {
            meaning
        };
        let vote = interpret(&intent, reply.clone());
        check_vote(&vote, &meaning, is_reply);
        if let Vote::Fault(fault) = &vote {
            check_fault(fault, &shape, &intent, is_reply);
        }
        assert!(
            is_plausible(calls, &intent, syntax, &first, class),
            "{calls} calls for {} by {syntax:?}",
            intent.name()
        );

        if let Some(error) = &error {
            assert_eq!(
                error.reply_to(&intent, syntax),
                (reply, calls),
                "the same error, as a value and as an error"
            );
        }
    }
}

/// The beginning of an error from within a script, on servers before Redis 7.
const WRAPPED: &[u8] = b"Error running script ";

/// The beginnings of the errors that mean `NOAUTH`.
const NO_LOGIN: [&[u8]; 2] = [
    b"ERR Protocol error: unauthenticated",
    b"ERR Authentication required.",
];

/// Returns whether the driver may have made this number of calls to a server that always replies the same.
fn is_plausible(
    calls: usize,
    intent: &Intent,
    syntax: KnownSyntax,
    meaning: &Meaning,
    class: ErrorClass,
) -> bool {
    let is_clear = matches!(meaning, Meaning::Yes(_) | Meaning::No);
    match (intent, class) {
        // As a script, and then every command that could release the lease.
        (Intent::SetNxPx { .. }, ErrorClass::Rejected | ErrorClass::Other)
            if syntax == KnownSyntax::None =>
        {
            calls == 1 || (!is_clear && calls <= 5)
        }
        (Intent::SetNxPx { .. }, _) => calls == 1,
        // By the text of the script and by its digest, if it was certainly not executed. `ROLE` may follow.
        (Intent::FencedAcquire { .. }, ErrorClass::Rejected) => (2..=3).contains(&calls),
        (Intent::FencedAcquire { .. }, _) | (_, ErrorClass::Unavailable) => calls == 1,
        // By text, by digest and as a command, and perhaps a probe before one of them.
        (_, ErrorClass::Rejected) => (2..=4).contains(&calls),
        (_, ErrorClass::Other) => calls == 1 || (!is_clear && calls <= 4),
    }
}

fn check_vote(vote: &Vote, meaning: &Meaning, parsed: bool) {
    match vote {
        Vote::Yes(fencing) => {
            let number = fencing.map(|fencing| fencing.get());
            assert_eq!(*meaning, Meaning::Yes(number), "not a yes");
        }
        Vote::No => assert_eq!(*meaning, Meaning::No, "not a no"),
        Vote::Fault(fault) => {
            let clear = parsed && matches!(meaning, Meaning::Yes(_) | Meaning::No);
            assert!(!clear, "{meaning:?} was taken for {fault:?}");
            let certain = matches!(fault, Fault::NotExecuted(_));
            assert_eq!(
                certain,
                parsed && *meaning == Meaning::NotExecuted,
                "{fault:?}"
            );
        }
    }
}

fn check_fault(fault: &Fault, shape: &Shape<'_>, intent: &Intent, parsed: bool) {
    let cause = fault.cause();
    match shape {
        Shape::Error(code, _) if parsed => {
            // Control characters are escaped.
            let shown = Cause::with_detail(CauseKind::Server, &**code);
            assert_eq!(cause.code(), shown.code());
        }
        _ => assert_ne!(cause.kind(), CauseKind::Server),
    }
    // The code word comes from the server. The rest of the line may quote the command.
    let quoted = cause
        .detail()
        .and_then(|detail| detail.split_once(' '))
        .map_or("", |(_, rest)| rest);
    assert!(
        !quoted.contains(intent.token().to_hex().as_str()),
        "the token in {fault:?}"
    );
}

fn intents() -> [Intent; 4] {
    let token = Token::from_bytes([0x11; Token::LEN]);
    let ttl = Ttl::from_millis(1_000).expect("a ttl within bounds");
    [
        Intent::SetNxPx { token, ttl },
        Intent::FencedAcquire {
            fence: "f".into(),
            token,
            ttl,
        },
        Intent::CompareAndDelete { token },
        Intent::CompareAndPexpire { token, ttl },
    ]
}

/// The syntax that the server is known to accept before the reply comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KnownSyntax {
    /// Nothing is known.
    None,
    /// No scripts, but `DELIFEQ`. So the driver may try `SET ... IFEQ`.
    Commands,
    /// Scripts only.
    Scripts,
}

impl KnownSyntax {
    fn of(intent: &Intent) -> &'static [Self] {
        match intent {
            Intent::FencedAcquire { .. } => &[Self::None],
            _ => &[Self::None, Self::Commands, Self::Scripts],
        }
    }

    /// Returns the reply to a delete with which the driver learns the syntax.
    fn probe_reply(self, command: &Cmd) -> RedisResult<Value> {
        let name = command.args_iter().next();
        let has = match name {
            Some(Arg::Simple(b"DELIFEQ")) => self == Self::Commands,
            Some(Arg::Simple(b"EVAL" | b"EVALSHA")) => self == Self::Scripts,
            _ => false,
        };
        if has {
            Ok(Value::Int(0))
        } else {
            parse_redis_value(b"-ERR unknown command\r\n")
        }
    }
}

/// A server that always sends the same reply, once the driver knows its syntax.
struct FakeServer {
    reply: Arc<RedisResult<Value>>,
}

impl FakeServer {
    fn new(reply: RedisResult<Value>) -> Self {
        Self {
            reply: Arc::new(reply),
        }
    }

    /// Sends the intent through the driver. Returns the result and the number of calls.
    fn reply_to(&self, intent: &Intent, syntax: KnownSyntax) -> (Result<Reply, Fault>, usize) {
        let (probing, calls) = (
            Arc::new(AtomicBool::new(true)),
            Arc::new(AtomicUsize::new(0)),
        );
        let connection = FakeConnection {
            reply: Arc::clone(&self.reply),
            syntax,
            probing: Arc::clone(&probing),
            calls: Arc::clone(&calls),
        };
        let nodes = [Node::connection("canned", connection)].into();
        if syntax != KnownSyntax::None {
            let shown = execute(
                &nodes,
                Intent::CompareAndDelete {
                    token: intent.token(),
                },
            );
            assert_eq!(shown, Ok(Reply::Int(0)));
        }
        probing.store(false, Ordering::Relaxed);
        calls.store(0, Ordering::Relaxed);
        (
            execute(&nodes, intent.clone()),
            calls.load(Ordering::Relaxed),
        )
    }
}

fn execute(nodes: &Arc<[Node]>, intent: Intent) -> Result<Reply, Fault> {
    let command = Command {
        id: CommandId::new(0),
        node: NodeId::new(0),
        deadline: Instant::EPOCH,
        key: "k".into(),
        intent,
    };
    let mut sent = pin!(nodes.send(&command));
    let mut context = Context::from_waker(Waker::noop());
    let reply = (0..10).find_map(|_| match sent.as_mut().poll(&mut context) {
        Poll::Ready(reply) => Some(reply),
        Poll::Pending => None,
    });
    reply.expect("a reply after a few polls")
}

/// The connection to a [`FakeServer`].
#[derive(Clone)]
struct FakeConnection {
    reply: Arc<RedisResult<Value>>,
    syntax: KnownSyntax,
    probing: Arc<AtomicBool>,
    calls: Arc<AtomicUsize>,
}

impl Connection for FakeConnection {
    fn call(&self, command: Cmd) -> impl Future<Output = RedisResult<Value>> + Send + 'static {
        self.calls.fetch_add(1, Ordering::Relaxed);
        let mut reply = Some(match self.probing.load(Ordering::Relaxed) {
            true => self.syntax.probe_reply(&command),
            false => RedisResult::clone(&self.reply),
        });
        let mut in_flight = true;
        // The reply comes at the second poll. An error at the first one would mean that the command was never sent.
        poll_fn(move |_| match mem::take(&mut in_flight) {
            true => Poll::Pending,
            false => reply.take().map_or(Poll::Pending, Poll::Ready),
        })
    }
}
