//! The listing of the page on several resources.

use redlock_tokio::{Config, MemoryServer, Tokio};

include_examples!("reference/several-resources": 0);

#[tokio::test(start_paused = true)]
async fn export_runs_only_while_one_of_twelve_slots_is_free() {
    let server = MemoryServer::new(Tokio::default());
    let [manager, other] = [(); 2].map(|()| Manager::single(&server, Config::default()).unwrap());
    let mut held = Vec::new();
    for slot in 0..12 {
        export(&manager).await.unwrap();
        held.push(
            other
                .lock(format!("lock:export:{slot}"))
                .acquire()
                .await
                .unwrap(),
        );
    }

    assert!(export(&manager).await.is_err());
}
