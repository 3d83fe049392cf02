/*
 * Keeps clients from ending, satisfying or starving a commit's wait for the quorum, and from
 * hearing of its success before it ends. docs/decisions/0012-the-commit-module.md explains why.
 */
#include "postgres.h"

#include "access/xact.h"
#include "common/ip.h"
#include "libpq/auth.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "postmaster/postmaster.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "tcop/utility.h"
#include "utils/pidfile.h"
#include "utils/wait_event.h"

PG_MODULE_MAGIC;

#define SETTING(name) (GetConfigOption("pgha." name, true, false) ?: "")
#if PG_VERSION_NUM >= 190000
#define LOG_LEVEL log_min_messages[MyBackendType]
#else
#define LOG_LEVEL log_min_messages
#endif
/* In a shutdown, a commit waits this much longer, so that no session is left to see its rows. */
#define SHUTDOWN_POLLS 10
#define POLL_MS 100

static emit_log_hook_type next_log;
static ProcessUtility_hook_type next_utility;
static ClientAuthentication_hook_type next_login;
static const PQcommMethods *next_socket;
static PQcommMethods our_socket;

/* The state of the current commit. usual_log_level is 0 unless LOG_LEVEL was lowered. */
static int usual_log_level;
static bool cancelled, restore_output;

/* The end of the last statement's COPY output and its result, while they are held back. type may be 0. */
static struct {
	bool copy_done;
	char type, body[COMPLETION_TAG_BUFSIZE];
	size_t length;
} held;
/* unconfirmed: the send buffer may have results of writes that are not committed yet. */
static bool unconfirmed, after_notice;

/* --- the wait for the quorum --- */

static bool server_is_stopping(void)
{
	char text[4096] = "";
	FILE *file = fopen("postmaster.pid", "r");

	if (file) {
		text[fread(text, 1, sizeof(text) - 1, file)] = '\0';
		fclose(file);
	}
	return strstr(text, "\n" PM_STATUS_STOPPING) != NULL;
}

/* Return false if the server goes down first. Which signals came, and from whom, does not matter. */
static bool wait_for_quorum(void)
{
	for (int polls = 0; polls < SHUTDOWN_POLLS;) {
		int events;

		ResetLatch(MyLatch);
		if (MyProc->syncRepState == SYNC_REP_WAIT_COMPLETE)
			return true;
		events = WaitLatch(MyLatch, WL_LATCH_SET | WL_POSTMASTER_DEATH | (ProcDiePending ? WL_TIMEOUT : 0),
			POLL_MS, WAIT_EVENT_SYNC_REP);
		if (events & WL_POSTMASTER_DEATH)
			break;
		polls += (events & WL_TIMEOUT) && server_is_stopping();
	}
	return false;
}

/*
 * After a cancel or a termination, SyncRepWaitForLSN warns just before it leaves the queue of
 * waiting commits. Go on waiting at that point. Everywhere else, signals act as they always do.
 */
static void on_log(ErrorData *message)
{
	if (MyProc && MyProc->syncRepState != SYNC_REP_NOT_WAITING && message->funcname &&
	    !strcmp(message->funcname, "SyncRepWaitForLSN")) {
		bool terminated = message->sqlerrcode == ERRCODE_ADMIN_SHUTDOWN;

		message->output_to_client = false;
		if (wait_for_quorum()) {
			cancelled = !terminated || QueryCancelPending;
			QueryCancelPending = false;
			/* After a termination, the caller disables the output. */
			restore_output = terminated && whereToSendOutput == DestRemote;
			message->output_to_server = false;
			return;
		}
		InterruptPending = ProcDiePending = true;
		whereToSendOutput = DestNone;
	}
	if (next_log)
		next_log(message);
}

/* PostgreSQL calls on_log only for a message that it would log. LOG ranks above ERROR here. */
static void log_warnings(void)
{
	if (LOG_LEVEL == LOG || LOG_LEVEL > WARNING) {
		usual_log_level = LOG_LEVEL;
		LOG_LEVEL = WARNING;
	}
}

static void on_transaction(XactEvent event, void *argument)
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE) {
		/* An exiting session drops its temporary tables. No client waits, and no signal would end the wait. */
		if (proc_exit_inprogress)
			synchronous_commit = Min(synchronous_commit, SYNCHRONOUS_COMMIT_LOCAL_FLUSH);
		unconfirmed |= TransactionIdIsValid(GetTopTransactionIdIfAny());
		log_warnings();
		return;
	}
	LOG_LEVEL = usual_log_level ?: LOG_LEVEL;
	if (restore_output)
		whereToSendOutput = DestRemote;
	/* A procedure is still to be cancelled, but a client's next statement is not. */
	if (cancelled && (ActivePortal || MyBackendType != B_BACKEND))
		InterruptPending = QueryCancelPending = true;
	usual_log_level = 0;
	cancelled = restore_output = unconfirmed = false;
}

/* COMMIT PREPARED and ROLLBACK PREPARED wait before any transaction callback runs. In a block they fail. */
static void on_utility(PlannedStmt *plan, const char *text, bool shared, ProcessUtilityContext context,
	ParamListInfo values, QueryEnvironment *environment, DestReceiver *to, QueryCompletion *result)
{
	TransactionStmt *it = (TransactionStmt *) plan->utilityStmt;

	if (IsA(it, TransactionStmt) && !IsTransactionBlock() &&
	    (it->kind == TRANS_STMT_COMMIT_PREPARED || it->kind == TRANS_STMT_ROLLBACK_PREPARED))
		log_warnings();
	next_utility(plan, text, shared, context, values, environment, to, result);
}

/* --- what the client receives --- */

static int release_result(void)
{
	bool copy_done = held.copy_done;
	char type = held.type;

	held.type = held.copy_done = 0;
	if (copy_done && next_socket->putmessage(PqMsg_CopyDone, NULL, 0))
		return EOF;
	return type ? next_socket->putmessage(type, held.body, held.length) : 0;
}

/*
 * The extended protocol buffers a statement's result before the commit begins, and any protocol the
 * end of COPY. Keep them out of the send buffer, which notices can fill, until another message follows.
 */
static int on_message(char type, const char *body, size_t length)
{
	bool is_result = type == PqMsg_CommandComplete || type == PqMsg_PortalSuspended;
	bool holds = (is_result || (type == PqMsg_CopyDone && !am_walsender)) && IsTransactionState() &&
		length <= sizeof(held.body);

	after_notice = type == PqMsg_NoticeResponse;
	/*
	 * A result and then a closed connection could pass for success. The second field is the severity,
	 * and both FATAL and PANIC close the connection.
	 */
	if (type == PqMsg_ErrorResponse && strcmp(body + strlen(body) + 1, "VERROR"))
		held.type = held.copy_done = 0;
	/* The result of a COPY joins the end of its output. */
	if (!after_notice && !(holds && is_result && !held.type) && release_result())
		return EOF;
	if (!holds)
		return next_socket->putmessage(type, body, length);
	if (is_result) {
		memcpy(held.body, body ?: "", length);
		held.length = length;
		held.type = type;
	} else
		held.copy_done = true;
	unconfirmed |= TransactionIdIsValid(GetTopTransactionIdIfAny());
	return 0;
}

/* PostgreSQL flushes after each notice. Any other flush is one that the client waits for. */
static int on_flush(void)
{
	if (after_notice) {
		after_notice = false;
		return unconfirmed ? 0 : next_socket->flush();
	}
	unconfirmed = false;
	return release_result() ?: next_socket->flush();
}

static void intercept_messages(void)
{
	next_socket = PqCommMethods;
	our_socket = *next_socket;
	our_socket.putmessage = on_message;
	our_socket.flush = on_flush;
	PqCommMethods = &our_socket;
}

/* --- who counts for the quorum, and who gets the last connections --- */

/* pgha.nodes is " NAME@ADDRESS NAME@ADDRESS ". It omits a node that is only about to join. */
static void on_login(Port *port, int status)
{
	const char *name = port->application_name ?: "", *nodes = SETTING("nodes");
	bool ours = port->raddr.addr.ss_family == AF_UNIX || !strcmp(port->user_name, SETTING("role"));
	int reserved = SuperuserReservedConnections + atoi(SETTING("node_connections")), unused;
	char from[NI_MAXHOST];

	if (next_login)
		next_login(port, status);
	intercept_messages();
	if (status == STATUS_OK && am_walsender) {
		pg_getnameinfo_all(&port->raddr.addr, port->raddr.salen, from, sizeof(from), NULL, 0, NI_NUMERICHOST);
		/* A WAL sender decides by its own copy of this setting whether its client counts. */
		if (!ours || (strcasestr(nodes, psprintf(" %s@", name)) && !strstr(nodes, psprintf(" %s@%s ", name, from))))
			SetConfigOption("synchronous_standby_names", "", PGC_SIGHUP, PGC_S_OVERRIDE);
	} else if (status == STATUS_OK && !ours && !HaveNFreeProcs(reserved, &unused))
		ereport(FATAL, errcode(ERRCODE_TOO_MANY_CONNECTIONS), errmsg("sorry, too many clients already"));
}

void _PG_init(void)
{
	RegisterXactCallback(on_transaction, NULL);
	next_log = emit_log_hook;
	emit_log_hook = on_log;
	next_utility = ProcessUtility_hook ?: standard_ProcessUtility;
	ProcessUtility_hook = on_utility;
	next_login = ClientAuthentication_hook;
	ClientAuthentication_hook = on_login;
}
