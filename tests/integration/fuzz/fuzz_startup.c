/* An accepted startup packet can be walked without bounds checks, before and after negotiation. */
#include "harness.h"

typedef struct { char *startup_packet, *application_name; int len, major, minor; } StartupPacket;

#include "pgpool/startup.c"

/* Returns the number of protocol extensions. */
static int
walk(StartupPacket *sp)
{
	char	   *name = sp->startup_packet + 4;
	int			extensions = 0;

	while (*name)
	{
		char	   *value = name + strlen(name) + 1;

		extensions += strncmp(name, "_pq_.", 5) == 0;
		if (strcmp(name, "application_name") == 0)
			sp->application_name = value;
		name = value + strlen(value) + 1;
	}
	assert(name == sp->startup_packet + sp->len - 1);
	return extensions;
}

static void
run(uint8_t options, POOL_CONNECTION *client, POOL_CONNECTION *server)
{
	StartupPacket sp = {palloc(client->size), NULL, client->size};
	uint16_t	version[2];
	char	   *moved;

	pool_read(client, version, sizeof(version));
	memcpy(sp.startup_packet, client->input, sp.len);
	sp.major = ntohs(version[0]);
	sp.minor = ntohs(version[1]);
	pgha_check_startup(&sp);
	if (sp.major != PROTO_MAJOR_V3)
		return;
	walk(&sp);
	pgha_negotiate(client, &sp);
	moved = sp.application_name;
	assert(walk(&sp) == 0 && sp.application_name == moved);
	assert(memcmp(sp.startup_packet, "\0\3\0\0", 4) == 0);
}
