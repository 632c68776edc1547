use redlock_core::Token;

use super::*;
use crate::redis::testing::{delete, set, words};
use crate::request::{Request, RequestId};

/// `+3` acquires the third key, `-3` deletes it, with the token of that number.
fn batch(commands: &[i32]) -> Vec<Entry<()>> {
    let entry = |number: &i32| {
        let request = if *number > 0 { set } else { delete }(number.unsigned_abs() as u8, 100);
        Entry::new(
            RequestId(0),
            Request {
                key: format!("key:{}", number.abs()).into(),
                ..request
            },
            None,
        )
    };
    commands.iter().map(entry).collect()
}

/// The commands that are sent, by the same numbers. Joined deletes are in one list.
fn sent(batch: &mut [Entry<()>], may_join: bool) -> Vec<Vec<i32>> {
    let mut capabilities = Capabilities::default();
    capabilities.learn(&DELETE, Syntax::Eval, &Ok(Reply::Int(1)), None);
    let read = |cmd: &redis::Cmd| {
        let words = words(cmd);
        let number = |key: &String| key.strip_prefix("key:").unwrap().parse::<i32>().unwrap();
        if words[0] == "SET" {
            return vec![number(&words[1])];
        }
        let count: usize = words[2].parse().unwrap();
        let (keys, tokens) = words[3..].split_at(count);
        for (key, token) in keys.iter().zip(tokens) {
            assert_eq!(*token, format!("{:02x}", number(key)).repeat(Token::LEN));
        }
        assert_eq!(tokens.len(), count);
        keys.iter().map(|key| -number(key)).collect()
    };
    pack(batch, &mut capabilities, may_join)
        .to_pipeline()
        .cmd_iter()
        .map(read)
        .collect()
}

#[test]
fn deletes_are_joined_where_order_allows() {
    let table: [(&[i32], &[&[i32]]); 6] = [
        (&[-1, -2, -3, -4], &[&[-1, -2, -3, -4]]),
        (
            &[-1, 5, -2, 6, -3, -4, 7],
            &[&[5], &[6], &[7], &[-1, -2, -3, -4]],
        ),
        // Not before the acquire with the same token.
        (&[-1, -2, 5, -3, -5], &[&[5], &[-1, -2, -3, -5]]),
        // Not behind the next acquire of the key.
        (&[-1, -2, -3, -4, 1, -5], &[&[-1, -2, -3, -4], &[1], &[-5]]),
        (&[-1, -2, 2, -3, -4], &[&[-1], &[-2], &[2], &[-3], &[-4]]),
        (
            &[-1, 1, -1, 1, -1, -2, -3, -4],
            &[&[-1], &[1], &[-1], &[1], &[-1, -2, -3, -4]],
        ),
    ];
    for (commands, expected) in table {
        assert_eq!(sent(&mut batch(commands), true), expected, "{commands:?}");
    }
    let many: Vec<_> = (1..=98).map(|number| -number).collect();
    let lengths: Vec<_> = sent(&mut batch(&many), true).iter().map(Vec::len).collect();
    assert_eq!(lengths, [32, 32, 32, 1, 1]);
}

#[test]
fn few_deletes_and_rejected_scripts_are_sent_one_by_one() {
    assert_eq!(sent(&mut batch(&[-1, 2, -3]), true), [[-1], [2], [-3]]);
    assert_eq!(
        sent(&mut batch(&[-1, -2, -3, -4]), false),
        [[-1], [-2], [-3], [-4]]
    );
}

/// Random batches: commands on one key keep their order, and each command gets its own reply.
#[test]
fn commands_on_one_key_keep_their_order_and_get_their_replies() {
    let mut state = 7_u64;
    let mut random = |below: u64| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 33) % below
    };
    for _ in 0..2_000 {
        let keys = 1 + random(20);
        let length = 1 + random(60);
        let commands: Vec<_> = (0..length)
            .map(|_| (1 + random(keys) as i32) * if random(3) == 0 { 1 } else { -1 })
            .collect();
        let mut batch = batch(&commands);
        let sent = sent(&mut batch, true);
        let of = |key: i32, all: &[i32]| -> Vec<_> {
            all.iter()
                .copied()
                .filter(|number| number.abs() == key)
                .collect()
        };
        for key in 1..=keys as i32 {
            assert_eq!(of(key, &sent.concat()), of(key, &commands), "{commands:?}");
        }
        for (entry, number) in batch.iter().zip(&commands) {
            let command = &sent[usize::from(entry.place.command)];
            let alone = JoinedPlace { index: 0, count: 1 };
            let JoinedPlace { index, count } = entry.place.joined.unwrap_or(alone);
            assert_eq!(
                (command[usize::from(index)], command.len()),
                (*number, count.into()),
                "{commands:?}"
            );
        }
    }
}

#[test]
fn only_a_deleted_key_is_believed_of_a_joined_reply() {
    for (line, again, joins_on) in [
        (":4\r\n", None, true),
        ("*4\r\n:0\r\n:1\r\n:0\r\n:0\r\n", None, true),
        ("*4\r\n:1\r\n:0\r\n:1\r\n:1\r\n", Some(NOT_EXECUTED), true),
        (
            "*4\r\n:1\r\n-WRONGTYPE no\r\n:1\r\n:1\r\n",
            Some(NOT_EXECUTED),
            true,
        ),
        ("-NOSCRIPT No matching script\r\n", Some(NOT_EXECUTED), true),
        (
            "-CROSSSLOT Keys in request don't hash\r\n",
            Some(NOT_EXECUTED),
            false,
        ),
        (
            "-NOPERM no permissions to access a key\r\n",
            Some(NOT_EXECUTED),
            false,
        ),
        (
            "-BUSY Redis is busy running a script\r\n",
            Some(NOT_EXECUTED),
            true,
        ),
        (
            "-ERR all keys must map to the same shard\r\n",
            Some(UNEXPECTED),
            false,
        ),
        ("*3\r\n:1\r\n:1\r\n:1\r\n", Some(UNEXPECTED), false),
        ("+OK\r\n", Some(UNEXPECTED), false),
        (":1\r\n", Some(UNEXPECTED), false),
    ] {
        let reply = crate::redis::codec::reply(redis::parse_redis_value(line.as_bytes()).unwrap());
        let mut may_join = true;
        let next = read(
            &mut batch(&[-1])[0],
            JoinedPlace { index: 1, count: 4 },
            Ok(reply),
            &mut Capabilities::default(),
            &mut may_join,
        );
        assert_eq!(
            (next, may_join),
            (
                again.map_or(Next::Done(Ok(Reply::Int(1))), Next::Again),
                joins_on
            ),
            "{line}"
        );
    }
}
