"""A remedy is a value inside pgha, but plain text in the documents that leave it."""

import marshal

from pgha.checks.findings import Checkup
from pgha.logs.own_messages import MessageAllowlist
from pgha.logs.redaction import Redactor
from pgha.messages.advice import Remedy, inv
from pgha.status.document import status_of
from pgha.status.escalation import Attempt, escalate_problem
from tests.unit.pinned.outputs import built_states

REDACTOR = Redactor([], MessageAllowlist(["node-0", "node-1", "node-2"]))


def test_the_documents_for_programs_hold_only_built_in_types():
    """Like a safe YAML writer, marshal rejects a subclass of str."""
    for state in built_states():
        status = status_of(state)
        for document in (status.as_dict(), Checkup("site", status.problems).as_dict()):
            assert marshal.loads(marshal.dumps(document)) == document


def test_a_report_keeps_the_commands_that_a_message_mentions():
    mentioning = []
    for state in built_states():
        for problem in status_of(state).problems:
            if problem.code == "init-unfinished":
                mentioning.append(problem.message)
            elif problem.remedy == (command := inv("recovery", node="node-1")):
                failed = Attempt(command, "node-1", problem.message, Remedy(), "", 0.0)
                mentioning.append(escalate_problem(problem, [failed], state).message)
    shown = [REDACTOR.text(message) for message in mentioning]
    assert any("`inv init` has not finished" in each for each in shown)
    assert any("`inv recovery --node node-1` has failed" in each for each in shown)
