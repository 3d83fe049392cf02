/*
 * However reads and writes are cut up, each side receives the other's bytes unchanged and in order,
 * except for Pgpool-II's own commands, and the relay ends when the input does.
 */
#include "harness.h"

static POOL_CONNECTION *sides[2];
static size_t delivered[2];		/* by the sender's descriptor */
static unsigned dice;

/* How many bytes a call transfers; -1 if it would block. */
static ssize_t
portion(size_t most)
{
	size_t		limit = 1 + rand_r(&dice) % (1 << rand_r(&dice) % 18);

	errno = EAGAIN;
	return rand_r(&dice) % 4 ? (ssize_t) Min(most, limit) : -1;
}

static ssize_t
read_some(int fd, void *into, size_t size)
{
	ssize_t		done = portion(Min(size, sides[fd]->size - sides[fd]->consumed));

	/* Close late, so that the other direction gets its turn. */
	if (done < 0 || (done == 0 && rand_r(&dice) % 32))
		return -1;
	pool_read(sides[fd], into, done);
	return done;
}

static void
expect(int sender, const void *data, size_t size)
{
	assert(delivered[sender] + size <= sides[sender]->consumed);
	assert(memcmp(data, sides[sender]->input + delivered[sender], size) == 0);
	delivered[sender] += size;
}

static ssize_t
write_some(int fd, const void *data, size_t size)
{
	ssize_t		done = portion(size);

	expect(1 - fd, data, Max(done, 0));
	return done;
}

static int
poll_ready(struct pollfd *ends, int count, int timeout_ms)
{
	assert(timeout_ms == 0 || ends[0].events || ends[1].events);
	for (int i = 0; i < count; i++)
		ends[i].revents = ends[i].events;
	return count;
}

/* The grammar is Pgpool-II's, not ours: here a statement is a SHOW of its last word. */
typedef struct { const char *name; } List, Node, VariableShowStmt;
#define raw_parser(text, ...) &(Node) {strrchr(text, ' ') ? strrchr(text, ' ') + 1 : text}
#define raw_parser2(list) (list)
#define list_length(list) 1
#define IsA(node, type) (strcmp(#type, "VariableShowStmt") == 0)

#define SimpleQuery(client, backend, size, text) expect(0, (text) - 5, (size) + 5)
#define MemoryContextResetAndDeleteChildren(context)
#define CONNECTION_SLOT(backend, i) true
#define MAJOR(backend) PROTO_MAJOR_V3
#define pool_flush(con)
#define fcntl(...) ({ 0; })
#define read read_some
#define write write_some
#define poll poll_ready

#include "pgpool/relay.c"

static void
run(uint8_t options, POOL_CONNECTION *client, POOL_CONNECTION *server)
{
	dice = options;
	sides[0] = client;
	sides[1] = server;
	delivered[0] = delivered[1] = 0;
	client->len = Min(client->size, options % 8);
	assert(pgha_relay(client, server));
	assert(client->consumed == client->size || server->consumed == server->size);
}
