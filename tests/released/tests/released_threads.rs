//! Runs the released tests of the blocking API. One of them starts itself by its name, so they
//! cannot be a module.

include!("../../../target/released-sources/2bf268d/crates/redlock-blocking/tests/threads.items");
