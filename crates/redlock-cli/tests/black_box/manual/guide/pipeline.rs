//! The deployment pipeline, in one job and in several.

use redlock_tests::harness::{HANG_LIMIT, wait_until};
use redlock_tests::manual::assert_output;
use rustix::process::Signal;

use super::{Site, blocks};
use crate::support::{ms, send};

const PAGE: &str = include_str!("../../../../../../docs/recipes/pipeline.md");

/// Returns the script for one job, and the three for several jobs.
fn scripts() -> [&'static str; 4] {
    blocks(PAGE, "sh")
}

fn site() -> Option<Site> {
    Site::start().inspect(|site| {
        ["upload", "switch"]
            .into_iter()
            .for_each(|step| site.install_step(step));
    })
}

#[test]
fn scripts_print_what_the_chapter_shows() {
    let Some(site) = site() else { return };
    for (script, printed) in scripts().into_iter().zip(blocks::<4>(PAGE, "text")) {
        assert_output(
            printed,
            &site.run(&format!("exec 2>&1; {script}")).succeeded(),
        );
    }
}

#[test]
fn failed_step_fails_the_pipeline_and_frees_the_lock() {
    let Some(site) = site() else { return };
    let [one_job, acquire, deploy, release] = scripts();
    for (file, code, steps) in [
        ("none.fails", 0, "upload switch"),
        ("upload.fails", 3, "upload"),
        ("switch.fails", 3, "upload switch"),
    ] {
        site.write(file, "");
        for (scripts, codes) in [
            (&[one_job][..], &[code][..]),
            (&[acquire, deploy, release], &[0, code, 0]),
        ] {
            site.write("steps", "");
            assert_eq!(
                scripts
                    .iter()
                    .map(|script| site.run(script).code)
                    .collect::<Vec<_>>(),
                codes
            );
            assert_eq!(
                (site.steps().as_str(), site.server.get("lock:deploy")),
                (steps, None)
            );
        }
        site.remove(file);
    }
}

#[test]
fn second_pipeline_waits_for_the_first() {
    let Some(site) = site() else { return };
    let [one_job, acquire, deploy, release] = scripts();
    site.run(acquire).succeeded();
    let mut second = site.spawn(one_job);
    wait_until("it waits", HANG_LIMIT, || {
        !site.server.keys_matching("*:redlock-line:*").is_empty()
    });
    site.run(deploy).succeeded();
    assert_eq!(site.steps(), "upload switch");
    site.run(release).succeeded();
    second.finish().assert(0, "build 88");
    assert_eq!(site.steps(), "upload switch upload switch");
    site.run(release).assert(76, "had ended before");
}

#[test]
fn cancelled_job_stops_its_steps_and_frees_the_lock() {
    let Some(site) = site() else { return };
    site.write("upload.waits", "");
    let mut job = site.spawn(scripts()[0]);
    site.files.await_line("steps");
    job.signal(Signal::TERM);
    assert_eq!(job.finish().code, 143);
    assert_eq!(
        (site.steps().as_str(), site.server.get("lock:deploy")),
        ("upload", None)
    );
}

#[test]
fn cancelled_job_fails_and_runs_no_further_step_although_its_step_exits_with_0() {
    let Some(site) = site() else { return };
    for (step, steps) in [("upload", "upload"), ("switch", "upload switch")] {
        site.install_step_that_hides_a_stop(step);
        for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
            site.write("steps", "");
            let mut job = site.spawn(scripts()[0]);
            wait_until("the step runs", HANG_LIMIT, || site.steps() == steps);

            job.signal(signal);

            assert_eq!((job.finish().code, site.steps().as_str()), (code, steps));
            assert_eq!(site.server.get("lock:deploy"), None);
        }
        site.install_step(step);
    }
}

#[test]
fn job_that_is_cancelled_during_its_first_line_does_not_deploy() {
    let Some(site) = site() else { return };
    site.install_step("redlock");
    site.write("redlock.waits", "");
    let mut job = site.spawn(scripts()[0]);
    site.files.await_line("steps");

    job.signal(Signal::INT);
    site.remove("redlock.waits");

    assert_eq!((job.finish().code, site.steps().as_str()), (130, "redlock"));
}

#[test]
fn cancelled_job_with_a_ticket_does_not_switch() {
    let Some(site) = site() else { return };
    let [_, acquire, deploy, _] = scripts();
    site.run(acquire).succeeded();
    site.write("upload.waits", "");
    let mut job = site.spawn(deploy);
    site.files.await_line("steps");

    job.signal(Signal::INT);
    site.remove("upload.waits");

    assert_eq!((job.finish().code, site.steps().as_str()), (130, "upload"));
}

#[test]
fn failed_second_run_keeps_the_ticket() {
    let Some(site) = site() else { return };
    let [_, acquire, _, release] = scripts();
    site.run(acquire).succeeded();
    let password = site.files.read("password");
    site.write("password", "wrong");
    site.run(acquire).assert(69, "password");
    site.write("password", &password);
    site.run(release).succeeded();
    assert_eq!(site.server.get("lock:deploy"), None);
}

#[test]
fn wrong_password_fails_at_once() {
    let Some(site) = site() else { return };
    let [one_job, acquire, _, release] = scripts();
    site.write("password", "wrong");
    site.run(one_job).assert(69, "password");
    site.run(acquire).assert(69, "password");
    site.run(release).succeeded();
    assert_eq!(site.steps(), "");
}

#[test]
fn deployment_outlasts_a_restart() {
    let Some(site) = site() else { return };
    let [one_job, acquire, deploy, release] = scripts();
    site.write("upload.waits", "");
    let mut job = site.spawn(one_job);
    site.files.await_line("steps");
    site.server.restart();
    site.remove("upload.waits");
    job.finish().succeeded();

    site.run(acquire).succeeded();
    site.server.restart();
    site.run(deploy).succeeded();
    site.server.kill();
    site.run(deploy).assert(69, "refused");
    let mut last = site.spawn(release);
    std::thread::sleep(ms(300));
    site.server.restart();
    last.finish().succeeded();
    assert_eq!(
        (site.steps().as_str(), site.server.get("lock:deploy")),
        ("upload switch upload switch", None)
    );
}

#[test]
fn job_that_outlives_its_ticket_does_not_switch() {
    let Some(site) = site() else { return };
    let [_, acquire, deploy, release] = scripts();
    site.run(acquire).succeeded();
    site.write("upload.waits", "");
    let mut job = site.spawn(deploy);
    site.files.await_line("steps");
    site.server.set("lock:deploy", "the next pipeline");
    site.remove("upload.waits");
    assert_eq!(
        [
            job.finish().code,
            site.run(deploy).code,
            site.run(release).code
        ],
        [76; 3]
    );
    assert_eq!(site.steps(), "upload");
    assert_eq!(site.server.get("lock:deploy").unwrap(), "the next pipeline");
}

#[test]
fn paused_job_that_has_lost_its_lease_fails() {
    let Some(site) = site() else { return };
    site.write("upload.waits", "");
    let mut job = site.spawn(scripts()[0]);
    site.files.await_line("steps");
    let holder = site.holder("lock:deploy");
    send(holder, Signal::STOP);
    // Stands for the end of the ttl, and the pipeline that comes then.
    site.server.set("lock:deploy", "the next pipeline");
    site.remove("upload.waits");
    send(holder, Signal::CONT);
    assert_eq!(job.finish().code, 76);
    assert_eq!(site.server.get("lock:deploy").unwrap(), "the next pipeline");
}
