//! The periodic job in processes that are replaced, in paused time.

#[path = "../../src/job.rs"]
mod job;

use std::time::Duration;

use redlock_tokio::{Config, Manager, MemoryServer, Tokio};
use tokio::time::timeout;

#[tokio::test(start_paused = true)]
async fn job_runs_each_hour_however_often_it_is_deployed() {
    const MINUTES: u64 = 150;

    for deploys in [1, 2, 6] {
        let server = MemoryServer::new(Tokio::default());
        let lifetime = Duration::from_secs(60 * MINUTES / deploys);

        let mut runs = 0;
        for _ in 0..deploys {
            let manager = Manager::single(&server, Config::default()).unwrap();
            timeout(lifetime, job::run(&manager)).await.unwrap_err();
            manager.close().await;
            runs += manager.stats().acquired;
        }
        assert_eq!(runs, 3, "with {deploys} deploys");
    }
}
