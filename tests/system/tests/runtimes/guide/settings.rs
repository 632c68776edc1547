//! The listing of the page on settings.

include_examples!("reference/settings": 0);

#[test]
fn lock_keeps_the_settings_of_its_manager_and_adds_its_own() {
    let lock = report_lock("redis://127.0.0.1:6379").unwrap();

    let config = lock.config().unwrap();

    assert_eq!(config.ttl().as_duration(), Duration::from_secs(50));
    assert_eq!(config.max_hold(), Some(Duration::from_secs(600)));
}
