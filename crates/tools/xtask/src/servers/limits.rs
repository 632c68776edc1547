//! Lists the tests that cannot pass with a server or proxy, and why.

/// Tests that cannot pass with a server or proxy, and the reason.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Limit {
    pub(crate) why: &'static str,
    /// Parts of their names.
    pub(crate) tests: &'static [&'static str],
}

/// Kvrocks shares the protocol with Redis.
pub(super) const KVROCKS: &[Limit] = &[
    NO_USERS,
    NO_WAKING,
    NO_RESTARTS,
    NO_INFO,
    OTHER_ADMINISTRATION,
    OTHER_TYPES,
];

/// HAProxy forwards bytes.
pub(super) const HAPROXY: &[Limit] = &[NO_REFUSED_CONNECTIONS];

/// Twemproxy closes a connection if it does not support a command.
pub(super) const TWEMPROXY: &[Limit] = &[
    NO_USERS,
    NO_WAKING,
    NO_RESTARTS,
    NO_RESP3,
    NO_ERRORS,
    NO_INFO,
    NO_PASSWORDS,
    NO_UNKNOWN_COMMANDS,
    NO_READ_AFTER_RESET,
];

const NO_USERS: Limit = Limit {
    why: "it has no users",
    tests: &[
        "access::",
        "addresses::credentials_and_databases_in_urls_are_used",
        "compare::leases_work_without_scripts_if_the_server_compares",
        "deployments::documented_rights_are_enough",
        "error_codes::wrong_passwords_are_reported_but_not_shown",
        "long_lived::changed_credentials_are_used",
        "topology::silent_nodes_are_reported_by_the_deadline",
        "trial_lease::lease_that_could_not_be_released_is_not_acquired",
        "trial_lease::server_that_cannot_extend_leases_is_an_error",
        "trial_lease::server_without_scripts_and_compare_commands_is_an_error",
        "trial_lease::trial_lease_that_cannot_be_released_expires_soon",
        "trial_lease::trial_lease_uses_the_key_prefix",
        "transient::lasting_error_of_a_claim",
    ],
};

const NO_PASSWORDS: Limit = Limit {
    why: "it does not pass on passwords",
    tests: &[
        "connection::changed_password_is_used",
        "connection::many_distant_clients_get_each_item_once",
    ],
};

const NO_WAKING: Limit = Limit {
    why: "it has no CLIENT TRACKING",
    tests: &[
        "wake_on_release::",
        "idle_workers::",
        "cost_idle_workers_nothing",
    ],
};

const NO_RESTARTS: Limit = Limit {
    why: "a restart guard does not see its restarts",
    tests: &["restart_guard::"],
};

const NO_RESP3: Limit = Limit {
    why: "it does not speak RESP3",
    tests: &["fencing::counter_is_checked_in_both_protocols"],
};

const NO_ERRORS: Limit = Limit {
    why: "it accepts connections for a server that is gone, and replies with errors of its own",
    tests: &[
        "acquire::killed_minority_does_not_delay_later_acquires",
        "broken_node::a_node_that_is_killed",
        "health::states_follow_nodes_that_are_frozen_or_killed",
        "reconnect::restarted_server_is_reconnected",
        "limits::workers_alone_drain_a_full_server",
        "reconnect::commands_for_a_stalled_server_are_bounded",
        "error_codes::real_servers_reply_with_the_expected_codes",
    ],
};

const NO_REFUSED_CONNECTIONS: Limit = Limit {
    why: "it accepts connections for a server that is gone",
    tests: &["broken_node::a_node_that_is_killed"],
};

const NO_INFO: Limit = Limit {
    why: "its INFO is not that of Redis",
    tests: &[
        "topology::",
        "trial_lease::findings_are_the_same_in_both_protocols",
        "trial_lease::trial_with_fencing_on_independent_nodes",
    ],
};

const NO_UNKNOWN_COMMANDS: Limit = Limit {
    why: "it closes the connection at a command that it does not know, such as INFO",
    tests: &[
        "connections_of_the_redis_crate_work_as_nodes",
        "error_codes::error_inside_a_script_has_a_remedy",
        "lock_and_fencing_key_must_share_a_cluster_slot",
        "operation_timeout_holds_on_a_connection_manager",
        "trial_lease::nodes_that_share_keys_are_found",
        "trial_lease::replicas_of_other_servers_are_recognised",
        "trial_lease::unsupported_restart_guard_is_refused_with_the_reason",
    ],
};

const NO_READ_AFTER_RESET: Limit = Limit {
    why: "it drops the last commands of a client that disconnects without reading its replies",
    tests: &["stopped_runtime::leases_of_tasks_and_threads_are_released_without_close"],
};

const OTHER_ADMINISTRATION: Limit = Limit {
    why: "its settings, files, replication and commands for administrators are not those of Redis",
    tests: &[
        "addresses::name_with_a_new_address_is_followed",
        "addresses::reconnects_to_a_replica_are_limited",
        "at_the_memory_limit",
        "bad_input::wait_ends_at_an_error_that_lasts",
        "broken_node::a_node_that_kills_its_clients",
        "broken_node::a_node_that_pauses_its_clients",
        "broken_node::a_node_that_restarts_empty",
        "cluster",
        "dead_letters::blocking_call_makes_room_on_a_full_server",
        "deployments::",
        "error_codes::error_inside_a_script_has_a_remedy",
        "error_codes::real_servers_reply_with_the_expected_codes",
        "faults::end_outlasts_a_short_refusal",
        "faults::part_of_a_script_in_the_log_loses_no_item",
        "holders::watch_follows_a_key_to_another_shard",
        "limits::workers_alone_drain_a_full_server",
        "reconnect::restarted_server_is_reconnected",
        "sentinel::",
        "transient::server_without_time",
    ],
};

const OTHER_TYPES: Limit = Limit {
    why: "it treats other data in the place of a lock or a counter differently",
    tests: &[
        "bad_input::foreign_key_in_the_way_is_reported_and_loses_nothing",
        "fencing::counter_is_checked_in_both_protocols",
        "holders::acquire_with_a_label_is_one_set_and_its_holder_one_get",
    ],
};
