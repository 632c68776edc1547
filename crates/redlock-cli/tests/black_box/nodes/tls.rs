//! Tests of `--tls-ca`, `--tls-cert` and `--tls-key`.

use std::fs;
use std::process::Command;

use redlock_tests::harness::may_own_servers;
use redlock_tls_tests::{Authority, TlsCluster, TlsServer};

use crate::support::{Files, Finished, find_and_end_a_stuck_job, subcommand};

const ALL: &str = "--tls-ca ca --tls-cert cert --tls-key key";

/// Returns a function that makes a command from a URL, options and a subcommand. It runs in a folder with certificates.
fn client(authority: &Authority) -> impl Fn(&str, &str, &[&str]) -> Command + use<> {
    let (files, own) = (Files::new(), authority.identity("locker"));
    let pasted = format!("\u{feff}{}", authority.certificate().replace('\n', "\r\n  "));
    for (name, text) in [
        ("ca", pasted),
        ("cert", own.certificate),
        ("key", own.key),
        ("other-key", authority.identity("other").key),
    ] {
        fs::write(files.path(name), text).unwrap();
    }
    move |url, options, words| {
        let options: Vec<_> = options.split_whitespace().collect();
        let mut command = subcommand(&[url.to_owned()], &[&words[..1], &options, &words[1..]].concat());
        // The system's authorities are many, and are read for each connection.
        command.current_dir(&files).env("SSL_CERT_FILE", "cert").env_remove("SSL_CERT_DIR");
        command
    }
}

#[test]
fn redis_with_client_certificates() {
    if !may_own_servers() {
        return;
    }
    let authority = Authority::new();
    let (server, redlock) =
        (TlsServer::start(&authority, &authority.identity("127.0.0.1"), true), client(&authority));
    let url = server.url();
    find_and_end_a_stuck_job(|words| redlock(&url, ALL, words));

    let plain = url.replace("rediss", "redis");
    for words in [&["run", "--resource", "r", "--", "true"][..], &["status", "--resource", "r"]] {
        for (url, options, code, advice) in [
            (&url, "", 69, "with --tls-ca"),
            (&url, "--tls-ca ca", 69, "--tls-cert and --tls-key"),
            (&url.replace("127.0.0.1", "localhost"), ALL, 69, "subjectAltName"),
            (&format!("{url}#insecure"), "", 69, "#insecure is not supported"),
            (&plain, "", 69, "if this port has TLS"),
            (&format!("rediss://{}", server.server.address()), "--timeout 200ms", 69, "TLS"),
            (&plain, ALL, 64, "need URLs with TLS"),
            (&url, "--tls-ca missing", 64, "--tls-ca missing: No such file"),
            (&url, "--tls-ca key", 64, "must have a certificate"),
            (&url, "--tls-cert cert --tls-key cert", 64, "must have a private key"),
            (&url, "--tls-cert cert --tls-key other-key", 64, "not the key of --tls-cert"),
        ] {
            Finished::of(&mut redlock(url, options, words)).assert(code, advice);
        }
        Finished::of(redlock(&url, "", words).env("SSL_CERT_FILE", "missing"))
            .assert(64, "SSL_CERT_FILE missing");
    }
}

#[test]
fn cluster_whose_members_announce_addresses() {
    if !may_own_servers() {
        return;
    }
    let authority = Authority::new();
    let (cluster, redlock) = (TlsCluster::start(&authority), client(&authority));
    find_and_end_a_stuck_job(|words| redlock(&cluster.url(), ALL, words));
    cluster.primary.set_identity(&authority.identity("other.example"));
    Finished::of(&mut redlock(&cluster.url(), ALL, &["run", "--resource", "r", "--", "true"]))
        .assert(69, "also allowed: primary.example, localhost");
}

#[test]
#[cfg(feature = "etcd")]
fn etcd_with_client_certificates() {
    let authority = Authority::new();
    let (own, redlock) = (authority.identity("127.0.0.1"), client(&authority));
    let servers = redlock_tests::harness::EtcdCluster::builder();
    let servers = servers.tls(&authority.certificate(), &own.certificate, &own.key).start(1);
    let url = servers.urls()[0].replace("https", "etcds");
    find_and_end_a_stuck_job(|words| redlock(&url, ALL, words));
    Finished::of(&mut redlock(&url, "", &["list"])).assert(64, "needs --tls-ca");
}
