//! The environment names the certificate authority, and the program has no settings for certificates.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

use std::env;
use std::process::Command;

use redlock_tests::tls::{Authority, TlsServer};
use redlock_tokio::{Config, Manager};

/// Passes the server's URL to the other process.
const URL: &str = "REDLOCK_TLS_TESTS_URL";

#[test]
fn ssl_cert_file_names_the_authority() {
    if !redlock_tests::harness::may_own_servers() {
        return;
    }
    let authority = Authority::new();
    let server = TlsServer::start(&authority, &authority.identity("127.0.0.1"), false);
    let file = server.server.socket().with_file_name("ca.crt");
    let run = |with_file: bool| {
        let mut program = Command::new(env::current_exe().unwrap());
        program.args([
            "--ignored",
            "--exact",
            "not_a_test_program_without_certificate_settings",
        ]);
        program.env(URL, server.url());
        if with_file {
            program.env("SSL_CERT_FILE", &file);
        }
        let output = program.output().unwrap();
        (
            output.status.success(),
            String::from_utf8_lossy(&output.stdout).into_owned(),
        )
    };
    let (done, said) = run(true);
    assert!(done && said.contains("1 passed"), "{said}");
    let (done, said) = run(false);
    assert!(!done && said.contains("UnknownIssuer"), "{said}");
}

#[test]
#[ignore = "run by the other test, in a process of its own"]
fn not_a_test_program_without_certificate_settings() {
    rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let config = Config::builder()
            .operation_timeout(redlock_tests::harness::HANG_LIMIT)
            .build()
            .unwrap();
        let manager = Manager::single(env::var(URL).unwrap(), config).unwrap();
        let lease = manager
            .lock("tls")
            .acquire()
            .await
            .unwrap_or_else(|error| panic!("{error}"));
        lease.release().await.unwrap();
    });
}
