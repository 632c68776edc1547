//! Tests of a resolver or a server that is slow and not down, with the default timeouts.

use std::process::Command;
use std::{env, fs, thread};

use redis::cmd;
use redlock_tests::harness::{
    Cluster, Dns, DnsAnswer, HANG_LIMIT, Relay, Server, may_own_servers, own_servers,
    unused_address, wait_until,
};
use rustix::process::Signal;

use crate::support::{Files, HAS_LOG_EVENTS, Running, ms, node_options, redlock};

/// Returns the program without a `--timeout`. `words` are a subcommand and its options.
fn program(urls: &[String], words: &str) -> Command {
    let (mut command, words) = (redlock(), words.split(' ').collect::<Vec<_>>());
    command
        .arg(words[0])
        .args(node_options(urls))
        .args(&words[1..]);
    command
}

fn by_name(url: &str) -> [String; 1] {
    [url.replace("127.0.0.1", Dns::HOST)]
}

#[test]
#[ignore = "slow"]
fn job_runs_although_each_reply_is_later_than_the_default_timeout() {
    let server = Server::start();
    let relay = Relay::start(server.address());
    relay.delay_replies(ms(800));

    let mut job = program(&[relay.url()], "run --resource r -- echo ran");
    assert_eq!(Running::start(&mut job).finish().succeeded(), "ran\n");
}

#[test]
#[ignore = "slow"]
fn machines_that_lose_on_a_slow_server_exit_silently() {
    let server = Server::start();

    for (resource, options) in [
        ("cron", " --label cron --at-least 5m --max-hold 2h"),
        ("plain", ""),
    ] {
        let files = Files::new();
        let relays = [(); 5].map(|()| Relay::start(server.address()));
        let mut machines = relays.each_ref().map(|relay| {
            relay.delay_replies(ms(700));
            let words = format!("run --resource {resource}{options} -- sh -c");
            let mut command = program(&[relay.url()], &words);
            command.arg("echo ran >>runs; until [ -e end ]; do sleep 0.05; done");
            Running::start(command.current_dir(&files))
        });

        // The job lasts until the others have given up, however busy this machine is.
        wait_until("four machines have exited", HANG_LIMIT, || {
            let running = machines.each_mut().map(Running::is_running);
            running.into_iter().filter(|is_running| *is_running).count() <= 1
        });
        fs::write(files.path("end"), "").unwrap();

        let mut ends = machines.map(|mut machine| {
            let finished = machine.finish();
            (finished.code, finished.stdout + &finished.stderr)
        });
        ends.sort();
        let silent = [0, 75, 75, 75, 75].map(|code| (code, String::new()));
        assert_eq!(ends, silent, "{resource}");
        assert_eq!(fs::read_to_string(files.path("runs")).unwrap(), "ran\n");
    }
}

#[test]
#[ignore = "slow"]
fn each_step_after_a_slow_acquire_works() {
    let server = Server::builder().direct().password("secret").start();

    thread::scope(|scope| {
        for (delay, wait) in [
            (700, ""),
            (1_200, ""),
            (700, " --wait 1m"),
            (1_200, " --wait 1m"),
        ] {
            let server = &server;
            scope.spawn(move || {
                let relay = Relay::start(server.address());
                relay.delay_replies(ms(delay));
                let resource = &format!("r{}", relay.port());
                let pttl_after = |subcommand: &str, rest: &str| {
                    server.del(resource);
                    let words = format!("{subcommand} --resource {resource}{wait} {rest}");
                    let mut command = program(&[relay.url()], &words);
                    let finished =
                        Running::start(command.env("REDLOCK_PASSWORD", "secret")).finish();
                    assert_eq!(
                        (finished.code, &*finished.stderr),
                        (0, ""),
                        "{delay} ms: {words}"
                    );
                    server.pttl(resource)
                };

                assert!(pttl_after("acquire", "--ttl 5m") > 60_000);
                assert!(pttl_after("run", "--ttl 15s --at-least 5m -- true") > 60_000);
                assert_eq!(pttl_after("run", "-- true"), -2);
            });
        }
    });
}

#[test]
#[ignore = "slow"]
fn stop_does_not_wait_for_a_server_that_was_slow_at_the_acquire() {
    let (server, files) = (Server::start(), Files::new());
    let relay = Relay::start(server.address());
    relay.delay_replies(ms(700));
    let mut command = program(&[relay.url()], "run --resource r --wait 1m -- sh -c");
    command.arg("echo >runs; exec sleep 600");
    let mut job = Running::start(command.current_dir(&files));
    files.await_line("runs");

    // A job that waited for these replies would find its release confirmed.
    relay.delay_replies(ms(2_200));
    job.signal(Signal::TERM);

    job.finish().assert(143, "not known to be released");
}

#[test]
#[ignore = "slow"]
fn ticket_is_printed_although_the_server_becomes_slow_during_the_wait() {
    let server = Server::start();
    let relay = Relay::start(server.address());
    server.set_px("r", "another client", 5 * HANG_LIMIT);
    let words = "acquire --resource r --ttl 5m --wait 1m";
    let mut waiter = Running::start(&mut program(&[relay.url()], words));
    wait_until("it waits in line", HANG_LIMIT, || server.keys().len() > 1);

    relay.delay_replies(ms(700));
    server.del("r");

    waiter.finish().succeeded();
    assert!(server.pttl("r") > 60_000);
}

#[test]
#[ignore = "slow"]
fn any_resource_is_taken_without_waiting_for_a_frozen_shard() {
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    let url = format!(
        "redis+cluster://{}",
        cluster.shards()[cluster.shard_of("{c}")].address()
    );
    let frozen = &cluster.shards()[cluster.shard_of("{b}")];
    frozen.freeze();

    // Each job chooses its first resource at random.
    let mut jobs = Vec::new();
    for job in 0..8 {
        let words = format!(
            "run --any --resource {{b}}{job} --resource {{c}}{job} -- printenv REDLOCK_RESOURCE"
        );
        jobs.push(Running::start(&mut program(
            std::slice::from_ref(&url),
            &words,
        )));
    }
    // A job that still waits for this shard then gets its resource.
    thread::sleep(ms(5_000));
    frozen.thaw();

    for mut job in jobs {
        assert!(job.finish().succeeded().starts_with("{c}"));
    }
}

/// Runs alone, because its third attempt must succeed within 5.5 s.
#[test]
#[ignore = "needs a quiet machine"]
fn serial_longer_timeout_leaves_time_for_a_new_connection_within_at_least() {
    let server = Server::start();
    let relay = Relay::start(server.address());
    relay.black_hole_new(true);

    let words = "run --resource r --at-least 4500ms -- echo ran";
    let mut job = Running::start(&mut program(&[relay.url()], words));
    wait_until("the job has dialled again", HANG_LIMIT, || {
        relay.connections() >= 2
    });
    relay.black_hole_new(false);

    assert_eq!(job.finish().succeeded(), "ran\n");
}

#[test]
#[ignore = "slow"]
fn slow_look_up_is_named_and_outlasted() {
    let Some(dns) = Dns::in_namespace() else {
        return;
    };
    let server = Server::start();
    let urls = by_name(&server.url());
    for millis in [1_300, 5_000] {
        dns.answer(DnsAnswer::After(ms(millis)));
        let cron = format!(
            "run --resource r{millis} --label cron --at-least 30s --max-hold 2h -- echo ran"
        );
        let [mut job, mut check, mut once, mut status] = [
            &*cron,
            "check",
            "run --resource other --wait 0 -- true",
            "status --resource other",
        ]
        .map(|words| Running::start(&mut program(&urls, words)));
        assert_eq!(job.finish().succeeded(), "ran\n");
        assert!(check.finish().stdout.contains("ms for the DNS look-up"));
        once.finish()
            .assert(69, "waiting for the DNS look-up; check the resolver");
        status.finish().assert(69, "waiting for the DNS look-up");
    }
}

#[test]
#[ignore = "slow"]
fn leader_renews_while_dns_is_away_whatever_the_resolver_calls_it() {
    let Some(dns) = Dns::in_namespace() else {
        return;
    };
    dns.set_sources("dns files");
    let (server, files) = (Server::start(), Files::new());
    let mut command = program(
        &by_name(&server.url()),
        "run -v --resource r --ttl 10m --renew 100ms -- sh -c",
    );
    command
        .arg("echo >runs; while [ ! -e go ]; do sleep 0.05; done")
        .current_dir(&files);
    let mut leader = Running::start(&mut command);
    files.await_line("runs");
    let mut admin = server.connection();
    let mut cut = || {
        let mut both = redis::pipe();
        both.atomic()
            .cmd("CLIENT")
            .arg(&["KILL", "TYPE", "normal"])
            .cmd("PEXPIRE")
            .arg(("r", 300_000));
        both.exec(&mut admin).unwrap();
    };
    let is_renewed = || server.pttl("r") > 300_000;
    for answer in [
        DnsAnswer::Failure,
        DnsAnswer::NoSuchName,
        DnsAnswer::After(ms(0)),
        DnsAnswer::Silence,
    ] {
        dns.answer(answer);
        cut();
        wait_until("a renewal on a new connection", HANG_LIMIT, is_renewed);
    }
    server.freeze();
    thread::sleep(ms(2_500));
    server.thaw();
    cmd("PEXPIRE")
        .arg(("r", 300_000))
        .exec(&mut server.connection())
        .unwrap();
    wait_until("a renewal after the stall", HANG_LIMIT, is_renewed);
    fs::write(files.path("go"), "").unwrap();

    let finished = leader.finish();
    finished.assert(0, "released r");

    if HAS_LOG_EVENTS {
        finished.assert(0, "using the last addresses");
    }
}

#[test]
#[ignore = "slow"]
fn leader_warns_and_stops_when_its_name_has_moved_out_of_reach() {
    let Some(dns) = Dns::in_namespace() else {
        return;
    };
    let (server, files) = (Server::start(), Files::new());
    let mut command = program(
        &by_name(&server.url()),
        "run --resource r --ttl 5s --renew 100ms -- sh -c",
    );
    let mut leader = Running::start(command.arg("echo >runs; sleep 600").current_dir(&files));
    files.await_line("runs");
    dns.answer(DnsAnswer::Moved);
    // A stall causes the look-up for which the test would otherwise wait 30 s.
    server.pause_all(ms(3_000));
    leader.finish().assert(76, "the host name has moved");
}

#[test]
#[cfg(feature = "etcd")]
#[ignore = "slow"]
fn etcd_is_reached_with_a_slow_resolver_and_without_one() {
    let Some(dns) = Dns::in_namespace() else {
        return;
    };
    let (members, files) = (redlock_tests::harness::EtcdCluster::start(1), Files::new());
    let urls = by_name(&members.urls()[0].replace("http", "etcd"));
    dns.answer(DnsAnswer::After(ms(1_300)));
    crate::support::Finished::of(&mut program(
        &urls,
        "run --resource other --timeout 500ms -- true",
    ))
    .assert(69, "the DNS look-up");
    let mut command = program(&urls, "run --resource r --ttl 10m -- sh -c");
    command
        .arg("echo >runs; while [ ! -e go ]; do sleep 0.05; done")
        .current_dir(&files);
    let mut leader = Running::start(&mut command);
    files.await_line("runs");
    dns.answer(DnsAnswer::Failure);
    members.kill(0);
    members.restart(0);
    members.wait_until_ready();
    fs::write(files.path("go"), "").unwrap();
    assert_eq!(leader.finish().code, 0);
    assert_eq!(members.ctl(&["get", "r"]), "");
}

#[test]
#[cfg(feature = "etcd")]
fn member_of_etcd_that_was_never_used_is_reached_without_a_resolver() {
    use redlock_tests::harness::{EtcdCluster, Relay};

    let Some(dns) = Dns::in_namespace() else {
        return;
    };
    dns.answer(DnsAnswer::After(ms(0)));
    let (members, files) = (EtcdCluster::start(1), Files::new());
    let [first, second] = [(); 2].map(|()| Relay::start(members.urls()[0].replace("http://", "")));
    let urls = by_name(&format!("etcd://{},{}", first.address(), second.address()));
    let mut command = program(&urls, "run --resource r --ttl 10m --timeout 20s -- sh -c");
    command
        .arg("echo >runs; while [ ! -e go ]; do sleep 0.05; done")
        .current_dir(&files);
    let mut leader = Running::start(&mut command);
    files.await_line("runs");
    wait_until("each name is looked up", HANG_LIMIT, || {
        second.connections() > 0
    });

    dns.answer(DnsAnswer::Failure);
    first.refuse(true);
    first.reset_all();
    second.reset_all();
    fs::write(files.path("go"), "").unwrap();

    assert_eq!(leader.finish().code, 0);
    assert_eq!(members.ctl(&["get", "r"]), "");
}

#[test]
fn job_runs_once_although_the_server_stalls_as_three_machines_start_it() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let stalls: &[u64] = if env::var_os("REDLOCK_LONG").is_some() {
        &[500, 600, 800, 1_300, 2_500, 4_000, 6_000, 8_000]
    } else {
        &[900]
    };
    for stall in stalls {
        servers[0].freeze();
        let words = format!("run --resource r{stall} --label cron --at-least 30s -- echo ran");
        let machines = [(); 3].map(|()| Running::start(&mut program(&[servers[0].url()], &words)));
        thread::sleep(ms(*stall));
        servers[0].thaw();
        let finished = machines.map(|mut machine| machine.finish());
        let mut codes = finished.each_ref().map(|it| (it.code, it.stdout.as_str()));
        codes.sort_unstable();
        assert_eq!(
            codes,
            [(0, "ran\n"), (75, ""), (75, "")],
            "{stall} ms: {finished:?}"
        );
    }
}

#[test]
fn only_slow_nodes_are_waited_for_and_only_by_default() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    servers[0].freeze();
    let (frozen, refused) = (
        [servers[0].url()],
        [format!("redis://{}", unused_address())],
    );
    let mut patient = Running::start(&mut program(&frozen, "acquire --resource patient --ttl 1m"));
    let others = [
        (&frozen, "--wait 0"),
        (&frozen, "--timeout 500ms"),
        (&frozen, "--at-least 1s"),
        (&refused, "-v"),
    ];
    let others = others.map(|(urls, option)| {
        Running::start(&mut program(
            urls,
            &format!("run --resource r {option} -- true"),
        ))
    });
    for mut other in others {
        assert_eq!(other.finish().code, 69);
    }
    assert!(patient.is_running());
    servers[0].thaw();
    patient.finish().succeeded();
}
