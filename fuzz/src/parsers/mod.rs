//! Gives the same bytes to each parser of text from outside.

mod cluster;
mod offline;

use redis::Value;
use redlock_core::{HolderInfo, StoredValue, Ticket, Token, printable};
use redlock_driver::{Address, Holder, IntoNode as _};

use self::offline::Offline;

/// Reads `data` as a URL, as the value of a key, as a ticket, and as a reply of a member of a cluster. Opens no socket.
///
/// # Panics
/// If a parser panics, or if one of these does not hold:
///
/// - The name of a node and the error for a URL have no control character, and never show the password.
/// - A value with a label reads as it was written. The text of a holder has no control character.
/// - A ticket is accepted exactly if it has the documented form, and prints as that.
/// - The primaries of a cluster are printable addresses, each with the port of a primary in the reply.
/// - A command that is redirected again and again ends.
pub fn parsers(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    url(&text);
    value(data, &text);
    ticket(&text);
    if let Ok(reply) = redis::parse_redis_value(data) {
        cluster::check(&reply);
    }
}

fn url(text: &str) {
    const PASSWORD: &str = "hunter2";
    let shown = |url: &str| {
        let shown = match Address::from(url).into_node(&Offline::new(Value::Nil)) {
            Ok(node) => node.name().to_string(),
            Err(error) => error.to_string(),
        };
        assert_eq!(printable(&shown), shown, "{url:?}");
        shown
    };
    shown(text);
    // The credentials of a Unix socket are options, and what stands before an `@` is a part of its path.
    let Some((scheme, rest)) = text.split_once("://") else {
        return;
    };
    let is_tcp = [
        "redis",
        "rediss",
        "valkey",
        "redis+cluster",
        "redis+sentinel",
    ]
    .contains(&scheme);
    if is_tcp && !shown(text).contains(PASSWORD) && !rest.to_ascii_lowercase().contains(PASSWORD) {
        // In the second URL, the input is the rest of a password that was not encoded.
        for url in [
            format!("{scheme}://user:{PASSWORD}@{rest}"),
            format!("{scheme}://:{PASSWORD}{rest}@host"),
        ] {
            let shown = shown(&url);
            assert!(!shown.contains(PASSWORD), "{url:?} is shown as {shown}");
        }
    }
}

fn value(data: &[u8], text: &str) {
    let shown = Holder::from_value(data).to_string();
    assert_eq!(printable(&shown), shown);
    let read = HolderInfo::parse(data).map(|(holder, _)| holder);
    let labelled = HolderInfo {
        since_millis: 1,
        pid: 2,
        host: "host".into(),
        label: text.into(),
    };
    let token = Token::from_bytes([0xab; Token::LEN]);
    for holder in read
        .into_iter()
        .chain((text.len() <= 256).then_some(labelled))
    {
        let values = [
            StoredValue::held(token, Some(&holder)),
            StoredValue::released(token, Some(&holder)),
        ];
        let read_again = values.map(|value| HolderInfo::parse(value.as_bytes()));
        assert_eq!(
            read_again,
            [Some((holder.clone(), false)), Some((holder, true))]
        );
    }
}

fn ticket(text: &str) {
    let plain = text.trim().to_ascii_lowercase();
    let is_token =
        |digits: &str| digits.len() == 40 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let expected = plain
        .strip_prefix("ticket-")
        .is_some_and(is_token)
        .then_some(plain);
    assert_eq!(
        text.parse::<Ticket>().ok().map(|ticket| ticket.to_string()),
        expected
    );
}
