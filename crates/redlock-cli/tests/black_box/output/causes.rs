//! Tests that a message names the server and the step that have failed, and gives no advice for another cause.

use std::net::TcpListener;
use std::{fs, slice, thread};

use redis::cmd;
use redlock_tests::harness::{
    Cluster, HANG_LIMIT, Relay, SentinelDeployment, Server, may_own_servers, wait_until,
};

use crate::support::{Files, Finished, Running, call, run_script, subcommand};

/// Each subcommand that asks a node about the resource `a`, and its exit code if that fails.
const ALL: [(&[&str], i32); 7] = [
    (&["run", "--resource", "a", "--", "true"], 69),
    (
        &[
            "run",
            "--resource",
            "a",
            "--wait",
            "1500ms",
            "-v",
            "--",
            "true",
        ],
        69,
    ),
    (&["acquire", "--resource", "a", "--ttl", "10m"], 69),
    (&["status", "--resource", "a"], 69),
    (&["release", "--force", "--resource", "a"], 69),
    (&["list"], 69),
    (&["check"], 2),
];

/// Runs [`ALL`] at the same time, and returns what each has printed.
fn outputs(url: &str, timeout: &str, password: &str) -> Vec<String> {
    let running = ALL.map(|(words, code)| {
        let mut command = subcommand(
            &[url.to_owned()],
            &[&words[..1], &["--timeout", timeout], &words[1..]].concat(),
        );
        if !password.is_empty() {
            command.env("REDLOCK_PASSWORD", password);
        }
        (Running::start(&mut command), words, code)
    });
    let output = |(mut running, words, code): (Running, &[&str], i32)| {
        let finished = running.finish();
        assert_eq!(finished.code, code, "{words:?}: {finished:?}");
        format!("{words:?}: {}{}", finished.stdout, finished.stderr)
    };
    running.map(output).into()
}

/// Checks that all subcommands name the silent address, and do not blame the server of `url`.
fn all_name(url: &str, silent: &str) {
    for output in outputs(url, "2s", "") {
        assert!(output.contains(silent), "{silent}: {output}");
        let named_server = url.rsplit_once(':').unwrap().1.split('/').next().unwrap();
        assert!(
            !output.contains("firewall")
                && !output.contains(&format!("{named_server} does not answer")),
            "{output}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_silent_primary_is_named_in_place_of_its_sentinel() {
    if !may_own_servers() {
        return;
    }
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = silent.local_addr().unwrap().port();
    let config = format!(
        "sentinel monitor m 127.0.0.1 {port} 1\nsentinel down-after-milliseconds m 600000\n"
    );
    let sentinel = Server::builder().sentinel().config(&config).start();
    let url = format!("redis+sentinel://{}/m", sentinel.address());
    all_name(
        &url,
        &format!("the sentinels name the primary 127.0.0.1:{port}"),
    );

    sentinel.freeze();
    for output in outputs(&url, "300ms", "") {
        assert!(
            output.contains(sentinel.address()) && !output.contains("primary"),
            "{output}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_silent_shard_is_named_in_place_of_the_member_in_the_url() {
    if !may_own_servers() {
        return;
    }
    let (cluster, silent) = (Cluster::start(), TcpListener::bind("127.0.0.1:0").unwrap());
    let port = silent.local_addr().unwrap().port();
    // The member in the URL names the silent address for the shard of the resource.
    let member = Relay::start(cluster.shards()[0].address());
    let owner = &cluster.shards()[cluster.shard_of("a")];
    owner.config_set("cluster-announce-port", &port.to_string());
    for shard in cluster.shards() {
        wait_until("the address is known", HANG_LIMIT, || {
            let nodes: String = cmd("CLUSTER")
                .arg("NODES")
                .query(&mut shard.connection())
                .unwrap();
            nodes.contains(&format!(":{port}@"))
        });
    }
    all_name(
        &format!("redis+cluster://{}", member.address()),
        &format!("shard 127.0.0.1:{port}"),
    );
}

#[test]
#[ignore = "slow"]
fn maxclients_is_named_with_its_remedy() {
    for password in ["", "sesame"] {
        if !may_own_servers() {
            return;
        }
        let builder = Server::builder().direct();
        let server = if password.is_empty() {
            builder
        } else {
            builder.password(password)
        }
        .start();
        let mut only_client = server.connection();
        cmd("CONFIG")
            .arg(&["SET", "maxclients", "1"])
            .exec(&mut only_client)
            .unwrap();
        for output in outputs(&format!("redis://{}", server.address()), "60s", password) {
            assert!(
                output.contains("max number of clients") && output.contains("raise maxclients"),
                "{output}"
            );
            assert!(
                !["TLS", "password", "firewall"]
                    .iter()
                    .any(|word| output.contains(word)),
                "{output}"
            );
        }
    }
}

#[test]
fn silence_gets_no_advice() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    for output in outputs(&format!("redis://{address}"), "200ms", "") {
        assert!(
            output.contains(&address) && !output.contains("check that"),
            "{output}"
        );
    }
}

#[test]
fn missing_password_is_named_by_each_subcommand() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().password("sesame").start();
    let url = format!("redis://{}", server.address());
    let mut all = outputs(&url, "60s", "");
    all.extend(outputs(&format!("{url}/2"), "60s", ""));

    // Before a login, Redis refuses over 10 arguments, or one over 16 KiB, as a protocol error.
    let long_id = format!("queue --name q --remove {}", "x".repeat(17_000));
    let many_resources: String = (0..8).map(|n| format!("--resource {n} ")).collect();
    for line in [
        "queue",
        "queue --name q",
        "queue --name q --failed",
        "queue --name q --claimed",
        "queue --name q --revive a",
        "queue --name q --revive-all",
        "queue --name q --remove a",
        "queue --name q --clear --yes",
        "queue --name q --clear --failed --yes",
        "fence --key f",
        "bench",
        &long_id,
        &format!("status {}", many_resources.trim_end()),
        &format!("run {many_resources}--fence f -- true"),
    ] {
        let words: Vec<_> = line.split(' ').collect();
        let finished = call(slice::from_ref(&url), &words);
        assert_eq!(finished.code, 69, "{finished:?}");
        all.push(format!(
            "{line:.60}: {}{}",
            finished.stdout, finished.stderr
        ));
    }

    all.retain(|output| !output.contains("NOAUTH") || !output.contains("--password-file"));
    assert_eq!(all, [""; 0]);
}

#[test]
fn nested_call_says_that_the_password_is_not_passed_on() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().password("sesame").start();
    let plain = format!("redis://{}", server.address());
    let with_user = format!("redis://default:sesame@{}", server.address());
    let nested = |nodes: &str, inner: &str| {
        let mut outer = subcommand(&[], &["run", "--resource", "outer", "--"]);
        outer.arg(env!("CARGO_BIN_EXE_redlock"));
        outer.args(inner.split(' '));
        outer.env("REDLOCK_NODES", nodes);
        Finished::of(outer.env("REDLOCK_PASSWORD", "sesame"))
    };

    let run = "run --timeout 60s --resource inner -- true";
    let as_user = format!("list --node redis://locker@{}", server.address());
    for (nodes, inner, code, variable) in [
        (&plain, run, 69, "REDLOCK_PASSWORD"),
        (&plain, "list --timeout 60s", 69, "REDLOCK_PASSWORD"),
        (&plain, "check --timeout 60s", 2, "REDLOCK_PASSWORD"),
        (&plain, &as_user, 64, "REDLOCK_PASSWORD"),
        (&with_user, run, 64, "REDLOCK_NODES"),
    ] {
        let finished = nested(nodes, inner);
        finished.assert(code, &format!("does not pass on {variable}"));
        finished.assert(code, "--password-file");
    }

    let files = Files::new();
    fs::write(files.path("password"), "sesame").unwrap();
    let options = format!("--node {plain} --password-file {}", files.text("password"));
    let cured = run.replace("--resource", &format!("{options} --resource"));
    nested(&with_user, &cured).succeeded();
}

#[test]
fn check_does_not_advise_check() {
    // Closing a connection that has unread data resets it.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let _ = stream.unwrap().peek(&mut [0]);
        }
    });
    let resetting = [format!("redis://{address}")];
    call(&resetting, &["list"]).assert(69, "`redlock check` looks for the cause");

    let mut reports = vec![call(&resetting, &["check"])];
    if cfg!(feature = "tls") {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("rediss://{}", silent.local_addr().unwrap());
        reports.push(call(&[url], &["check", "--timeout", "1s"]));
    }

    for report in reports {
        report.assert(2, "127.0.0.1");
        assert!(!report.stdout.contains("redlock check"), "{report:?}");
    }
}

#[test]
fn a_missing_replica_is_named_also_with_a_short_timeout() {
    if !may_own_servers() {
        return;
    }
    // The server looks at the limit of `WAIT` once a second, so its reply nearly always comes too late.
    let server = Server::builder().direct().arg("--hz", "1").start();
    let mut named = 0;
    wait_until("five runs have connected in time", HANG_LIMIT, || {
        let options = ["--replicas", "1", "--timeout", "100ms"];
        let finished = Finished::of(&mut run_script(
            &[server.url()],
            &format!("r{named}"),
            &options,
            "true",
        ));
        if finished.code != 75 && !finished.stderr.contains("still connecting") {
            finished.assert(69, "replicas");
            named += 1;
        }
        named == 5
    });
}

/// Runs alone, because the new primary must reply within 400 ms, which is shorter than a failover.
#[test]
#[ignore = "needs a quiet machine"]
fn serial_a_release_that_succeeds_after_a_failover_is_not_reported() {
    for span in [&[][..], &["--at-least", "10m"]] {
        if !may_own_servers() {
            return;
        }
        let (deployment, files) = (SentinelDeployment::start(), Files::new());
        let new = &deployment.servers()[1];
        let script = format!("while [ ! -e {} ]; do sleep 0.01; done", files.text("go"));
        let options = [
            span,
            &[
                "--ttl",
                "10m",
                "--timeout",
                "400ms",
                "--wait",
                "1m",
                "--label",
                "x",
            ],
        ]
        .concat();
        let mut job = Running::start(&mut run_script(
            &[deployment.url()],
            "job",
            &options,
            &script,
        ));
        wait_until("the replica has the key", HANG_LIMIT, || {
            new.get("job").is_some()
        });
        deployment.begin_failover(0);
        fs::write(files.path("go"), "").unwrap();
        let finished = job.finish();
        assert_eq!((finished.code, finished.stderr.as_str()), (0, ""));
        deployment.wait_for_promotion(1);
        wait_until("the new primary has the release", HANG_LIMIT, || {
            new.get("job").map(|value| value.contains("v1-released")) == span.first().map(|_| true)
        });
    }
}
