//! The tests that every adapter must pass on real servers.
//!
//! Each test is a function with an [`Adapter`] as its parameter. The [`suite!`] macro makes a `#[test]` of each of them
//! for one adapter, so that no adapter can leave one out.
//!
//! [`suite!`]: macro@crate::suite

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::unused_async,
    missing_docs,
    reason = "these are tests: they fail by panicking, and their names say what they test"
)]

mod support;

pub mod commands;
pub mod connection;
pub mod lease;
pub mod server;
pub mod verify;

pub use support::{Adapter, run};

/// Makes a `#[test]` of each function of the suite, for an adapter and a function that blocks on a future. The test of
/// `lease::acquire::name` is called `acquire::name`. An attribute before a name below goes to its test.
///
/// ```ignore
/// redlock_tests::suite!(Tokio, block_on);
/// ```
#[macro_export]
macro_rules! suite {
    ($adapter:ty, $block_on:path) => {
        $crate::suite! { @module $adapter, $block_on,
            lease::acquire: [
                acquire_without_a_quorum_fails_at_the_deadline,
                late_set_is_deleted,
                unreachable_minority_does_not_delay_acquire,
                failure_reasons_are_distinguished,
                even_node_counts_are_rejected,
                tie_ends_the_attempt,
                duplicate_nodes_are_rejected,
                zero_retry_delay_is_no_busy_loop,
                #[ignore = "slow"] killed_minority_does_not_delay_later_acquires,
                lease_is_acquired_extended_and_released,
                #[ignore = "slow"] waiting_caller_acquires_after_release_and_expiry,
                callers_of_one_manager_are_served_in_order,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            lease::release: [
                release_after_expiry_reports_the_loss,
                resource_stays_locked_for_the_least_span,
                dropped_release_still_deletes_the_key,
                release_of_a_stolen_key_reports_the_loss,
                #[ignore = "slow"] delete_does_not_overtake_a_delayed_set,
                release_succeeds_with_a_minority_down,
                release_keeps_another_clients_key,
                #[ignore = "slow"] released_resource_can_be_acquired_at_once,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            lease::hold_at_least: [
                #[ignore = "slow"] span_at_a_minority_is_not_reported_as_released,
                span_is_kept_at_the_memory_limit,
                #[ignore = "slow"] job_runs_once_among_many_clients,
                #[ignore = "slow"] release_that_is_cut_is_sent_again,
                #[ignore = "slow"] late_extension_does_not_shorten_the_span,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            lease::renewal: [
                #[ignore = "slow"] each_kind_of_lock_is_renewed_by_default,
                #[ignore = "slow"] renewal_ends_with_the_release,
                #[ignore = "slow"] renewals_keep_their_interval,
                extension_refused_by_a_quorum_ends_the_lease,
                #[ignore = "slow"] failed_extension_keeps_the_lease,
                #[ignore = "slow"] renewed_lease_outlives_its_ttl,
                #[ignore = "slow"] lease_expires_locally_when_the_quorum_is_gone,
                stolen_key_is_noticed_at_the_next_renewal,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            verify::settings: [
                invalid_ttls_are_rejected_before_sending,
                invalid_drift_factors_are_rejected,
                invalid_resources_and_addresses_are_rejected,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            lease::cancel: [
                acquire_dropped_at_any_poll_leaves_no_key,
                #[ignore = "slow"] leases_dropped_in_a_burst_leave_no_key,
                #[ignore = "slow"] leases_dropped_outside_the_runtime_leave_no_key,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            commands::compare: [
                leases_work_without_scripts_if_the_server_compares,
                lease_takes_three_commands,
                keys_of_other_clients_are_neither_extended_nor_deleted,
                lease_is_lost_if_its_key_has_another_type,
                dropped_lease_is_gone_although_the_server_has_lost_its_scripts,
                forbidden_get_is_an_error_for_one_key_and_a_loss_for_several,
                #[ignore = "slow"] concurrent_releases_get_their_own_results,
                leases_are_extended_at_the_memory_limit,
                commands_match_the_server,
                error_names_the_missing_right,
                #[ignore = "slow"] server_survives_many_extensions,
                commands_change_after_a_failover,
                nodes_may_support_different_commands,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            commands::refused: [
                #[ignore = "slow"] lease_needs_only_scripts,
                refused_scripts_are_replaced_by_compare_commands,
                #[ignore = "slow"] refused_tracking_disables_only_wake_on_release,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            connection::reconnect: [
                timed_out_set_is_deleted_when_it_runs,
                closed_idle_connection_is_replaced_without_delay,
                #[ignore = "slow"] connections_broken_under_load_leave_no_key,
                delayed_set_leaves_no_key,
                #[ignore = "slow"] acquire_succeeds_after_a_lost_reply,
                half_open_connection_is_replaced,
                #[ignore = "slow"] operation_timeout_holds_for_every_fault,
                #[ignore = "slow"] restarted_server_is_reconnected,
                #[ignore = "slow"] reset_idle_connections_cause_no_error,
                #[ignore = "slow"] commands_for_a_stalled_server_are_bounded,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            connection::broken_network: [
                #[ignore = "slow"] a_connection_that_is_half_open,
                #[ignore = "slow"] a_peer_that_accepts_and_never_answers,
                a_reply_cut_in_the_middle,
                #[ignore = "slow"] a_peer_that_sends_garbage,
                #[ignore = "slow"] connects_that_are_refused,
                a_release_cut_in_mid_flight,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            server::broken_node: [
                #[ignore = "slow"] a_node_that_is_frozen,
                #[ignore = "slow"] a_node_that_is_killed,
                a_node_that_restarts_empty_without_a_guard,
                a_node_that_restarts_with_its_data,
                #[ignore = "slow"] a_node_that_is_slow,
                #[ignore = "slow"] a_node_that_pauses_its_clients,
                a_node_that_forgets_its_scripts,
                #[ignore = "slow"] a_node_that_kills_its_clients,
                a_node_without_room_for_clients,
                #[ignore = "slow"] a_frozen_node_does_not_slow_the_others,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            lease::fencing: [
                tokens_increase,
                #[ignore = "slow"] tokens_increase_on_independent_nodes,
                different_counters_cost_no_attempt,
                tokens_increase_while_a_minority_is_down,
                #[ignore = "slow"] invalid_counter_costs_one_vote,
                tokens_follow_the_clock_by_default,
                #[ignore = "slow"] counter_is_checked_in_both_protocols,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            lease::exclusion: [
                #[ignore = "slow"] one_holder_at_a_time_while_nodes_fail,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            connection::health: [
                #[ignore = "slow"] states_follow_nodes_that_are_frozen_or_killed,
                #[ignore = "slow"] node_is_usable_after_a_late_reply_has_granted_a_lease,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            connection::malformed_replies: [
                #[ignore = "slow"] deep_nesting_overflows_no_stack,
                surplus_reply_is_not_used_for_the_next_command,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            connection::long_lived: [
                #[ignore = "slow"] connections_dropped_by_a_load_balancer_lose_no_lease,
                close_deletes_keys_left_by_broken_connections,
                #[ignore = "slow"] changed_credentials_are_used,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            server::error_codes: [
                error_codes_are_reported_as_node_faults,
                real_servers_reply_with_the_expected_codes,
                wrong_passwords_are_reported_but_not_shown,
                error_inside_a_script_has_a_remedy,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            server::new_server: [
                #[ignore = "slow"] each_kind_of_call_waits_for_the_guard,
                #[ignore = "slow"] guard_delays_only_the_first_client_of_a_server,
                #[ignore = "slow"] guard_of_zero_delays_no_call_and_restores_no_key,
                #[ignore = "slow"] call_waits_only_if_the_other_nodes_are_no_majority,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            server::restore: [
                #[ignore = "slow"] leases_outlast_a_crash,
                #[ignore = "slow"] leases_outlast_a_server_that_is_reached_late,
                #[ignore = "slow"] leases_outlast_a_long_load,
                #[ignore = "slow"] leases_outlast_the_restart_of_all_nodes,
                #[ignore = "slow"] leases_outlast_the_restart_of_a_primary,
                #[ignore = "slow"] leases_outlast_a_crash_without_the_info_permission,
                #[ignore = "slow"] lease_without_proof_is_lost_at_once,
                #[ignore = "slow"] lease_that_ends_during_a_restart_leaves_no_key,
                #[ignore = "slow"] restart_is_logged_once_with_its_leases,
                #[ignore = "slow"] only_held_leases_cause_probes,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            server::restart_guard: [
                #[ignore = "slow"] restart_guard_prevents_a_second_holder,
                #[ignore = "slow"] server_without_the_info_right_does_not_vote,
                #[ignore = "slow"] one_holder_at_a_time_while_servers_forget,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            verify::trial_lease: [
                server_without_scripts_and_compare_commands_is_an_error,
                lease_that_could_not_be_released_is_not_acquired,
                trial_lease_leaves_no_key,
                #[ignore = "slow"] trial_lease_that_cannot_be_released_expires_soon,
                trial_lease_uses_the_key_prefix,
                trial_with_fencing_on_independent_nodes,
                findings_are_the_same_in_both_protocols,
                #[ignore = "slow"] single_shard_of_a_cluster_is_an_error,
                replicas_of_other_servers_are_recognised,
                unsupported_restart_guard_is_refused_with_the_reason,
                nodes_that_share_keys_are_found,
                server_that_cannot_extend_leases_is_an_error,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            commands::access: [
                #[ignore = "slow"] documented_rights_are_sufficient_and_necessary,
                documented_rights_without_scripts_are_sufficient_and_necessary,
                #[ignore = "slow"] sentinel_setups_need_the_role_right,
                #[ignore = "slow"] wake_on_release_needs_the_tracking_right,
                joined_deletes_need_the_mget_right,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            connection::addresses: [
                #[ignore = "slow"] unix_socket_urls_are_accepted,
                #[ignore = "slow"] credentials_and_databases_in_urls_are_used,
                #[ignore = "slow"] name_with_a_new_address_is_followed,
                #[ignore = "slow"] reconnects_to_a_replica_are_limited,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            server::sentinel: [
                #[ignore = "needs a quiet machine"] serial_credentials_of_sentinels_and_primary_may_differ,
                #[ignore = "slow"] failover_keeps_or_reports_each_lease,
                #[ignore = "slow"] planned_failover_is_followed,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            verify::topology: [
                #[ignore = "slow"] suitable_nodes_have_no_findings,
                server_with_two_names_is_found,
                #[ignore = "slow"] shards_of_one_cluster_are_found,
                clock_difference_is_found,
                info_from_a_proxy_is_ignored,
                eviction_missing_persistence_and_replicas_are_found,
                #[ignore = "slow"] silent_nodes_are_reported_by_the_deadline,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            lease::wake_on_release: [
                #[ignore = "slow"] release_wakes_a_caller_of_another_manager,
                #[ignore = "slow"] expiry_wakes_a_waiting_caller,
                flushed_server_wakes_a_waiting_caller,
                key_that_is_gone_before_the_watch_wakes_at_once,
                #[ignore = "slow"] renewal_wakes_no_caller,
                tracking_starts_only_for_waiting_callers,
                close_ends_tracking,
                #[ignore = "slow"] lost_tracking_connection_is_replaced,
                #[ignore = "needs a quiet machine"] serial_managers_get_similar_shares,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            lease::run: [
                #[ignore = "slow"] run_stops_the_work_when_the_lease_expires,
                error_of_the_work_is_returned,
                validity_checks_need_no_network,
                run_releases_the_lease,
                close_releases_every_lease,
            ]
        }
        $crate::suite! { @module $adapter, $block_on,
            lease::several: [
                #[ignore = "slow"] opposite_order_is_no_deadlock,
                caller_holds_nothing_while_a_part_is_taken,
                loss_of_a_part_ends_the_whole,
                #[ignore = "slow"] acquire_of_several_dropped_at_any_poll_leaves_no_key,
                #[ignore = "slow"] lock_any_gives_each_resource_to_one_holder,
                #[ignore = "slow"] lock_all_excludes_all_locks_with_a_common_resource,
                lock_all_is_taken_while_a_node_is_down,
            ]
        }
    };
    (@module $adapter:ty, $block_on:path, $folder:ident::$module:ident: [$($(#[$mark:meta])? $test:ident),* $(,)?]) => {
        mod $module {
            use super::*;
            $(
                #[test]
                $(#[$mark])?
                fn $test() {
                    let test = $crate::suite::$folder::$module::$test::<$adapter>();
                    $block_on($crate::suite::run::<$adapter>(Box::pin(test)));
                }
            )*
        }
    };
}
