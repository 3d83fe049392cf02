/*
 * The part of Pgpool-II's API that our files use, over bytes in memory. Each palloc() is a malloc()
 * of exactly that size, so that AddressSanitizer sees every overrun.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include <unistd.h>
#include <openssl/rand.h>
#include <openssl/ssl.h>

#define PROTO_MAJOR_V3 3
#define Min(a, b) ((a) < (b) ? (a) : (b))
#define Max(a, b) ((a) > (b) ? (a) : (b))
#define lengthof(array) (sizeof(array) / sizeof(*(array)))
#define NUM_BACKENDS 1
#define CONNECTION(backend, i) (backend)
#define MemoryContextSwitchTo(context)

typedef uint32_t uint32;
typedef struct { struct { char *userName, *password; int passwordType; } pgpoolUser; } PasswordMapping;
typedef struct
{
	const uint8_t *input;
	size_t		size, consumed;
	int			fd, len, ssl_active, protoVersion, no_forward, db_node_id, frontend_authenticated;
	char		tstate, *username;
	SSL		   *ssl;
	struct { int auth_method; } *pool_hba;
	PasswordMapping *passwordMapping;
} POOL_CONNECTION, POOL_CONNECTION_POOL;

static struct { char *logdir; int connection_cache, memory_cache_enabled, client_idle_limit; }
			pool_config[1] = {{"/nonexistent"}};

static jmp_buf *handler;
#define ereport(level, details) longjmp(*handler, 1)
#define PG_TRY() do { jmp_buf here, *outer = handler; handler = &here; if (!setjmp(here)) {
#define PG_CATCH() } else { handler = outer;
#define PG_END_TRY() } handler = outer; } while (0)
#define PG_RE_THROW() longjmp(*handler, 1)

static void *allocations[1024];
static size_t allocated;

static void *
owned(void *memory)
{
	assert(allocated < lengthof(allocations));
	return allocations[allocated++] = memory;
}

#define palloc(size) owned(malloc(size))
#define palloc0(size) owned(calloc(size, 1))

static void
pool_read(POOL_CONNECTION *con, void *into, size_t size)
{
	if (size > con->size - con->consumed)
		ereport(ERROR, ());
	memcpy(into, con->input + con->consumed, size);
	con->consumed += size;
}

static void
pool_write(POOL_CONNECTION *con, const void *data, size_t size)
{
	for (size_t i = 0; i < size; i++)
		(void) ((const volatile char *) data)[i];
}

#define pool_write_and_flush pool_write

/* An input is a byte of options, the client's bytes, "||||", and the server's bytes. */
static void run(uint8_t options, POOL_CONNECTION *client, POOL_CONNECTION *server);

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static bool completed;
	const uint8_t *gap = size ? memmem(data + 1, size - 1, "||||", 4) : NULL;

	if (!gap)
		return -1;
	PG_TRY();
	run(data[0], &(POOL_CONNECTION) {data + 1, gap - data - 1, .fd = 0},
		&(POOL_CONNECTION) {gap + 4, data + size - gap - 4, .fd = 1});
	/* The test looks for this: a harness in which every input is refused would prove nothing. */
	if (!completed)
		fputs("an input was accepted\n", stderr);
	completed = true;
	PG_END_TRY();
	while (allocated)
		free(allocations[--allocated]);
	return 0;
}
