//! Tests of `--tls-ca`, `--tls-cert` and `--tls-key`.

use std::fs;
use std::process::Command;

use redis::cmd;
use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers, wait_until};
use redlock_tests::tls::{Authority, TlsCluster, TlsServer};

use crate::support::{Files, Finished, Running, find_and_end_a_stuck_job, subcommand};

const ALL: &str = "--tls-ca ca --tls-cert cert --tls-key key";

/// Returns a function that makes a command from a URL, options and a subcommand. It runs in a folder with certificates.
fn client(authority: &Authority) -> impl Fn(&str, &str, &[&str]) -> Command + use<> {
    let (files, own) = (Files::new(), authority.identity("locker"));
    let pasted = format!(
        "\u{feff}{}",
        authority.certificate().replace('\n', "\r\n  ")
    );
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
        let mut command = subcommand(
            &[url.to_owned()],
            &[&words[..1], &options, &words[1..]].concat(),
        );
        // The system's authorities are many, and are read for each connection.
        command
            .current_dir(&files)
            .env("SSL_CERT_FILE", "cert")
            .env_remove("SSL_CERT_DIR");
        command
    }
}

#[test]
#[ignore = "slow"]
fn redis_with_client_certificates() {
    if !may_own_servers() {
        return;
    }
    let authority = Authority::new();
    let (server, redlock) = (
        TlsServer::start(&authority, &authority.identity("127.0.0.1"), true),
        client(&authority),
    );
    let url = server.url();
    find_and_end_a_stuck_job(|words| redlock(&url, ALL, words));

    let plain = url.replace("rediss", "redis");
    for words in [
        &["run", "--resource", "r", "--", "true"][..],
        &["status", "--resource", "r"],
    ] {
        for (url, options, code, advice) in [
            (&url, "", 69, "with --tls-ca"),
            (&url, "--tls-ca ca", 69, "--tls-cert and --tls-key"),
            (
                &url.replace("127.0.0.1", "localhost"),
                ALL,
                69,
                "subjectAltName",
            ),
            (
                &format!("{url}#insecure"),
                "",
                69,
                "#insecure is not supported",
            ),
            (&plain, "", 69, "connection lost"),
            (
                &format!("rediss://{}", server.server.address()),
                "--timeout 200ms",
                69,
                "connecti",
            ),
            (&plain, ALL, 64, "need URLs with TLS"),
            (
                &url,
                "--tls-ca missing",
                64,
                "--tls-ca missing: No such file",
            ),
            (&url, "--tls-ca key", 64, "must have a certificate"),
            (
                &url,
                "--tls-cert cert --tls-key cert",
                64,
                "must have a private key",
            ),
            (
                &url,
                "--tls-cert cert --tls-key other-key",
                64,
                "not the key of --tls-cert",
            ),
        ] {
            Finished::of(&mut redlock(url, options, words)).assert(code, advice);
        }
        Finished::of(redlock(&url, "", words).env("SSL_CERT_FILE", "missing"))
            .assert(64, "SSL_CERT_FILE missing");
    }
}

#[test]
#[ignore = "slow"]
fn check_finds_out_whether_the_port_speaks_tls_and_sends_no_password_for_that() {
    if !may_own_servers() {
        return;
    }
    let authority = Authority::new();
    let (server, redlock) = (
        TlsServer::start(&authority, &authority.identity("127.0.0.1"), false),
        client(&authority),
    );
    let check = |url: &str, options| {
        Finished::of(redlock(url, options, &["check"]).env("REDLOCK_PASSWORD", "sesame"))
    };
    let plain = format!("redis://{}", server.address());
    check(&plain, "").assert(2, "this port speaks TLS: write rediss");
    Finished::of(&mut redlock(&plain, "", &["check"]))
        .assert(2, "this port speaks TLS: write rediss");
    let not_tls = format!("rediss://{}", server.server.address());
    check(&not_tls, "--tls-ca ca --timeout 6s").assert(2, "this port speaks no TLS");
    assert_eq!(server.server.command_calls("auth"), 0);
}

#[test]
#[ignore = "slow"]
fn cluster_whose_members_announce_addresses() {
    if !may_own_servers() {
        return;
    }
    let authority = Authority::new();
    let (cluster, redlock) = (TlsCluster::start(&authority), client(&authority));
    find_and_end_a_stuck_job(|words| redlock(&cluster.url(), ALL, words));
    cluster
        .primary
        .set_identity(&authority.identity("other.example"));
    Finished::of(&mut redlock(
        &cluster.url(),
        ALL,
        &["run", "--resource", "r", "--", "true"],
    ))
    .assert(69, "also allowed: primary.example, localhost");
}

#[test]
#[ignore = "slow"]
fn run_follows_files_that_are_replaced() {
    if !may_own_servers() {
        return;
    }
    let (old, new, files) = (Authority::new(), Authority::new(), Files::new());
    let server = TlsServer::start(&old, &old.identity("127.0.0.1"), true);
    let (first, second) = (old.identity("locker"), new.identity("locker"));
    let write = |name: &str, text: &str| fs::write(files.path(name), text).unwrap();
    write("ca", &old.certificate());
    write("cert", &first.certificate);
    write("key", &first.key);
    let run = format!("run {ALL} -v --resource r --ttl 10m --renew 100ms -- sh -c");
    let mut command = subcommand(&[server.url()], &run.split(' ').collect::<Vec<_>>());
    command
        .arg("echo >runs; while [ ! -e go ]; do sleep 0.05; done")
        .current_dir(&files);
    let mut running = Running::start(
        command
            .env("SSL_CERT_FILE", "/dev/null")
            .env_remove("SSL_CERT_DIR"),
    );
    files.await_line("runs");
    let mut admin = server.server.connection();
    let mut renews_on_a_new_connection = |what: &str| {
        cmd("CLIENT")
            .arg(&["KILL", "TYPE", "normal"])
            .exec(&mut admin)
            .unwrap();
        cmd("PEXPIRE").arg(("r", 300_000)).exec(&mut admin).unwrap();
        wait_until(what, HANG_LIMIT, || {
            cmd("PTTL").arg("r").query::<i64>(&mut admin).unwrap() > 300_000
        });
    };

    write("ca", "");
    renews_on_a_new_connection("a renewal with an empty file");
    write("ca", &(old.certificate() + &new.certificate()));
    write("cert", &second.certificate[..200]);
    renews_on_a_new_connection("a renewal with half a certificate");
    write("cert", &second.certificate);
    renews_on_a_new_connection("a renewal with the key of another certificate");
    fs::remove_file(files.path("key")).unwrap();
    renews_on_a_new_connection("a renewal without a key");
    write("key", &second.key);
    server.set_authority(&new);
    server.set_identity(&new.identity("127.0.0.1"));
    renews_on_a_new_connection("a renewal with the new files");

    write("go", "");
    let finished = running.finish();
    assert_eq!(
        (finished.code, server.server.get("r")),
        (0, None),
        "{finished:?}"
    );
    assert_eq!(
        finished
            .stderr
            .matches("using the previous certificates")
            .count(),
        1,
        "{finished:?}"
    );
}

#[test]
#[cfg(feature = "etcd")]
#[ignore = "slow"]
fn etcd_with_client_certificates() {
    let authority = Authority::new();
    let (own, redlock) = (authority.identity("127.0.0.1"), client(&authority));
    let servers = redlock_tests::harness::EtcdCluster::builder();
    let servers = servers
        .tls(&authority.certificate(), &own.certificate, &own.key)
        .start(1);
    let url = servers.urls()[0].replace("https", "etcds");
    find_and_end_a_stuck_job(|words| redlock(&url, ALL, words));
    Finished::of(&mut redlock(&url, "", &["list"])).assert(64, "needs --tls-ca");
}

/// The client gets either the alert of etcd or a broken connection, so each case is repeated.
#[test]
#[cfg(feature = "etcd")]
#[ignore = "slow"]
fn etcd_that_refuses_the_client_is_explained_each_time() {
    let authority = Authority::new();
    let (own, redlock) = (authority.identity("127.0.0.1"), client(&authority));
    let servers = redlock_tests::harness::EtcdCluster::builder();
    let servers = servers
        .tls(&authority.certificate(), &own.certificate, &own.key)
        .start(1);
    let url = servers.urls()[0].replace("https", "etcds");

    let (files, expired) = (Files::new(), authority.expired_identity("locker"));
    fs::write(files.path("both"), expired.certificate + &expired.key).unwrap();
    let with_expired = format!(
        "--tls-ca ca --tls-cert {0} --tls-key {0}",
        files.text("both")
    );

    for options in ["--tls-ca ca", &with_expired] {
        for (line, code) in [
            ("run --timeout 1s --resource r -- true", 69),
            ("status --timeout 1s --resource r", 69),
            ("check --timeout 1s", 2),
        ] {
            let words: Vec<_> = line.split(' ').collect();
            let all = [(); 8].map(|()| Running::start(&mut redlock(&url, options, &words)));

            for mut running in all {
                let finished = running.finish();
                let output = format!("{}{}", finished.stdout, finished.stderr);
                let is_explained = output.contains("give --tls-cert and --tls-key");
                // On a busy machine, the handshake may take longer than the timeout.
                let is_late = output.contains("no answer") || output.contains("still connecting");
                assert!(
                    finished.code == code && (is_explained || is_late),
                    "{finished:?}"
                );
            }
        }
    }
}

#[test]
#[cfg(feature = "etcd")]
#[ignore = "slow"]
fn certificates_for_etcd_are_read_again_and_unusable_ones_are_skipped() {
    let (old, new) = (Authority::new(), Authority::new());
    let own = old.identity("127.0.0.1");
    let servers = redlock_tests::harness::EtcdCluster::builder();
    let servers = servers
        .tls(&old.certificate(), &own.certificate, &own.key)
        .start(1);
    let url = servers.urls()[0].replace("https", "etcds");

    // The job replaces its files, and then releases its lease on a new connection.
    let run_with = |ca: &str, certificate: &str, key: &str, of_server: &Authority| {
        let (redlock, files) = (client(&old), Files::new());
        let script = "echo >$0/runs; until [ -e $0/go ]; do sleep 0.05; done; cp $0/* .";
        let folder = files.text(".");
        let words = [
            "run",
            "--resource",
            "r",
            "--ttl",
            "10m",
            "--",
            "sh",
            "-c",
            script,
            &folder,
        ];
        let mut job = Running::start(&mut redlock(&url, ALL, &words));
        files.await_line("runs");

        let own = of_server.identity("127.0.0.1");
        servers.kill(0);
        servers.write_certificates(0, &of_server.certificate(), &own.certificate, &own.key);
        servers.restart(0);
        servers.wait_until_ready();
        for (name, text) in [("ca", ca), ("cert", certificate), ("key", key), ("go", "")] {
            fs::write(files.path(name), text).unwrap();
        }

        job.finish().succeeded();
        assert_eq!(servers.ctl(&["get", "r"]), "");
    };

    let renewed = new.identity("locker");
    run_with("", &renewed.certificate, &own.key, &old);
    run_with(&new.certificate(), &renewed.certificate, &renewed.key, &new);
}

const RUN: &[&str] = &["run", "--resource", "r", "--", "true"];

#[test]
fn server_with_only_tls_1_2_is_reached() {
    if !may_own_servers() {
        return;
    }
    let authority = Authority::new();
    let builder = Server::builder().arg("--tls-protocols", "TLSv1.2");
    let server = TlsServer::start_with(builder, &authority, &authority.identity("127.0.0.1"), true);

    let redlock = client(&authority);
    Finished::of(&mut redlock(&server.url(), ALL, RUN)).assert(0, "");
}

#[test]
fn system_certificates_that_cannot_be_read_are_named() {
    if !may_own_servers() {
        return;
    }
    let authority = Authority::new();
    let server = TlsServer::start(&authority, &authority.identity("127.0.0.1"), true);
    let redlock = client(&authority);

    // Not even root can read a link to itself.
    let system = Files::new();
    std::os::unix::fs::symlink("unrelated.pem", system.path("unrelated.pem")).unwrap();

    let mut command = redlock(&server.url(), ALL, RUN);
    let failed = Finished::of(command.env("SSL_CERT_DIR", system.path("")));
    failed.assert(69, "cannot load the system's CA certificates");
    failed.assert(69, "unrelated.pem");

    Finished::of(command.env_remove("SSL_CERT_DIR")).assert(0, "");
}

#[test]
fn server_at_maxclients_is_named() {
    if !may_own_servers() {
        return;
    }
    let authority = Authority::new();
    let server = TlsServer::start(&authority, &authority.identity("127.0.0.1"), true);
    let redlock = client(&authority);

    let mut only_client = server.server.connection();
    cmd("CONFIG")
        .arg(&["SET", "maxclients", "1"])
        .exec(&mut only_client)
        .unwrap();

    Finished::of(&mut redlock(&server.url(), ALL, RUN)).assert(69, "maxclients");
}
