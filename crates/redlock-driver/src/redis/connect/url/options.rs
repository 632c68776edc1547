//! Reads the options of a URL, and finds those that ask for something which does not happen.
//!
//! Such options are refused and not honoured. Programs with an earlier version of this library ignore `?db=3`, so
//! they and this one would lock in different databases.

use redis::{ConnectionAddr, ConnectionInfo};

/// Returns the options of a URL. Their names are in lower case and without `_` and `-`.
pub(super) fn options(url: &str) -> impl Iterator<Item = (String, String)> {
    let query = split(split(url.trim(), '#').0, '?').1;
    query
        .split('&')
        .filter(|option| !option.is_empty())
        .map(|option| {
            let (name, value) = split(option, '=');
            (
                decode(name).to_ascii_lowercase().replace(['_', '-'], ""),
                decode(value),
            )
        })
}

/// Returns why an option of `url` is refused. `info` is what the URL was parsed to.
pub(super) fn refusal(url: &str, info: &ConnectionInfo) -> Option<String> {
    let settings = info.redis_settings();
    let is_socket = matches!(info.addr(), ConnectionAddr::Unix(_));
    let is_tls = matches!(info.addr(), ConnectionAddr::TcpTls { .. });
    options(url).find_map(|(name, value)| {
        let is_off = OFF.contains(&&*value.to_ascii_lowercase());
        let login = if is_socket {
            "?user=USER&pass=PASSWORD"
        } else {
            "USER:PASSWORD@ before the host"
        };
        let (subject, spelling) = match &*name {
            name if TLS.contains(&name) && !is_tls && !is_off => (
                "TLS",
                "rediss instead of redis at the start, with a host and a port".to_owned(),
            ),
            _ if value.is_empty() => return None,
            "db" | "database" | "dbindex" if value.parse() != Ok(settings.db()) => {
                let number = value
                    .parse::<u16>()
                    .map_or_else(|_| "NUMBER".to_owned(), |it| it.to_string());
                let spelling = if is_socket {
                    format!("?db={number}")
                } else {
                    format!("/{number} before the options")
                };
                ("another database", spelling)
            }
            "user" | "username" if settings.username().is_none() && value != "default" => {
                ("a user", login.to_owned())
            }
            "pass" | "password" if settings.password().is_none() => {
                ("a password", login.to_owned())
            }
            _ => return None,
        };
        Some(format!(
            "an option of the URL asks for {subject} and has no effect: write {spelling}"
        ))
    })
}

/// Whether an option of `url` is a password, even if the URL cannot be used.
pub(crate) fn has_password_option(url: &str) -> bool {
    options(url)
        .any(|(name, value)| (name == "pass" || name.ends_with("password")) && !value.is_empty())
}

/// Splits a text at the first `delimiter`. Without one, the second part is empty.
pub(super) fn split(text: &str, delimiter: char) -> (&str, &str) {
    text.split_once(delimiter).unwrap_or((text, ""))
}

/// Decodes percent notation.
pub(super) fn decode(text: &str) -> String {
    let query = text
        .replace('+', "%2B")
        .replace('&', "%26")
        .replace('#', "%23");
    let url = redis::parse_redis_url(&format!("redis://any?text={query}"));
    url.and_then(|url| Some(url.query_pairs().next()?.1.into_owned()))
        .unwrap_or_default()
}

/// The options with which other clients turn on TLS or set it up.
const TLS: [&str; 10] = [
    "ssl",
    "tls",
    "usessl",
    "usetls",
    "secure",
    "sslmode",
    "sslcertreqs",
    "sslcacerts",
    "sslcertfile",
    "sslkeyfile",
];

const OFF: [&str; 8] = [
    "false",
    "0",
    "no",
    "off",
    "none",
    "cert_none",
    "disable",
    "disabled",
];
