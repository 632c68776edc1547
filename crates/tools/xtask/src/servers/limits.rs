//! Lists the tests that cannot pass with a server or proxy, and why.

/// Tests that cannot pass with a server or proxy, and the reason.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Limit {
    pub(crate) why: &'static str,
    /// The beginnings of their names.
    pub(crate) tests: &'static [&'static str],
}

pub(super) const KVROCKS: &[Limit] = &[];

/// HAProxy forwards bytes.
pub(super) const HAPROXY: &[Limit] = &[NO_REFUSED_CONNECTIONS];

/// Twemproxy closes a connection if it does not support a command.
pub(super) const TWEMPROXY: &[Limit] =
    &[NO_USERS, NO_WAKING, NO_RESTARTS, NO_RESP3, NO_ERRORS, NO_INFO, NO_UNKNOWN_COMMANDS];

const NO_USERS: Limit = Limit {
    why: "it does not pass on who the client is",
    tests: &[
        "access::",
        "addresses::credentials_and_databases_in_urls_are_used",
        "compare::leases_work_without_scripts_if_the_server_compares",
        "error_codes::wrong_passwords_are_reported_but_not_shown",
        "long_lived::changed_credentials_are_used",
        "topology::silent_nodes_are_reported_by_the_deadline",
        "trial_lease::lease_that_could_not_be_released_is_not_acquired",
        "trial_lease::server_that_cannot_extend_leases_is_an_error",
        "trial_lease::server_without_scripts_and_compare_commands_is_an_error",
        "trial_lease::trial_lease_that_cannot_be_released_expires_soon",
        "trial_lease::trial_lease_uses_the_key_prefix",
    ],
};

const NO_WAKING: Limit = Limit { why: "it has no CLIENT TRACKING", tests: &["wake_on_release::"] };

const NO_RESTARTS: Limit =
    Limit { why: "a restart guard does not see a restart behind it", tests: &["restart_guard::"] };

const NO_RESP3: Limit =
    Limit { why: "it does not speak RESP3", tests: &["fencing::counter_is_checked_in_both_protocols"] };

const NO_ERRORS: Limit = Limit {
    why: "it accepts connections and commands for a server that is gone",
    tests: &[
        "acquire::killed_minority_does_not_delay_later_acquires",
        "broken_node::a_node_that_is_killed",
        "reconnect::restarted_server_is_reconnected",
        "reconnect::commands_for_a_stalled_server_are_bounded",
        "error_codes::real_servers_reply_with_the_expected_codes",
    ],
};

const NO_REFUSED_CONNECTIONS: Limit = Limit {
    why: "it accepts connections for a server that is gone",
    tests: &["broken_node::a_node_that_is_killed"],
};

const NO_INFO: Limit = Limit {
    why: "its INFO and TIME are not the server's",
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
