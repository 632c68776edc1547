//! The password and the certificates of the clients, and the steps that replace them on Redis servers.

use std::future::ready;
use std::sync::{Arc, Mutex};

use redis::{ClientTlsConfig, FromRedisValue, TlsCertificates};
use redlock_tests::harness::{Server, ServerBuilder};
use redlock_tests::manual::acl_rules;
use redlock_tests::tls::{Authority, Identity};
use redlock_tokio::{Address, BasicAuth, credentials_fn};

use crate::form;
use crate::load::Load;

/// What clients read for each connection.
pub(crate) struct Access {
    password: Arc<Mutex<&'static str>>,
    tls: Option<Tls>,
    /// Servers have the settings of the short form in the long one too.
    is_quick: bool,
}

struct Tls {
    authorities: Authorities,
    client: Arc<Mutex<Identity>>,
}

/// The authority of the first certificates, and that of those that replace them.
///
/// Servers trust both at first. A server that no longer trusts the first shows that clients have left their old
/// certificates, without waiting for those to expire.
#[derive(Default)]
pub(crate) struct Authorities {
    pub(crate) old: Authority,
    pub(crate) new: Authority,
}

impl Authorities {
    pub(crate) fn both(&self) -> String {
        self.old.certificate() + &self.new.certificate()
    }
}

impl Access {
    pub(crate) fn plain() -> Self {
        Self {
            password: Arc::new(Mutex::new("old")),
            tls: None,
            is_quick: false,
        }
    }

    /// The same for tests that play dozens of failovers.
    pub(crate) fn quick() -> Self {
        Self {
            is_quick: true,
            ..Self::plain()
        }
    }

    pub(crate) fn tls() -> Self {
        // Later calls fail, which does not matter.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let authorities = Authorities::default();
        let client = Arc::new(Mutex::new(authorities.old.identity("locker")));
        Self {
            tls: Some(Tls {
                authorities,
                client,
            }),
            ..Self::plain()
        }
    }

    /// Sets up a server as the manual says.
    pub(crate) fn server(&self, server: ServerBuilder) -> ServerBuilder {
        let server = if self.is_quick {
            server
        } else {
            form::server(server)
        };
        self.with_user(server.direct().appendonly(true), SERVER_RIGHTS)
    }

    pub(crate) fn with_user(&self, server: ServerBuilder, rights: &str) -> ServerBuilder {
        let server = server.config(&format!("user locker on >old {rights}"));
        let Some(Tls { authorities, .. }) = &self.tls else {
            return server;
        };
        let Identity { certificate, key } = authorities.old.identity("127.0.0.1");
        server.tls(&authorities.both(), &certificate, &key)
    }

    pub(crate) fn address(&self, url: &str) -> Address {
        let password = Arc::clone(&self.password);
        let login = move || {
            ready(Ok(BasicAuth::new(
                "locker".into(),
                (*password.lock().unwrap()).into(),
            )))
        };
        let address = Address::from(url).set_credentials_provider(credentials_fn(login));
        let Some(tls) = &self.tls else { return address };
        let (client, roots) = (Arc::clone(&tls.client), tls.authorities.both());
        address.set_certificates_provider(move || {
            let Identity { certificate, key } = client.lock().unwrap().clone();
            let client_tls = Some(ClientTlsConfig {
                client_cert: certificate.into(),
                client_key: key.into(),
            });
            ready(Ok(TlsCertificates {
                client_tls,
                root_cert: Some(roots.clone().into()),
            }))
        })
    }

    pub(crate) fn change_password<'a>(
        &self,
        load: &Load,
        servers: impl IntoIterator<Item = &'a Server> + Clone,
    ) {
        let on_all = |line| {
            servers
                .clone()
                .into_iter()
                .for_each(|server| run(server, line));
        };
        load.step("both passwords are valid", || {
            on_all("ACL SETUSER locker >new");
        });
        load.step("clients have the new one", || {
            *self.password.lock().unwrap() = "new";
        });
        load.step("the old one is removed", || {
            on_all("ACL SETUSER locker <old");
        });
        reconnect(load, servers);
    }

    /// Replaces the certificates of clients and servers. `reload` makes a server read its files.
    pub(crate) fn replace_certificates<'a>(
        &self,
        load: &Load,
        servers: impl IntoIterator<Item = &'a Server> + Clone,
        reload: impl Fn(&Server),
    ) {
        let Tls {
            authorities,
            client,
        } = self.tls.as_ref().unwrap();
        load.step("clients have the new certificate", || {
            *client.lock().unwrap() = authorities.new.identity("locker");
        });
        let Identity { certificate, key } = authorities.new.identity("127.0.0.1");
        for (step, trusted) in [
            ("servers have the new certificate", authorities.both()),
            (
                "the old certificates are refused",
                authorities.new.certificate(),
            ),
        ] {
            load.step(step, || {
                for server in servers.clone() {
                    for (name, content) in [
                        ("ca.crt", &trusted),
                        ("own.crt", &certificate),
                        ("own.key", &key),
                    ] {
                        server.write_file(name, content);
                    }
                    reload(server);
                }
            });
        }
        reconnect(load, servers);
    }
}

/// Makes a server other than a sentinel read its certificates again.
pub(crate) fn reload_certificates(server: &Server) {
    server.config_set("tls-cert-file", "own.crt");
}

/// Returns the rights on sentinels that the manual lists.
pub(crate) fn sentinel_rights() -> &'static str {
    acl_rules("on >PASSWORD resetchannels")
        .split_once(">PASSWORD ")
        .unwrap()
        .1
}

/// Runs a command, whose words are separated by spaces.
pub(crate) fn run<T: FromRedisValue>(server: &Server, line: &str) -> T {
    let reply = redis::Cmd::new()
        .arg(line.split(' ').collect::<Vec<_>>())
        .query(&mut server.connection());
    reply.unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// Closes the connections of the clients. Open connections are not checked again, and are replaced only after 30 s.
fn reconnect<'a>(load: &Load, servers: impl IntoIterator<Item = &'a Server>) {
    load.outage("clients connect again", || {
        let closed: u32 = servers
            .into_iter()
            .map(|server| run::<u32>(server, "CLIENT KILL USER locker"))
            .sum();
        assert!(closed > 0);
    });
}

/// The rights that the manual lists for leases, waking, replicas, Sentinel, Cluster and queues.
pub(crate) const SERVER_RIGHTS: &str = "~* resetchannels -@all +set +eval +evalsha +get +del +pexpire +exists +incr +psetex +pttl \
    +mget +client|tracking +wait +client|id +role +cluster|slots +asking \
    +time +hexists +hget +hmget +hset +hdel +rpush +lpush +llen +lindex +lrem +zadd +zrem +zrange +zcard +zscore";
