//! Clients that acquire the same lease in turn, as tasks or as processes.

pub(crate) mod bare_line;
pub(crate) mod contention_worker;
pub(crate) mod hold_record;
pub(crate) mod running;
pub(crate) mod worker_process;
