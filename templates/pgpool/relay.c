/*
 * pgha: a session with one backend is passed through byte for byte.
 *
 * Pgpool-II parses statements and tracks transactions to keep several backends in step. With one
 * backend it has nothing to keep in step, and every guess about the session can only be wrong. So
 * this relay reads only the messages' headers, to find Pgpool-II's own commands (SHOW POOL_NODES,
 * PGPOOL SET). It is included at the end of src/protocol/child.c.
 */
#include <fcntl.h>
#include <poll.h>
#include <openssl/err.h>

#include "parser/parser.h"
#include "protocol/pool_proto_modules.h"

#define HEADER_BYTES 5
/* A longer statement is none of Pgpool-II's own. */
#define OWN_COMMAND_BYTES 1024

/* One direction. In buffer: sent <= scanned <= filled. */
typedef struct
{
	POOL_CONNECTION *from, *to;
	char		buffer[65536];
	size_t		sent, scanned, filled;
	size_t		body_left;		/* of the message under way, beyond `scanned` */
	bool		can_read, can_write;
	short		read_waits_for, write_waits_for;	/* TLS may have to write in order to read */
	bool		ended;			/* the sender has closed */
	bool		broken;			/* the receiver has closed */
} Flow;

typedef struct
{
	Flow		up, down;		/* to PostgreSQL, to the client */
	int			answers_due;	/* ReadyForQuery messages that PostgreSQL has yet to send */
	bool		unsynced;		/* the client is amid the extended protocol */
	bool		own_command;	/* up.scanned is at one, which waits for its turn */
} Relay;

static void
set_blocking(POOL_CONNECTION *con, bool blocking)
{
	int			flags = fcntl(con->fd, F_GETFL);

	fcntl(con->fd, F_SETFL, blocking ? flags & ~O_NONBLOCK : flags | O_NONBLOCK);
}

/* Read or write. Returns the bytes; 0: the peer is gone; -1: wait for *waits_for. */
static ssize_t
transfer(POOL_CONNECTION *con, bool writes, char *data, size_t size, short *waits_for)
{
	ssize_t		done;

	*waits_for = writes ? POLLOUT : POLLIN;
	if (con->ssl_active <= 0)
	{
		done = writes ? write(con->fd, data, size) : read(con->fd, data, size);
		return done >= 0 ? done : errno == EAGAIN || errno == EINTR ? -1 : 0;
	}
	ERR_clear_error();
	done = writes ? SSL_write(con->ssl, data, size) : SSL_read(con->ssl, data, size);
	switch (SSL_get_error(con->ssl, done))
	{
		case SSL_ERROR_NONE:
			return done;
		case SSL_ERROR_WANT_READ:
			*waits_for = POLLIN;
			return -1;
		case SSL_ERROR_WANT_WRITE:
			*waits_for = POLLOUT;
			return -1;
		default:
			return 0;
	}
}

static void
flow_begin(Flow *flow, POOL_CONNECTION *from, POOL_CONNECTION *to)
{
	flow->from = from;
	flow->to = to;
	flow->sent = flow->scanned = flow->body_left = 0;
	flow->can_read = flow->can_write = true;
	flow->ended = flow->broken = false;
	/* What the login has read ahead. */
	flow->filled = Min((size_t) from->len, sizeof(flow->buffer));
	pool_read(from, flow->buffer, flow->filled);
	set_blocking(from, false);
	if (from->ssl_active > 0)
	{
		SSL_set_mode(from->ssl, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
		SSL_set_read_ahead(from->ssl, 1);
	}
}

static bool
has_room(const Flow *flow)
{
	return !flow->ended && flow->filled < sizeof(flow->buffer);
}

static bool
has_unsent(const Flow *flow)
{
	return flow->sent < flow->scanned;
}

static void
flow_read(Flow *flow)
{
	ssize_t		done;

	if (!flow->can_read || !has_room(flow))
		return;
	done = transfer(flow->from, false, flow->buffer + flow->filled,
					sizeof(flow->buffer) - flow->filled, &flow->read_waits_for);
	flow->ended = done == 0;
	flow->filled += Max(done, 0);
	/* poll() does not see what OpenSSL has read already. */
	flow->can_read = done > 0 && flow->from->ssl_active > 0 && SSL_has_pending(flow->from->ssl);
}

static void
flow_write(Flow *flow)
{
	while (has_unsent(flow) && flow->can_write && !flow->broken)
	{
		ssize_t		done = transfer(flow->to, true, flow->buffer + flow->sent,
									flow->scanned - flow->sent, &flow->write_waits_for);

		flow->can_write = done >= 0;
		flow->broken = done == 0;
		flow->sent += Max(done, 0);
	}
	if (flow->broken || !has_unsent(flow))
	{
		flow->filled -= flow->scanned;
		memmove(flow->buffer, flow->buffer + flow->scanned, flow->filled);
		flow->sent = flow->scanned = 0;
	}
}

/* Pass over the message under way. Returns the next one if its header has come, else NULL. */
static char *
next_message(Flow *flow, size_t *body_bytes)
{
	size_t		passed = Min(flow->body_left, flow->filled - flow->scanned);
	uint32		length;

	flow->scanned += passed;
	flow->body_left -= passed;
	if (flow->filled - flow->scanned < HEADER_BYTES)
		return NULL;
	memcpy(&length, flow->buffer + flow->scanned + 1, sizeof(length));
	/* A length that is none is for the receiver to refuse. */
	*body_bytes = Max(ntohl(length), 4) - 4;
	return flow->buffer + flow->scanned;
}

static bool
has_whole(const Flow *flow, size_t body_bytes)
{
	return flow->filled - flow->scanned >= HEADER_BYTES + body_bytes;
}

static void
let_pass(Flow *flow, size_t body_bytes)
{
	flow->scanned += HEADER_BYTES;
	flow->body_left = body_bytes;
}

/* Whether SimpleQuery() answers this statement without a backend. */
static bool
is_own_command(const char *text, size_t bytes)
{
	static const char *const shown[] = {
		"pool_status", "pool_pools", "pool_processes", "pool_nodes", "pool_version", "pool_cache",
		"pool_health_check_stats", "pool_backend_stats"
	};
	List	   *statements;
	Node	   *node;
	bool		error;

	if (bytes == 0 || text[bytes - 1] != '\0')
		return false;
	if (!strcasestr(text, "pgpool") && !(strcasestr(text, "pool_") && strcasestr(text, "show")))
		return false;
	MemoryContextResetAndDeleteChildren(QueryContext);
	statements = raw_parser(text, RAW_PARSE_DEFAULT, bytes, &error, true);
	if (list_length(statements) != 1)
		return false;
	node = raw_parser2(statements);
	if (IsA(node, VariableShowStmt))
		for (size_t i = 0; i < lengthof(shown); i++)
			if (strcmp(((VariableShowStmt *) node)->name, shown[i]) == 0)
				return true;
	return IsA(node, PgpoolVariableShowStmt) || IsA(node, PgpoolVariableSetStmt) ||
		IsA(node, PgpoolQueryCacheStmt);
}

/* PostgreSQL 17, "Message Formats", has the letters. */
static void
scan_requests(Relay *relay)
{
	Flow	   *up = &relay->up;
	char	   *message;
	size_t		bytes;

	while (!relay->own_command && (message = next_message(up, &bytes)))
	{
		if (*message == 'Q' && !relay->unsynced && bytes <= OWN_COMMAND_BYTES)
		{
			if (!has_whole(up, bytes))
				return;
			if ((relay->own_command = is_own_command(message + HEADER_BYTES, bytes)))
				return;
		}
		if (memchr("QSF", *message, 3))
		{
			relay->answers_due++;
			relay->unsynced = false;
		}
		else if (memchr("PBEDC", *message, 5))
			relay->unsynced = true;
		let_pass(up, bytes);
	}
}

static void
scan_answers(Relay *relay)
{
	Flow	   *down = &relay->down;
	char	   *message;
	size_t		bytes;

	while ((message = next_message(down, &bytes)))
	{
		if (*message == 'Z' && bytes == 1)
		{
			if (!has_whole(down, bytes))
				return;
			down->from->tstate = message[HEADER_BYTES];
			relay->answers_due = Max(relay->answers_due - 1, 0);
		}
		/* PostgreSQL ignores a Sync that comes during COPY FROM STDIN. */
		else if (*message == 'G')
			relay->answers_due = 0;
		let_pass(down, bytes);
	}
}

/* Once the client has all earlier answers. Returns whether it was the command's turn. */
static bool
answer_own_command(Relay *relay, POOL_CONNECTION_POOL *backend)
{
	Flow	   *up = &relay->up, *down = &relay->down;
	char	   *message;
	size_t		bytes;

	if (!relay->own_command || relay->answers_due || up->scanned || down->filled || down->body_left)
		return false;
	message = next_message(up, &bytes);
	relay->own_command = false;
	if (down->from->tstate == 'E')
	{
		/* In a failed transaction PostgreSQL refuses it, like any other. */
		relay->answers_due++;
		let_pass(up, bytes);
		return true;
	}
	MemoryContextResetAndDeleteChildren(QueryContext);
	set_blocking(up->from, true);
	SimpleQuery(up->from, backend, bytes, message + HEADER_BYTES);
	pool_flush(up->from);
	set_blocking(up->from, false);
	up->sent = up->scanned = HEADER_BYTES + bytes;
	return true;
}

/* Sleep until a flow can go on. */
static void
await(Relay *relay)
{
	Flow	   *flows[2] = {&relay->up, &relay->down};
	struct pollfd ends[2] = {{relay->up.from->fd, 0, 0}, {relay->down.from->fd, 0, 0}};
	int			limit_s = relay->answers_due ? 0 : pool_config->client_idle_limit;
	int			limit_ms = limit_s > 0 ? Min(limit_s, INT_MAX / 1000) * 1000 : -1;

	for (int i = 0; i < 2; i++)
	{
		if (has_room(flows[i]) && flows[i]->can_read)
			limit_ms = 0;
		else if (has_room(flows[i]))
			ends[i].events |= flows[i]->read_waits_for;
		if (has_unsent(flows[i]))
			ends[1 - i].events |= flows[i]->write_waits_for;
	}
	/* Else poll() would report a closed socket again and again. */
	for (int i = 0; i < 2; i++)
		if (!ends[i].events)
			ends[i].fd = -1;
	if (poll(ends, 2, limit_ms) == 0 && limit_ms > 0)
		ereport(FRONTEND_ERROR,
				(pool_error_code("57000"), errmsg("terminating connection due to client_idle_limit")));
	for (int i = 0; i < 2; i++)
	{
		flows[i]->can_read |= ends[i].revents != 0;
		flows[i]->can_write |= ends[1 - i].revents != 0;
	}
}

static POOL_CONNECTION *
only_backend(POOL_CONNECTION_POOL *backend)
{
	POOL_CONNECTION *found = NULL;

	for (int i = 0; i < NUM_BACKENDS; i++)
	{
		if (!CONNECTION_SLOT(backend, i))
			continue;
		if (found)
			return NULL;
		found = CONNECTION(backend, i);
	}
	return found;
}

/* Serve a session to its end. Returns false, and does nothing, if it needs more than a relay. */
static bool
pgha_relay(POOL_CONNECTION *frontend, POOL_CONNECTION_POOL *backend)
{
	static Relay relay;
	POOL_CONNECTION *server = only_backend(backend);
	Flow	   *up = &relay.up, *down = &relay.down;

	if (!server || MAJOR(backend) != PROTO_MAJOR_V3 || pool_config->connection_cache ||
		pool_config->memory_cache_enabled)
		return false;
	MemoryContextSwitchTo(QueryContext);
	pool_flush(frontend);
	/* Pgpool-II's Terminate at the end would be taken for the rest of a message that was cut off. */
	server->no_forward = 1;
	flow_begin(up, frontend, server);
	flow_begin(down, server, frontend);
	relay.answers_due = 1;
	relay.unsynced = relay.own_command = false;
	for (;;)
	{
		flow_read(up);
		scan_requests(&relay);
		flow_write(up);
		flow_read(down);
		scan_answers(&relay);
		flow_write(down);
		/* Each side gets the other's last words: a FATAL, a Terminate. */
		if (down->broken || (down->ended && !has_unsent(down)) || (up->ended && !has_unsent(up)))
			return true;
		if (!answer_own_command(&relay, backend))
			await(&relay);
		else
			up->can_read = true;
	}
}
