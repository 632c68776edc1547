//! Tries each cell in the program's column of `docs/reference/features.md`.

use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers, wait_until};
use redlock_tests::manual::column;

use crate::support::{Finished, Running, call, ms, redlock, run_script};

#[test]
#[ignore = "slow"]
fn program_is_as_documented() {
    if !may_own_servers() {
        return;
    }
    let [server, replica] = [(); 2].map(|()| Server::builder().direct().start());
    replica.follow(&server);
    // The completions name all subcommands and options, and have no other text about leases.
    let names = Finished::of(redlock().args(["completions", "bash"])).succeeded();
    for (feature, cell) in column(
        include_str!("../../../../../docs/reference/features.md"),
        "CLI",
    ) {
        eprintln!("trying: {feature}");
        let absent: &[&str] = match feature.as_str() {
            "Locks" => &["locks"],
            "take_over" => &["take"],
            _ => {
                probe(&server, &feature, &cell);
                continue;
            }
        };
        assert!(
            cell == "no" && !absent.iter().any(|word| names.contains(word)),
            "{feature}"
        );
    }
}

/// Uses a feature through the subcommand or option in its cell. The name of the feature is the resource.
fn probe(server: &Server, feature: &str, cell: &str) {
    let urls = [server.url()];
    let start =
        |options: &[&str], script| Running::start(&mut run_script(&urls, feature, options, script));
    let run = |options: &[&str], script| start(options, script).finish();
    let wait_for_release = |is_waiting: &dyn Fn() -> bool| {
        server.set_px(feature, "another client", 10 * HANG_LIMIT);
        let mut waiter = start(&[cell, "forever"], "echo ran");
        wait_until("it waits", HANG_LIMIT, is_waiting);
        server.del(feature);
        waiter.finish().assert(0, "ran");
    };
    match feature {
        "acquire, renew, release" => {
            call(
                &urls,
                &[
                    cell,
                    "--resource",
                    feature,
                    "--renew",
                    "20ms",
                    "--",
                    "echo",
                    "ran",
                ],
            )
            .assert(0, "ran");
            assert_eq!(server.get(feature), None);
        }
        "run_within" => {
            server.set_px(feature, "another client", ms(200));
            run(&[cell, "1m"], "echo ran").assert(0, "ran");
        }
        "woken by a release" => {
            wait_for_release(&|| server.info("tracking_clients").unwrap() != "0");
        }
        "waiting line" => {
            wait_for_release(&|| {
                !server
                    .keys_matching("waiting line:redlock-line:*")
                    .is_empty()
            });
        }
        "fencing" | "shared_fencing" => {
            server.set("counter", "41");
            run(
                &[cell, "counter", "--fence-by-clock=false"],
                "echo token $REDLOCK_FENCING_TOKEN",
            )
            .assert(0, "token 42");
        }
        "fencing_by_clock" => {
            let token = run(&["--fence", "clock", cell], "echo $REDLOCK_FENCING_TOKEN").succeeded();
            assert!(token.trim().parse::<u64>().unwrap() > 1 << 50, "{token}");
        }
        "lock_all" => {
            run(&[cell, "second"], "echo $REDLOCK_RESOURCE").assert(0, "lock_all second");
        }
        "lock_any" => {
            server.set(feature, "another client");
            run(&[cell, "--resource", "second"], "echo $REDLOCK_RESOURCE").assert(0, "second");
        }
        "hold_at_least" => {
            run(&[cell, "1h"], "true").succeeded();
            assert!(server.pttl(feature) > 3_000_000);
        }
        "max_hold" => run(&[cell, "200ms"], "exec sleep 100").assert(76, ""),
        "labels and holders" => {
            run(&[cell, "probe", "--at-least", "1h"], "true").succeeded();
            call(&urls, &["status", "--resource", feature]).assert(0, "probe");
        }
        "hand_over" => {
            call(&urls, &[cell, "--resource", feature, "--ttl", "1h"]).assert(0, "ticket-");
            assert!(server.get(feature).is_some());
        }
        "replicas" => {
            run(&[cell, "1"], "true").succeeded();
            assert!(server.command_calls("wait") > 0);
        }
        "restart_guard" => run(&[cell, "1h"], "true").assert(69, "restarted"),
        "verify, verify_with" => call(&urls, &[cell, "--key-prefix", "lock:"]).assert(0, "forgets"),
        "queues" => {
            server.set("{queues}:added", "1");
            call(&urls, &[cell, "--name", feature]).assert(0, "no item waits");
        }
        _ => panic!("the row `{feature}` has no probe"),
    }
}
