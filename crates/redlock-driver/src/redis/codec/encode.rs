//! Encodes a request in a given syntax.

use std::fmt::NumBuffer;

use super::packed::PackedPipeline;
use crate::request::{Description, Request, Syntax};

/// Appends a request in one of the syntaxes of its description.
pub(crate) fn encode(request: &Request, syntax: Syntax, out: &mut PackedPipeline) {
    let key = request.key.as_bytes();
    let token = request.value();
    let token = token.as_ref().map(|token| token.as_bytes());
    let mut ttl_digits = NumBuffer::new();
    let ttl = request
        .ttl
        .map(|ttl| decimal(ttl.as_millis(), &mut ttl_digits));
    let replacement = request.replacement();
    let replacement = replacement.as_ref().map(|token| token.as_bytes());

    // The 0 says that no further words follow those in the array.
    match (syntax, token, ttl) {
        (Syntax::SetNx, Some(token), Some(ttl)) => {
            out.push([b"SET", key, token, b"NX", b"PX", ttl], 0);
        }
        (Syntax::SetIfEq, Some(token), Some(ttl)) => {
            let value = replacement.unwrap_or(token);
            out.push([b"SET", key, value, b"IFEQ", token, b"PX", ttl], 0);
        }
        (Syntax::DelIfEq, Some(token), _) => out.push([b"DELIFEQ", key, token], 0),
        (Syntax::DelEx, Some(token), _) => out.push([b"DELEX", key, b"IFEQ", token], 0),
        (Syntax::Get, ..) => out.push([b"GET", key], 0),
        (Syntax::Pttl, ..) => out.push([b"PTTL", key], 0),
        // `EVAL` and `EVALSHA` are left: a request has all words that its plain commands need.
        (_, token, ttl) => encode_script(request, syntax, token, ttl, replacement, out),
    }
}

/// Appends a request as the call of its script. Each script expects those of the keys and arguments
/// below that its requests have, in this order.
///
/// The *proposal* is a fencing number for the counter in the *fence* key. The *replacement* is the
/// value that a delayed release leaves. The *ticket* is the token that a take-over replaces.
#[inline]
fn encode_script(
    request: &Request,
    syntax: Syntax,
    token: Option<&[u8]>,
    ttl: Option<&[u8]>,
    replacement: Option<&[u8]>,
    out: &mut PackedPipeline,
) {
    let details = request.details.as_deref();
    let keys = request.keys();
    let fence_key = details.and_then(|details| details.fence.as_ref());

    let proposal = details.and_then(|details| details.extras.proposal);
    let mut proposal_digits = NumBuffer::new();
    let proposal = proposal.map(|number| decimal(number, &mut proposal_digits));
    let ticket = request.ticket().map(|token| token.to_hex());
    let ticket = ticket.as_ref().map(|token| token.as_bytes());
    let other_token = replacement.or(ticket);
    let of_lease = [token, ttl, proposal, other_token];
    let further = request.arguments();

    let key_count = keys.len() + usize::from(fence_key.is_some());
    let argument_count = of_lease.iter().flatten().count() + further.len();
    begin_script(
        request.description,
        syntax,
        [key_count, argument_count],
        out,
    );

    for key in keys.iter().chain(fence_key) {
        out.word(key.as_bytes());
    }
    for argument in of_lease.iter().flatten() {
        out.word(argument);
    }
    for argument in further {
        out.word(argument);
    }
}

/// Appends one call of a queue's script, with the keys of `first` and the arguments of all
/// requests.
pub(super) fn encode_joined<'a>(
    first: &'a Request,
    others: impl Iterator<Item = &'a Request> + Clone,
    syntax: Syntax,
    out: &mut PackedPipeline,
) {
    let keys = first.keys();
    let all = std::iter::once(first).chain(others);
    // A request has a `value()` exactly if it has a token.
    let arguments_of = |it: &Request| {
        usize::from(it.token.is_some()) + usize::from(it.ttl.is_some()) + it.arguments().len()
    };
    let argument_count = all.clone().map(arguments_of).sum();
    begin_script(first.description, syntax, [keys.len(), argument_count], out);

    for key in keys {
        out.word(key.as_bytes());
    }

    for request in all {
        if let Some(token) = request.value() {
            out.word(token.as_bytes());
        }
        if let Some(ttl) = request.ttl {
            out.word(decimal(ttl.as_millis(), &mut NumBuffer::new()));
        }
        for argument in request.arguments() {
            out.word(argument);
        }
    }
}

/// Appends the call of a script. The caller adds this many keys and arguments.
pub(crate) fn begin_script(
    description: &Description,
    syntax: Syntax,
    [keys, arguments]: [usize; 2],
    out: &mut PackedPipeline,
) {
    let (verb, script) = match syntax {
        Syntax::EvalSha => ("EVALSHA", description.digest()),
        _ => ("EVAL", description.script),
    };

    let mut digits = NumBuffer::new();
    let key_count = decimal(keys as u64, &mut digits);
    let first_words = [verb.as_bytes(), script.as_bytes(), key_count];
    out.push(first_words, keys + arguments);
}

/// Writes a number into `digits`, and returns it as a word.
fn decimal(number: u64, digits: &mut NumBuffer<u64>) -> &[u8] {
    number.format_into(digits).as_bytes()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use redlock_core::{Intent, Token, Ttl, script};

    use super::*;
    use crate::redis::testing::{command, delayed_release, packed_words};

    fn words(request: &Request, syntax: Syntax) -> Vec<String> {
        packed_words(|out| encode(request, syntax, out))
    }

    const TOKEN: &str = "0707070707070707070707070707070707070707";

    fn intents() -> [Intent; 4] {
        let token = Token::from_bytes([7; Token::LEN]);
        let ttl = Ttl::from_millis(1_500).unwrap();
        [
            Intent::SetNxPx { token, ttl },
            Intent::FencedAcquire {
                fence: Arc::from("f"),
                token,
                ttl,
            },
            Intent::CompareAndDelete { token },
            Intent::CompareAndPexpire { token, ttl },
        ]
    }

    #[test]
    fn plain_acquire_is_one_set() {
        let [set, ..] = intents();
        let set = command(set, 0);
        assert_eq!(
            words(&set, Syntax::SetNx),
            ["SET", "k", TOKEN, "NX", "PX", "1500"]
        );
    }

    #[test]
    fn scripts_are_sent_in_full_or_by_their_digests() {
        let [set, fenced, delete, extend] = intents();
        let first = words(&command(set, 0), Syntax::Eval);
        assert_eq!(first, ["EVAL", script::SET_NX_PX, "1", "k", TOKEN, "1500"]);
        let table: [(Intent, &str, &[&str]); 3] = [
            (
                fenced,
                script::FENCED_ACQUIRE,
                &["2", "k", "f", TOKEN, "1500"],
            ),
            (delete, script::COMPARE_AND_DELETE, &["1", "k", TOKEN]),
            (
                extend,
                script::COMPARE_AND_PEXPIRE,
                &["1", "k", TOKEN, "1500"],
            ),
        ];
        for (intent, text, rest) in table {
            let command = command(intent, 0);
            let digest = redis::Script::new(text).get_hash().to_owned();
            assert_eq!(
                words(&command, Syntax::EvalSha),
                [&["EVALSHA", &digest], rest].concat()
            );
            assert_eq!(
                words(&command, Syntax::Eval),
                [&["EVAL", text], rest].concat()
            );
        }
    }

    #[test]
    fn compare_commands_have_the_token() {
        let [_, _, delete, extend] = intents().map(|intent| command(intent, 0));
        let table: [(&Request, Syntax, &[&str]); 3] = [
            (&delete, Syntax::DelIfEq, &["DELIFEQ", "k", TOKEN]),
            (&delete, Syntax::DelEx, &["DELEX", "k", "IFEQ", TOKEN]),
            // It sets the same value, so that only the time to live changes.
            (
                &extend,
                Syntax::SetIfEq,
                &["SET", "k", TOKEN, "IFEQ", TOKEN, "PX", "1500"],
            ),
        ];
        for (command, syntax, expected) in table {
            assert_eq!(words(command, syntax), expected);
        }
    }

    #[test]
    fn delayed_release_stores_the_replacement() {
        let release = delayed_release(7, 0, 1_500);
        let replacement = "ff".repeat(Token::LEN);
        let script = [
            "EVAL",
            script::DELAYED_RELEASE,
            "1",
            "k",
            TOKEN,
            "1500",
            &replacement,
        ];
        assert_eq!(words(&release, Syntax::Eval), script);
        assert_eq!(
            words(&release, Syntax::SetIfEq),
            ["SET", "k", &replacement, "IFEQ", TOKEN, "PX", "1500"]
        );
    }
}
