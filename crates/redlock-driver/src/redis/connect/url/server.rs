//! Parses the addresses of servers, and names servers without credentials.

use std::net::Ipv6Addr;
use std::sync::Arc;

use redis::io::tcp::TcpSettings;
use redis::{Client, ConnectionAddr, RedisConnectionInfo, RedisResult};
use redlock_core::{ConfigError, printable};

use super::options::{SOCKET_LOGIN, refusal, split};

/// Returns the name of the server that a client connects to: `host:port` or `unix:path`, in one
/// spelling and without user, password and database. Two clients with the same name reach the same
/// server, so they must not count as two nodes. Clients with different names may also reach the
/// same server, because a host can have several names.
#[must_use]
pub(crate) fn node_name(client: &Client) -> Arc<str> {
    let address = client.get_connection_info().addr();
    let name = match address {
        ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
            match host.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
                Ok(host) => format!("[{host}]:{port}"),
                Err(_) => format!("{}:{port}", host.to_ascii_lowercase()),
            }
        }
        ConnectionAddr::Unix(path) => format!("unix:{}", path.display()),
        // Later variants of the `redis` crate, which print only their address.
        other => other.to_string(),
    };
    printable(&name).into()
}

/// Makes a client for a URL such as `redis://user:password@host:port/database`, `rediss://...` for
/// TLS, or `redis+unix:///path`. Small packets are sent at once (`TCP_NODELAY`). Does no I/O.
///
/// # Errors
/// [`ConfigError::InvalidNode`] if the URL cannot be used. It names the host only if it is certain
/// which part is the host, and never shows a part that may be a credential.
pub(crate) fn parse_url(url: &str) -> Result<Client, ConfigError> {
    let invalid = |reason: &str| {
        // In a list, the next URL looks like a fault in the password or the database of the first.
        let reason = if is_list(url) { SEVERAL_HOSTS } else { reason };
        ConfigError::InvalidNode {
            node: redacted(url).into(),
            reason: reason.into(),
        }
    };

    if is_socket_of_other_client(url) {
        return Err(invalid(&format!(
            "for a Unix socket, write redis+unix:///PATH, and for a login add {SOCKET_LOGIN}"
        )));
    }

    let lower_case = url.trim_start().to_ascii_lowercase();
    let has_scheme = |scheme| lower_case.starts_with(&format!("{scheme}:"));
    if !SCHEMES.iter().any(has_scheme) {
        return Err(invalid(
            "not a Redis URL: it must begin with redis://, rediss:// or redis+unix://",
        ));
    }
    if has_delimiter_in_credentials(url) {
        return Err(invalid(DELIMITER));
    }
    if has_several_hosts(url) {
        return Err(invalid(SEVERAL_HOSTS));
    }

    let client = Client::open(url).map_err(|error| match fixed_part(&error.to_string()) {
        text if text.contains("the feature is not enabled") => invalid(
            "TLS needs the feature `rustls` of your adapter, as in features = [\"rustls\"] for redlock-tokio",
        ),
        text => invalid(text),
    })?;
    if let Some(reason) = refusal(url, client.get_connection_info()) {
        return Err(invalid(&reason));
    }

    let info = client
        .get_connection_info()
        .clone()
        .set_tcp_settings(TcpSettings::default().set_nodelay(true));
    Client::open(info).map_err(|error| invalid(fixed_part(&error.to_string())))
}

/// Returns a client with the same settings for another server.
pub(crate) fn client_at(client: &Client, host: String, port: u16) -> RedisResult<Client> {
    let info = client.get_connection_info().clone();
    let address = match info.addr() {
        ConnectionAddr::TcpTls {
            insecure,
            tls_params,
            ..
        } => ConnectionAddr::TcpTls {
            host,
            port,
            insecure: *insecure,
            tls_params: tls_params.clone(),
        },
        _ => ConnectionAddr::Tcp(host, port),
    };
    Client::open(info.set_addr(address))
}

/// Returns the login, the database and the protocol of a client.
pub(crate) fn settings_of(client: &Client) -> &RedisConnectionInfo {
    client.get_connection_info().redis_settings()
}

/// Returns a client for the same server with these settings.
pub(crate) fn with_settings(client: &Client, settings: RedisConnectionInfo) -> RedisResult<Client> {
    let info = client.get_connection_info().clone();
    Client::open(info.set_redis_settings(settings))
}

/// Returns the same client with these certificates.
#[cfg(feature = "certificates")]
pub(crate) fn with_certificates(
    client: &Client,
    certificates: &redis::TlsCertificates,
) -> Result<Client, ConfigError> {
    let info = client.get_connection_info().clone();
    let error = match Client::build_with_tls(info, certificates.clone()) {
        Ok(client) => return Ok(client),
        Err(error) => error,
    };

    let text = error.to_string();
    let reason = if is_tls(client) {
        // The details behind the colon may quote a line of the key.
        fixed_part(&text).split(':').next().unwrap_or_default()
    } else {
        "certificates need TLS: write rediss instead of redis at the start"
    };
    Err(ConfigError::InvalidNode {
        node: (*node_name(client)).into(),
        reason: reason.into(),
    })
}

pub(crate) fn is_tls(client: &Client) -> bool {
    matches!(
        client.get_connection_info().addr(),
        ConnectionAddr::TcpTls { .. }
    )
}

/// Checks whether a connection to the server of `client` can be tried.
///
/// # Errors
/// [`ConfigError::InvalidNode`] for TLS if no crypto provider was installed for rustls. Without
/// one, rustls panics at the first connection, unless it was built with exactly one provider. We do
/// not rely on that.
pub(crate) fn usable(client: &Client) -> Result<(), ConfigError> {
    #[cfg(feature = "rustls")]
    if is_tls(client) && rustls::crypto::CryptoProvider::get_default().is_none() {
        let reason = "TLS needs a crypto provider: before this, call \
                      rustls::crypto::aws_lc_rs::default_provider().install_default()";
        return Err(ConfigError::InvalidNode {
            node: (*node_name(client)).into(),
            reason: reason.into(),
        });
    }
    let _ = client;
    Ok(())
}

/// Returns whether a user name or password contains a character that ends the host of a URL. What
/// stands before it can look like a host: `redis://:p@ss#word@host` would send `p` to the host
/// `ss`.
pub(super) fn has_delimiter_in_credentials(url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else {
        return false;
    };
    // Unix sockets have their credentials in the query.
    !scheme.to_ascii_lowercase().ends_with("unix")
        && rest
            .find(['/', '?', '#'])
            .is_some_and(|end| rest[end..].contains('@'))
}

/// Returns whether a URL names a Unix socket in a way that the `redis` crate does not read, or
/// reads without its login.
fn is_socket_of_other_client(url: &str) -> bool {
    let (address, _query) = split(url.trim(), '?');
    let Some((scheme, rest)) = address.split_once("://") else {
        return false;
    };
    let scheme = scheme.to_ascii_lowercase();
    let (authority, path) = split(rest, '/');

    if scheme.ends_with("socket") {
        return true;
    }
    if scheme.ends_with("unix") {
        return authority.contains('@');
    }

    // `redis:///3` has a database and no path, and `redis://:a@/b@host` has a password with a slash.
    let lacks_host = authority.is_empty() || authority.ends_with('@');
    let is_path = path.contains(char::is_alphabetic) && !path.contains('@');
    SCHEMES.contains(&&*scheme) && lacks_host && is_path
}

/// Returns whether a further URL follows the first, behind a comma or white space.
fn is_list(url: &str) -> bool {
    let is_separator = |letter: char| letter == ',' || letter.is_whitespace();
    let further_parts = url.trim().split(is_separator).skip(1);

    further_parts
        .filter_map(|part| part.split_once("://"))
        .any(|(scheme, _)| SCHEMES.contains(&&*scheme.to_ascii_lowercase()))
}

fn has_several_hosts(url: &str) -> bool {
    // A socket has no host, and its path may have commas.
    let (scheme, _) = split(url, ':');
    if scheme.to_ascii_lowercase().ends_with("unix") {
        return false;
    }

    let authority = url.split(['/', '?', '#']).nth(2);
    authority
        .and_then(|authority| authority.rsplit('@').next())
        .is_some_and(|hosts| hosts.contains(','))
}

/// Returns the fixed first part of an error's text. The rest is its kind and details, which may
/// quote the URL.
pub(crate) fn fixed_part(text: &str) -> &str {
    text.split(" - ").next().unwrap_or_default()
}

/// Returns the parts of a URL that can be shown, even if the URL is invalid: the scheme, and the
/// host and port or the path if it is clear where they are.
fn redacted(url: &str) -> String {
    let url = url.trim();
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let scheme = SCHEMES
        .iter()
        .find(|known| scheme.eq_ignore_ascii_case(known));
    let shown = scheme.map_or_else(String::new, |scheme| format!("{scheme}://"));

    let query_start = rest.find(['?', '#']).unwrap_or(rest.len());
    let (plain, query) = rest.split_at(query_start);
    if query.contains('@') {
        // Either a password with `?` or `#`, or a query that has a password with `@`.
        return shown + HIDDEN;
    }

    // The login is cut off, and the path too, unless that is the address of a Unix socket.
    let address = plain.rsplit_once('@').map_or(plain, |(_, address)| address);
    if scheme.is_some_and(|scheme| scheme.ends_with("unix")) {
        return shown + address;
    }
    let (address, _path) = split(address, '/');

    if is_host_and_port(address) {
        shown + address
    } else {
        shown + HIDDEN
    }
}

/// Whether this is certainly a host, perhaps with a port, and not `user:password` without a host.
pub(super) fn is_host_and_port(address: &str) -> bool {
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, port),
        _ => (address, ""),
    };

    let literal = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    let host_is_plain = match literal {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => host
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_')),
    };
    let port_is_plain = port.len() <= 5 && port.bytes().all(|byte| byte.is_ascii_digit());

    !host.is_empty() && host_is_plain && port_is_plain
}

pub(super) const HIDDEN: &str = "(address withheld)";

pub(super) const DELIMITER: &str =
    "user and password must not have / ? or # in a URL: write %2F, %3F, %23";

const SEVERAL_HOSTS: &str = "this URL takes one host: for several, write redis+cluster://HOSTS or \
    redis+sentinel://HOSTS/NAME, or give Manager::redlock one URL for each independent server";

/// The schemes that the `redis` crate accepts.
const SCHEMES: [&str; 7] = [
    "redis",
    "rediss",
    "valkey",
    "valkeys",
    "redis+unix",
    "valkey+unix",
    "unix",
];

#[cfg(test)]
mod tests {
    use super::*;

    fn name(url: &str) -> String {
        node_name(&parse_url(url).unwrap()).to_string()
    }

    #[test]
    fn one_server_has_one_name() {
        for (url, expected) in [
            ("redis://127.0.0.1:6381", "127.0.0.1:6381"),
            ("redis://127.0.0.1", "127.0.0.1:6379"),
            ("valkey://127.0.0.1/", "127.0.0.1:6379"),
            (
                "redis://user:hunter2@127.0.0.1/3?protocol=resp3",
                "127.0.0.1:6379",
            ),
            (
                "redis://:hunter2@Redis-A.Example:7000",
                "redis-a.example:7000",
            ),
            ("redis://[::1]:6379", "[::1]:6379"),
            ("redis://[0:0:0:0:0:0:0:1]", "[::1]:6379"),
            #[cfg(unix)]
            (
                "redis+unix:///run/redis.sock?pass=hunter2&db=1",
                "unix:/run/redis.sock",
            ),
            #[cfg(unix)]
            ("unix:///run/redis.sock", "unix:/run/redis.sock"),
        ] {
            assert_eq!(name(url), expected, "{url}");
        }
        let by_hand = Client::open(("::1", 6379)).unwrap();
        assert_eq!(&*node_name(&by_hand), "[::1]:6379");
    }

    #[test]
    fn parsed_client_has_nodelay_and_the_settings_of_the_url() {
        let client = parse_url("redis://user:hunter2@127.0.0.1/3?protocol=resp3").unwrap();
        let info = client.get_connection_info();
        assert!(info.tcp_settings().nodelay());
        let redis = info.redis_settings();
        assert_eq!(
            (redis.username(), redis.password(), redis.db()),
            (Some("user"), Some("hunter2"), 3)
        );
        assert_eq!(redis.protocol(), redis::ProtocolVersion::RESP3);
    }

    /// The feature also enables TLS in the `redis` crate.
    #[cfg(not(feature = "rustls"))]
    #[test]
    fn tls_without_the_feature_is_refused() {
        let error = parse_url("rediss://:hunter2@redis-a:6380")
            .unwrap_err()
            .to_string();
        assert!(error.contains("rediss://redis-a:6380"), "{error}");
        assert!(error.contains("TLS"), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }

    #[test]
    fn list_of_servers_is_refused_with_each_way_to_name_several() {
        for list in [
            "redis://a,redis://b,redis://c",
            "redis://a,b,c",
            "redis://a:6379, redis://b:6379, redis://c:6379",
            "redis://a redis://b REDIS://c",
            "redis://a/1,redis://b/1,redis://c/1",
            "redis://u:hunter2@a,redis://u:hunter2@b,redis://u:hunter2@c",
            "redis://a?protocol=resp3,redis://b?protocol=resp3",
        ] {
            let error = parse_url(list).unwrap_err().to_string();
            for way in ["Manager::redlock", "redis+cluster://", "redis+sentinel://"] {
                assert!(error.contains(way), "{list}: {error}");
            }
            assert!(!error.contains("hunter2"), "{list}: {error}");
        }
    }

    #[test]
    fn invalid_url_is_shown_without_credentials() {
        let not_redis = "not a Redis URL: it must begin with redis://, rediss:// or redis+unix://";
        let delimiter = "user and password must not have / ? or # in a URL: write %2F, %3F, %23";
        let table = [
            ("http://user:hunter2@host:80/x", "host:80", not_redis),
            ("user:hunter2@host:6379", "host:6379", not_redis),
            ("host", "host", not_redis),
            ("user:hunter2", "(address withheld)", not_redis),
            ("hunter2@redis://host", "host", not_redis),
            (
                "redis://user:hunter2@host:port",
                "redis://(address withheld)",
                "Redis URL did not parse",
            ),
            (
                "redis://user:hunter2@host:99999",
                "redis://host:99999",
                "Redis URL did not parse",
            ),
            (
                "redis://user:hunter2",
                "redis://(address withheld)",
                "Redis URL did not parse",
            ),
            (
                "redis://:hunter2@",
                "redis://(address withheld)",
                "Redis URL did not parse",
            ),
            (
                "redis://user:hunt/er2@host:6379",
                "redis://host:6379",
                delimiter,
            ),
            (
                "redis://user:hunt?er2@host:6379",
                "redis://(address withheld)",
                delimiter,
            ),
            (
                "redis://user:hunt#er2@host:6379",
                "redis://(address withheld)",
                delimiter,
            ),
            (
                "redis://:hunt@er2#x@host",
                "redis://(address withheld)",
                delimiter,
            ),
            (
                "redis://user:hunter2@host/x",
                "redis://host",
                "Invalid database number",
            ),
            (
                "redis://user:hunter2@host?protocol=9",
                "redis://host",
                "Invalid protocol version",
            ),
            (
                "redis://:hunter2@0.0.0.0",
                "redis://0.0.0.0",
                "Cannot connect to a wildcard address (0.0.0.0 or ::)",
            ),
            (
                "redis://:hunter2@[::1",
                "redis://(address withheld)",
                "Redis URL did not parse",
            ),
            #[cfg(unix)]
            (
                "unix:///s?db=x&pass=hunter2",
                "unix:///s",
                "Invalid database number",
            ),
            #[cfg(unix)]
            (
                "unix:///s?db=x&pass=hunter2@",
                "unix://(address withheld)",
                "Invalid database number",
            ),
        ];
        for (url, expected, because) in table {
            let error = parse_url(url).unwrap_err();
            let ConfigError::InvalidNode { node, reason } = &error else {
                panic!("{url}: {error}")
            };
            assert_eq!((&**node, &**reason), (expected, because), "{url}");
            assert!(
                !format!("{error} {error:?}").contains("er2"),
                "{url}: {error}"
            );
        }
    }
}
