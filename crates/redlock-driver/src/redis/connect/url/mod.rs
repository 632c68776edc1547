//! Parses the URL of one server, of a primary with sentinels, or of a cluster. No error shows a
//! part that may be a credential.

mod options;
mod server;

use redis::Client;
use redlock_core::ConfigError;

pub(crate) use self::options::has_password_option;
use self::options::{decode, options, split};
pub(super) use self::server::client_at;
#[cfg(feature = "certificates")]
pub(crate) use self::server::with_certificates;
use self::server::{DELIMITER, HIDDEN, has_delimiter_in_credentials, is_host_and_port, parse_url};
pub(crate) use self::server::{fixed_part, is_tls, node_name, settings_of, usable, with_settings};

/// What a URL names.
pub(crate) enum Deployment {
    Server(Client),
    Sentinel {
        service: String,
        sentinels: Vec<Client>,
        /// Its host and port are not used.
        primary: Client,
    },
    /// Some members of a cluster.
    Cluster(Vec<Client>),
}

impl Deployment {
    /// Parses a URL. Does no I/O.
    pub(crate) fn parse(url: &str) -> Result<Self, ConfigError> {
        let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
        let scheme = scheme.to_ascii_lowercase();

        // A scheme such as `redis+cluster` names several hosts. Any other URL is of one server.
        let (plain, kind) = scheme.split_once(['+', '-']).unwrap_or_default();
        let is_tcp = matches!(plain, "redis" | "rediss" | "valkey" | "valkeys");
        let has_several_hosts = is_tcp && matches!(kind, "sentinel" | "cluster");
        if !has_several_hosts {
            return parse_url(url).map(Self::Server);
        }

        // An error shows the hosts only when it is certain that they have no part of a password.
        let invalid = |shown: &str, reason: Box<str>| ConfigError::InvalidNode {
            node: format!("{scheme}://{shown}").into(),
            reason,
        };
        if has_delimiter_in_credentials(url) {
            return Err(invalid(
                HIDDEN,
                format!("{DELIMITER}; in an option, write %40 for @").into(),
            ));
        }
        let parts = Parts::new(plain, rest).map_err(|reason| invalid(HIDDEN, reason))?;

        let deployment = if kind == "cluster" {
            parts.cluster()
        } else {
            parts.sentinel()
        };
        deployment.map_err(|reason| invalid(&parts.hosts.join(","), reason))
    }

    /// Returns the client with the settings for the servers that have the keys.
    pub(crate) fn primary(&self) -> Option<&Client> {
        match self {
            Self::Server(client)
            | Self::Sentinel {
                primary: client, ..
            } => Some(client),
            Self::Cluster(members) => members.first(),
        }
    }
}

/// The parts of a URL with several hosts. The `redis` crate parses them as one URL for each host.
struct Parts<'a> {
    scheme: &'a str,
    /// With its `@`.
    login: &'a str,
    hosts: Vec<String>,
    path: &'a str,
    query: &'a str,
    fragment: &'a str,
    options: Vec<(String, String)>,
}

impl<'a> Parts<'a> {
    /// Splits `rest`, which is the URL behind `://`. The error says how to write it.
    fn new(scheme: &'a str, rest: &'a str) -> Result<Self, Box<str>> {
        if rest.contains("://") {
            return Err("write the scheme once, and then the hosts: HOST:PORT,HOST:PORT".into());
        }

        let options: Vec<_> = options(rest).collect();
        let (rest, fragment) = split(rest, '#');
        let (rest, query) = split(rest, '?');
        let (authority, path) = split(rest, '/');
        let hosts_start = authority.rfind('@').map_or(0, |at| at + 1);
        let (login, hosts) = authority.split_at(hosts_start);

        // Further hosts may be given as options: `?node=HOST:PORT`.
        let more = options
            .iter()
            .filter(|(name, _)| name == "node")
            .map(|(_, host)| host.as_str());
        let hosts = hosts
            .split(',')
            .chain(more)
            .map(str::trim)
            .filter(|host| !host.is_empty());
        let hosts: Vec<_> = hosts.map(str::to_owned).collect();
        if hosts.is_empty() || !hosts.iter().all(|host| is_host_and_port(host)) {
            return Err(
                "write the hosts as HOST:PORT,HOST:PORT, and an IPv6 address in brackets".into(),
            );
        }

        Ok(Self {
            scheme,
            login,
            hosts,
            path: path.trim_matches('/'),
            query,
            fragment,
            options,
        })
    }

    fn cluster(&self) -> Result<Deployment, Box<str>> {
        // The database is not checked here, because only the servers know whether their cluster has
        // it.
        let members = self.hosts.iter().map(|host| self.server(host, self.path));
        members.collect::<Result<_, _>>().map(Deployment::Cluster)
    }

    /// Reads the parts as sentinels, the name of their primary, and the settings for that primary.
    fn sentinel(&self) -> Result<Deployment, Box<str>> {
        let (service, database) = match self.service_behind_path() {
            Some(service) => (service, self.path),
            None => {
                let (service, database) = split(self.path, '/');
                (decode(service), database)
            }
        };
        if service.is_empty() {
            return Err(
                "the name of the primary is missing: write it behind the hosts, such as /mymaster"
                    .into(),
            );
        }

        let sentinels = self.hosts.iter().map(|host| self.one_sentinel(host));
        Ok(Deployment::Sentinel {
            service,
            sentinels: sentinels.collect::<Result<_, _>>()?,
            // The sentinels will name the real host.
            primary: self.server("any", database)?,
        })
    }

    /// Returns the name of the primary if an option or the fragment has it, as in URLs for Lettuce
    /// and fred. The path then has only the database.
    fn service_behind_path(&self) -> Option<String> {
        if let Some(service) = self.option(&["sentinelmasterid", "sentinelservicename"]) {
            return Some(service.to_owned());
        }

        match self.fragment {
            "" | INSECURE => None,
            service => Some(decode(service)),
        }
    }

    /// Returns the client for one sentinel. Its login is from the options: the one before the hosts
    /// is the primary's.
    fn one_sentinel(&self, host: &str) -> Result<Client, Box<str>> {
        let host = host.trim_end_matches(':');
        // An IPv6 address without a port has colons too, and ends with its bracket.
        let has_port = host.contains(':') && !host.ends_with(']');
        let default_port = if has_port { "" } else { ":26379" };
        let client = self.client(&format!("{host}{default_port}"))?;

        let user = self.option(&["sentinelusername"]);
        let password = self.option(&["sentinelpassword"]);
        let settings = settings_of(&client).clone();
        let settings = match (user, password) {
            (Some(user), Some(password)) => settings.set_username(user).set_password(password),
            (Some(_), None) => return Err("sentinel_username needs sentinel_password".into()),
            (None, Some(password)) => settings.set_password(password),
            (None, None) => settings,
        };
        with_settings(&client, settings).map_err(|error| error.category().into())
    }

    fn server(&self, host: &str, database: &str) -> Result<Client, Box<str>> {
        self.client(&format!("{}{host}/{database}?{}", self.login, self.query))
    }

    fn client(&self, address: &str) -> Result<Client, Box<str>> {
        let fragment = if self.fragment == INSECURE {
            "#insecure"
        } else {
            ""
        };
        parse_url(&format!("{}://{address}{fragment}", self.scheme)).map_err(|error| match error {
            ConfigError::InvalidNode { reason, .. } => reason,
            error => error.to_string().into(),
        })
    }

    /// Returns the last value that is not empty, of the options with these names.
    fn option(&self, names: &[&str]) -> Option<&str> {
        let option = self
            .options
            .iter()
            .rfind(|(name, value)| names.contains(&&**name) && !value.is_empty());
        option.map(|(_, value)| &**value)
    }
}

/// The fragment with which the `redis` crate skips certificate verification, if it was built for
/// that.
const INSECURE: &str = "insecure";

#[cfg(test)]
mod tests {
    use super::server::node_name;
    use super::*;

    fn describe(url: &str) -> String {
        let one = |client: &Client| {
            let it = client.get_connection_info().redis_settings();
            let login = it
                .password()
                .map(|password| format!("{}:{password}@", it.username().unwrap_or("")));
            format!(
                "{}{}/{}",
                login.unwrap_or_default(),
                node_name(client),
                it.db()
            )
        };
        let all = |clients: &[Client]| clients.iter().map(one).collect::<Vec<_>>().join(" ");
        match Deployment::parse(url) {
            Ok(Deployment::Server(client)) => one(&client),
            Ok(Deployment::Cluster(members)) => format!("cluster {}", all(&members)),
            Ok(Deployment::Sentinel {
                service,
                sentinels,
                primary,
            }) => {
                format!("{service} {} by {}", one(&primary), all(&sentinels))
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn spellings_of_other_clients_are_understood() {
        for (url, expected) in [
            ("redis+cluster://a:1,b", "cluster a:1/0 b:6379/0"),
            (
                " Redis-Cluster://u:p,%40@a:1, [::1]:2,/0\n",
                "cluster u:p,@@a:1/0 u:p,@@[::1]:2/0",
            ),
            ("valkey+cluster://a:1/3?node=b:2", "cluster a:1/3 b:2/3"),
            (
                "redis+sentinel://a:1,b,[::1]/m",
                "m any:6379/0 by a:1/0 b:26379/0 [::1]:26379/0",
            ),
            (
                "redis+sentinel://u:p@a:1/m%2Fn+/3/",
                "m/n+ u:p@any:6379/3 by a:1/0",
            ),
            (
                "redis-sentinel://a:1/3?sentinelMasterId=m",
                "m any:6379/3 by a:1/0",
            ),
            ("redis-sentinel://a:1/3#m", "m any:6379/3 by a:1/0"),
            (
                "redis-sentinel://a:1?sentinelServiceName=m&sentinelPassword=s",
                "m any:6379/0 by :s@a:1/0",
            ),
            (
                "redis+sentinel://:p@a:1/m?sentinel_username=v&sentinel_password=s+%26",
                "m :p@any:6379/0 by v:s+&@a:1/0",
            ),
            (
                "redis://a/3?db=3&ssl=False&timeout=5s&client_name=x&password=",
                "a:6379/3",
            ),
            ("redis://u:p@a?auth[]=u&auth[]=p&password=p", "u:p@a:6379/0"),
            ("redis://:p@a?auth[]=default&auth[]=p", ":p@a:6379/0"),
            ("redis://a?virtual_host=/&auth_type=x", "a:6379/0"),
            #[cfg(unix)]
            ("unix:///s?db=3&user=u&pass=p", "u:p@unix:/s/3"),
            #[cfg(unix)]
            (
                "unix:///s@1?db=3&virtual_host=3&pass=a+b",
                ":a b@unix:/s@1/3",
            ),
        ] {
            assert_eq!(describe(url), expected, "{url}");
        }
    }

    #[test]
    fn refusal_names_the_right_spelling_and_no_password() {
        for (url, expected) in [
            ("redis://:hunter2@a?ssl=true", "write rediss instead"),
            ("redis://:hunter2@a?TLS", "write rediss instead"),
            (
                "redis+cluster://:hunter2@a,b?ssl_cert_reqs=required",
                "write rediss instead",
            ),
            ("redis://a?db=3", "write /3"),
            ("redis://a/3?database=0", "write /0"),
            ("redis+sentinel://a/m?db=3", "write /3"),
            #[cfg(unix)]
            ("unix:///s?database=3", "write ?db=3"),
            ("redis://a?password=hunter2", "USER:PASSWORD@"),
            #[cfg(unix)]
            ("unix:///s?password=hunter2", "pass=PASSWORD"),
            #[cfg(unix)]
            ("redis+unix:///s?virtual_host=3", "write ?db=3"),
            ("redis://a?virtual_host=/3", "write /3"),
            ("redis://a?defaultDatabase=3", "write /3"),
            ("redis://a?auth=hunter2", "USER:PASSWORD@"),
            ("redis://a?auth[]=u&auth[]=hunter2", "USER:PASSWORD@"),
            ("redis://a?auth%5Bpass%5D=hunter2", "USER:PASSWORD@"),
            ("redis://:other@a?password=hunter2", "USER:PASSWORD@"),
            ("redis+sentinel://a/m?auth=hunter2", "USER:PASSWORD@"),
            ("redis:///run/redis.sock", "write redis+unix:///PATH"),
            (
                "redis://hunter2@/run/redis.sock",
                "write redis+unix:///PATH",
            ),
            ("redis+socket://:hunter2@/s", "write redis+unix:///PATH"),
            (
                "redis-socket:///s?password=hunter2",
                "write redis+unix:///PATH",
            ),
            ("unix://:hunter2@/s", "pass=PASSWORD"),
            ("unix://:hunter2@localhost/s", "pass=PASSWORD"),
            ("redis://:hunter2@a:1,b:2", "redis+cluster://"),
            (
                "redis+cluster://:hunter2@a,b/x",
                "redis+cluster://a,b: Invalid database number",
            ),
            ("redis+cluster://a,b?db=3", "write /3"),
            ("redis+cluster://a,redis://b", "the scheme once"),
            ("redis+cluster://user:hunter2", "HOST:PORT,HOST:PORT"),
            ("redis+cluster://a:1;b:2", "HOST:PORT,HOST:PORT"),
            ("redis+cluster://", "HOST:PORT,HOST:PORT"),
            ("redis+cluster://:hunter2/x@a", "%2F"),
            ("redis+sentinel://a/m?sentinel_password=x@hunter2", "%40"),
            (
                "redis+sentinel://a/m?sentinel_username=u",
                "needs sentinel_password",
            ),
            ("redis+sentinel://:hunter2@a", "/mymaster"),
            ("redis+sentinel://:hunter2@a/m/x", "Invalid database number"),
        ] {
            let text = describe(url);
            assert!(text.contains(expected), "{url}: {text}");
            assert!(!text.contains("hunter2"), "{url}: {text}");
        }
    }
}
