//! Tables of the methods of `Manager`, `Lock`, `Lease` and others, for the documentation of the
//! adapters.
//!
//! The page of an alias for a type of another crate has its methods only through JavaScript. These
//! tables need no script. The links lead to the adapter's own module `generic`, so that they work
//! where only the adapter is documented.

/// The methods of [`Manager`](crate::Manager), as the text of a doc attribute.
#[macro_export]
macro_rules! manager_methods {
    () => {
        "
| method | what it does |
| --- | --- |
| [`single(node, config)`](redlock_driver::Manager::single) | makes a manager for one logical Redis |
| [`redlock(nodes, config)`](redlock_driver::Manager::redlock) | makes a manager for independent primaries, of which a majority must grant each lease |
| [`lock(resource)`](redlock_driver::Manager::lock) | makes a lock for a resource; for a `&String`, pass `name.as_str()` |
| [`close().await`](redlock_driver::Manager::close) | releases all leases and closes the connections, in bounded time |
| [`lock_all(resources)`](redlock_driver::Manager::lock_all) | makes a lock for all of these resources together |
| [`lock_any(resources)`](redlock_driver::Manager::lock_any) | makes a lock for one of several resources, whichever is free |
| [`holder(resource).await`](redlock_driver::Manager::holder) | reads who holds a resource |
| [`watch_holder(resource)`](redlock_driver::Manager::watch_holder) | reports who holds a resource, and each change |
| [`health()`](redlock_driver::Manager::health) | the state of each node, and whether a majority is usable; does no I/O |
| [`probe(resource).await`](redlock_driver::Manager::probe) | asks each node whether it would grant a lease, and returns the health |
| [`verify(limit).await`](redlock_driver::Manager::verify), [`verify_with`](redlock_driver::Manager::verify_with) | check the nodes with a trial lease, and return the problems and risks |
| [`stats()`](redlock_driver::Manager::stats) | counters of all operations so far, and the oldest held lease |
| [`oldest_lease_where(predicate)`](redlock_driver::Manager::oldest_lease_where) | the oldest held lease of some resources, such as all but that of a leader |
| [`set_listener(listener)`](redlock_driver::Manager::set_listener) | reports each renewal, failed attempt and other event of the leases to a function |
| [`config()`](redlock_driver::Manager::config) | the settings with which locks start |
| [`single_on`](redlock_driver::Manager::single_on), [`redlock_on`](redlock_driver::Manager::redlock_on) | make a manager on a runtime handle of your own |
"
    };
}

/// The methods of [`Lock`](crate::Lock), as the text of a doc attribute.
#[macro_export]
macro_rules! lock_methods {
    () => {
        "
| method | what it does |
| --- | --- |
| [`run(work).await`](redlock_driver::Lock::run) | acquires a lease, runs the work while it is held, and releases it |
| [`run_within(patience, work).await`](redlock_driver::Lock::run_within) | does so, and waits this long for the lease |
| [`acquire().await`](redlock_driver::Lock::acquire) | acquires a lease, with the configured number of attempts |
| [`acquire_within(patience).await`](redlock_driver::Lock::acquire_within) | acquires a lease with as many attempts as fit into this time |
| [`try_acquire().await`](redlock_driver::Lock::try_acquire) | acquires a lease with one attempt |
| [`ttl(duration)`](redlock_driver::Lock::ttl) | sets the time after which a lease expires if it is not renewed |
| [`auto_renew(renewal)`](redlock_driver::Lock::auto_renew) | sets when the lease is renewed, or turns that off |
| [`fencing(key)`](redlock_driver::Lock::fencing) | takes a fencing token with each lease |
| [`shared_fencing(key)`](redlock_driver::Lock::shared_fencing) | does so from a counter that several resources share |
| [`hold_at_least(span)`](redlock_driver::Lock::hold_at_least) | keeps the resource locked for this long, even if the lease is released before |
| [`label(text)`](redlock_driver::Lock::label) | stores this text, the host, the process id and the time with each lease |
| [`configure(change)`](redlock_driver::Lock::configure) | changes any of the settings |
| [`take_over(ticket).await`](redlock_driver::Lock::take_over) | takes over a lease that another process has handed over |
| [`resource()`](redlock_driver::Lock::resource), [`resources()`](redlock_driver::Lock::resources), [`config()`](redlock_driver::Lock::config) | the resources and the settings |
"
    };
}

/// The methods of [`Lease`](crate::Lease), as the text of a doc attribute.
#[macro_export]
macro_rules! lease_methods {
    () => {
        "
| method | what it does |
| --- | --- |
| [`run(work).await`](redlock_driver::Lease::run) | runs the work while the lease is held, and drops it if the lease is lost |
| [`lost().await`](redlock_driver::Lease::lost) | resolves with the reason when the lease is lost |
| [`check()?`](redlock_driver::Lease::check) | fails if the lease is lost; for use between the steps of work that computes |
| [`extend(ttl).await`](redlock_driver::Lease::extend) | sets the ttl of the lease, starting now |
| [`release().await`](redlock_driver::Lease::release) | releases the lease, and returns whether that worked |
| [`fencing_token()`](redlock_driver::Lease::fencing_token) | the fencing token, if the lock takes one; the protected resource should refuse older ones |
| [`require_fencing_token()?`](redlock_driver::Lease::require_fencing_token) | the same, or an error if the lock takes none |
| [`is_valid()`](redlock_driver::Lease::is_valid), [`valid_for()`](redlock_driver::Lease::valid_for) | whether the lease is held, and for how long; read the clock and need no network |
| [`hand_over(span).await`](redlock_driver::Lease::hand_over) | keeps the resource locked for another process, and returns the ticket for it |
| [`resource()`](redlock_driver::Lease::resource), [`resources()`](redlock_driver::Lease::resources), [`token()`](redlock_driver::Lease::token) | the keys in Redis, and their value |
"
    };
}

/// The methods of [`Locks`](crate::Locks), as the text of a doc attribute.
#[macro_export]
macro_rules! locks_methods {
    () => {
        "
| method | what it does |
| --- | --- |
| [`new(locks)`](redlock_driver::Locks::new) | combines locks of any managers |
| [`run(work).await`](redlock_driver::Locks::run) | acquires all leases, runs the work while they are held, and releases them |
| [`run_within(patience, work).await`](redlock_driver::Locks::run_within) | does so, and waits this long for the leases |
| [`acquire().await`](redlock_driver::Locks::acquire) | acquires all leases, or none |
| [`acquire_within(patience).await`](redlock_driver::Locks::acquire_within) | does so, and tries for this long |
| [`try_acquire().await`](redlock_driver::Locks::try_acquire) | acquires all leases with one attempt for each |
"
    };
}

/// The methods of [`Leases`](crate::Leases), as the text of a doc attribute.
#[macro_export]
macro_rules! leases_methods {
    () => {
        "
| method | what it does |
| --- | --- |
| [`run(work).await`](redlock_driver::Leases::run) | runs the work while all leases are held, and drops it if one is lost |
| [`lost().await`](redlock_driver::Leases::lost) | resolves when the first of the leases is lost, and says which |
| [`check()?`](redlock_driver::Leases::check) | fails if one of the leases is lost |
| [`extend(ttl).await`](redlock_driver::Leases::extend) | sets the ttl of all leases, starting now |
| [`release().await`](redlock_driver::Leases::release) | releases all leases, and returns whether that worked |
| [`is_valid()`](redlock_driver::Leases::is_valid), [`valid_for()`](redlock_driver::Leases::valid_for) | whether all leases are held, and for how long; read the clock and need no network |
| [`iter()`](redlock_driver::Leases::iter) | iterates over the leases |
"
    };
}

/// The methods of [`AnyLock`](crate::AnyLock), as the text of a doc attribute.
#[macro_export]
macro_rules! any_lock_methods {
    () => {
        "
| method | what it does |
| --- | --- |
| [`run(work).await`](redlock_driver::AnyLock::run) | acquires a lease, runs the work while it is held, and releases it |
| [`run_within(patience, work).await`](redlock_driver::AnyLock::run_within) | does so, and waits this long for the lease |
| [`acquire().await`](redlock_driver::AnyLock::acquire) | acquires a lease on one of the resources, with the configured number of attempts |
| [`acquire_within(patience).await`](redlock_driver::AnyLock::acquire_within) | waits this long for the first resource that is released |
| [`try_acquire().await`](redlock_driver::AnyLock::try_acquire) | acquires a lease with one attempt for each resource |
| [`ttl(duration)`](redlock_driver::AnyLock::ttl) | sets the time after which a lease expires if it is not renewed |
| [`auto_renew(renewal)`](redlock_driver::AnyLock::auto_renew) | sets when the lease is renewed, or turns that off |
| [`fencing(key)`](redlock_driver::AnyLock::fencing) | takes a fencing token with each lease |
| [`shared_fencing(key)`](redlock_driver::AnyLock::shared_fencing) | does so from a counter that several resources share |
| [`hold_at_least(span)`](redlock_driver::AnyLock::hold_at_least) | keeps the resource locked for this long, even if the lease is released before |
| [`label(text)`](redlock_driver::AnyLock::label) | stores this text, the host, the process id and the time with each lease |
| [`configure(change)`](redlock_driver::AnyLock::configure) | changes any of the settings |
| [`resources()`](redlock_driver::AnyLock::resources), [`config()`](redlock_driver::AnyLock::config) | the resources and the settings |
"
    };
}
