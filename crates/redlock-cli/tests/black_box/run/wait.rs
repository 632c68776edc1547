//! Tests of `redlock run --wait`.

use redlock_tests::harness::{Relay, unique};

use crate::support::{Running, ms, run_script, shared};

/// The last attempt of most runs has less time than a round trip takes.
#[test]
fn wait_for_a_held_resource_at_a_distance_ends_as_taken() {
    let (rounds, wait) = if std::env::var_os("REDLOCK_LONG").is_some() { (10, "2s") } else { (1, "600ms") };
    let ((nodes, _), resource) = (shared(1), unique("cli:distant"));
    nodes[0].set_px(&resource, "another client", ms(600_000));
    let relay = Relay::start(nodes[0].address());
    relay.delay_requests(ms(30));
    relay.delay_replies(ms(30));
    for _ in 0..rounds {
        let start =
            |()| Running::start(&mut run_script(&[relay.url()], &resource, &["--wait", wait], "true"));
        let finished = [(); 10].map(start).map(|mut one| one.finish());
        assert!(finished.iter().all(|one| one.code == 75 && one.stderr.is_empty()), "{finished:?}");
    }
    nodes[0].del(&resource);
}
