"""Runs those tests of `psql`, `shell`, `tunnel` and the deploy methods in which SSH matters."""

from __future__ import annotations

from tests.integration.access.test_sessions import (  # noqa: F401
    test_a_connection_runs_commands_on_the_primarys_host,
    test_a_lock_keeps_other_operators_out_but_not_its_holder,
    test_ctrl_c_ends_a_script_of_psql,
    test_lost_sql_session_reports_that_the_outcome_is_unknown,
    test_psql_has_a_prompt_at_a_terminal,
    test_psql_runs_a_command_or_standard_input_and_returns_its_exit_code,
    test_shell_runs_in_the_nodes_container_and_returns_the_exit_code,
    test_special_characters_in_a_database_name_and_command_reach_psql_unchanged,
    test_sql_is_one_transaction_and_an_error_has_its_sqlstate,
    test_tunnel_command_prints_its_port_and_exits_cleanly_on_ctrl_c,
)
from tests.integration.tunnels import opened  # noqa: F401
