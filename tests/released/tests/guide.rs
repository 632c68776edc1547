//! Compiles the programs of the released guide and recipes with the current crates, and runs the
//! tests of its chapter on testing. `cargo xtask upgrade` extracts the listings from git.

#![allow(
    dead_code,
    unreachable_pub,
    reason = "the programs are compiled as they are printed, and not run"
)]

/// Includes listings by their page and their numbers there.
macro_rules! listings {
    ($page:literal: $($number:literal)*) => {
        $(include!(concat!(
            std::env!("REDLOCK_RELEASED_STATE"), "/", $page, ".", $number, ".rs"
        ));)*
    };
}

/// Makes a module of the project `hello` with each of these listings.
macro_rules! hello {
    ($page:literal: $($name:ident = $number:literal),* $(,)?) => {$(
        mod $name {
            listings!("docs/guide/1-first-lock": 0);
            listings!($page: $number);
        }
    )*};
}

mod readme {
    listings!("README": 0);
}

hello!("docs/guide/1-first-lock": plain = 1, short_ttl = 2, not_renewed = 4);

hello!("docs/guide/2-holding-a-lease":
    acquired = 0,
    in_a_struct = 1,
    selecting = 2,
    extended = 3,
    acquired_twice = 4,
    on_a_thread = 8,
    locking_nothing = 9,
);

hello!("docs/guide/3-waiting-and-errors": skipping = 0, failing = 1);

hello!("docs/guide/4-fencing": paused_holder = 0);

mod redlock_mode {
    listings!("docs/guide/5-redlock-mode": 0 1);
}

mod testing {
    mod invoices {
        listings!("docs/guide/6-testing": 0);
    }
    listings!("docs/guide/6-testing": 1 2);
}

mod http_service {
    listings!("docs/recipes/http-service": 0 1);
}

mod leader {
    listings!("docs/recipes/leader": 0 1 2 3 4 5);
}

mod first_worker {
    listings!("docs/recipes/queue-worker": 0);
}

mod thumbnails {
    listings!("docs/recipes/queue-worker": 1);
}

mod producer {
    use crate::thumbnails;
    listings!("docs/recipes/queue-worker": 2);
}

mod worker {
    use crate::thumbnails;
    listings!("docs/recipes/queue-worker": 3 4 5 6 7 8);
    listings!("docs/recipes/leader": 3);
}

mod outage {
    listings!("docs/errors": 1);
}

mod settings {
    listings!("docs/reference/settings": 0);
}

mod semaphore {
    listings!("docs/reference/several-resources": 0);
}
