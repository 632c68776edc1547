//! Certificates and TLS servers for the tests.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test harness fails by panicking"
)]

use std::fs;
use std::process::Command;
use std::sync::Once;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use redis::cmd;

use crate::harness::{
    HANG_LIMIT, Server, ServerBuilder, system_program, unique, unused_address, wait_until,
};

/// A new certificate authority.
#[derive(Debug)]
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, in PEM.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate.
    pub certificate: String,
    /// The key.
    pub key: String,
}

impl Authority {
    /// Creates an authority.
    pub fn new() -> Self {
        Self(CertifiedIssuer::self_signed(authority_params(), new_key()).unwrap())
    }

    /// Creates an authority whose certificate is from this one.
    #[must_use]
    pub fn intermediate(&self) -> Self {
        Self(CertifiedIssuer::signed_by(authority_params(), new_key(), &self.0).unwrap())
    }

    /// Its certificate, in PEM.
    pub fn certificate(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate for a host name or an address.
    pub fn identity(&self, name: &str) -> Identity {
        self.sign(name, |_| {})
    }

    /// The same with a certificate that has expired.
    pub fn expired_identity(&self, name: &str) -> Identity {
        self.sign(name, |params| params.not_after = date_time_ymd(2001, 1, 1))
    }

    /// The same with a certificate that has one extension twice. OpenSSL parses it, and rustls
    /// does not.
    pub fn identity_with_repeated_extension(&self, name: &str) -> Identity {
        let (basic_constraints, empty_sequence) = ([2, 5, 29, 19], vec![0x30, 0]);
        let extension = CustomExtension::from_oid_content(&basic_constraints, empty_sequence);
        self.sign(name, |params| params.custom_extensions = vec![extension; 2])
    }

    fn sign(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Identity {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        change(&mut params);
        let key = new_key();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        Identity {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        }
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

fn authority_params() -> CertificateParams {
    let mut params = CertificateParams::new([]).unwrap();
    params
        .distinguished_name
        .push(DnType::CommonName, unique("authority"));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::KeyCertSign,
        KeyUsagePurpose::DigitalSignature,
    ];
    params
}

/// Generates a key on P-256. With rcgen's default, P-384, handshakes take most of the processor
/// time of a drill, and time out on a busy machine.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap()
}

/// A server with a second port for TLS.
#[derive(Debug)]
pub struct TlsServer {
    /// The server. Its own address has no TLS.
    pub server: Server,
    address: String,
}

impl TlsServer {
    /// Starts a server with the certificate of `identity`. With `clients_too`, clients need a certificate of
    /// `authority`.
    ///
    /// # Panics
    /// If there is no `redis-server` with TLS on the `PATH`, with the package to install.
    #[track_caller]
    pub fn start(authority: &Authority, identity: &Identity, clients_too: bool) -> Self {
        Self::start_with(Server::builder(), authority, identity, clients_too)
    }

    /// The same with further settings.
    #[track_caller]
    pub fn start_with(
        server: ServerBuilder,
        authority: &Authority,
        identity: &Identity,
        clients_too: bool,
    ) -> Self {
        assert_tls_is_there();
        let address = unused_address();
        let port = address
            .rsplit_once(':')
            .expect("an address has a port")
            .1
            .to_owned();
        let server = server
            .of_the_system()
            .file("ca.crt", &authority.certificate())
            .file("own.crt", &identity.certificate)
            .file("own.key", &identity.key)
            .arg("--tls-port", &port)
            .arg("--tls-ca-cert-file", "ca.crt")
            .arg("--tls-cert-file", "own.crt")
            .arg("--tls-key-file", "own.key")
            .arg("--tls-auth-clients", if clients_too { "yes" } else { "no" })
            .start();
        Self { server, address }
    }

    /// `host:port` of the TLS port.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The URL of that port.
    pub fn url(&self) -> String {
        format!("rediss://{}/", self.address)
    }

    /// The TLS port.
    pub fn port(&self) -> &str {
        self.address
            .rsplit_once(':')
            .expect("an address has a port")
            .1
    }

    /// Shows this certificate on new connections.
    pub fn set_identity(&self, identity: &Identity) {
        self.replace_files(&[
            ("own.crt", &identity.certificate),
            ("own.key", &identity.key),
        ]);
    }

    /// Accepts new connections only from clients with a certificate of this authority.
    pub fn set_authority(&self, authority: &Authority) {
        self.replace_files(&[("ca.crt", &authority.certificate())]);
    }

    fn replace_files(&self, files: &[(&str, &str)]) {
        for (name, text) in files {
            fs::write(self.server.socket().with_file_name(name), text).unwrap();
        }
        // The server reads all its files again when one of them is set.
        self.server.config_set("tls-cert-file", "own.crt");
    }
}

/// A cluster whose members announce the address 127.0.0.1, as they do by default.
#[derive(Debug)]
pub struct TlsCluster {
    /// The member for the URL, without slots. Its certificate is for `localhost`. It also listens on 127.0.0.2.
    pub seed: TlsServer,
    /// The member with all slots. It begins with a certificate for `localhost`, and announces the host name
    /// `primary.example`.
    pub primary: TlsServer,
}

impl TlsCluster {
    /// Starts the members, and waits until both know the primary. Clients need a certificate of `authority`.
    #[track_caller]
    pub fn start(authority: &Authority) -> Self {
        let start = |name: &str, value: &str| {
            let member = Server::builder()
                .direct()
                .arg("--cluster-enabled", "yes")
                .arg("--tls-cluster", "yes");
            TlsServer::start_with(
                member.arg(name, value),
                authority,
                &authority.identity("localhost"),
                true,
            )
        };
        let seed = start("--bind", "127.0.0.1 127.0.0.2");
        let primary = start("--cluster-announce-hostname", "primary.example");
        let (mut at_seed, mut at_primary) = (seed.server.connection(), primary.server.connection());
        cmd("CLUSTER")
            .arg(("ADDSLOTSRANGE", 0, 16_383))
            .exec(&mut at_primary)
            .unwrap();
        cmd("CLUSTER")
            .arg(("MEET", "127.0.0.1", primary.port()))
            .exec(&mut at_seed)
            .unwrap();
        wait_until("the cluster is ready", HANG_LIMIT, || {
            let slots: redis::Value = cmd("CLUSTER").arg("SLOTS").query(&mut at_seed).unwrap();
            format!("{slots:?}").contains("primary.example")
                && cmd("GET").arg("key").exec(&mut at_primary).is_ok()
        });
        Self { seed, primary }
    }

    /// The URL, which has the host `localhost`.
    pub fn url(&self) -> String {
        format!("rediss+cluster://localhost:{}", self.seed.port())
    }
}

/// Checks that the server knows `--tls-port`. Without any port to listen on, it then says so and ends.
#[track_caller]
fn assert_tls_is_there() {
    static LOOKED: Once = Once::new();
    LOOKED.call_once(|| {
        let answer = Command::new(system_program()).args(["--port", "0", "--tls-port", "0"]).output();
        let said = match answer {
            Ok(output) => {
                let (out, err) = (output.stdout, output.stderr);
                format!("{} {}", String::from_utf8_lossy(&out), String::from_utf8_lossy(&err))
            }
            Err(error) => error.to_string(),
        };
        assert!(
            said.contains("not listen anywhere"),
            "these tests need the `redis-server` of the system to be built with TLS, as those of Debian, Ubuntu \
             (`apt-get install redis-server`) and Homebrew are. This one says:\n{said}"
        );
    });
}
