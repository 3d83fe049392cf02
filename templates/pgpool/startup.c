/*
 * pgha: a client's first message is checked, and answered with the protocol that Pgpool-II 4.6
 * speaks. It is included at the end of src/protocol/child.c.
 */

/* Refuse a message that does not end as it must: read_startup_packet() would read beyond it. */
static void
pgha_check_startup(const StartupPacket *sp)
{
	const char *at = sp->startup_packet + sizeof(int), *end = sp->startup_packet + sp->len;
	bool		fits = sp->major == 1234 && sp->len == (sp->minor == 5678 ? 12 : 4) &&
		sp->minor >= 5678 && sp->minor <= 5680;

	if (sp->major == PROTO_MAJOR_V3 && at < end && end[-1] == '\0')
	{
		while (at < end - 1 && *at)
		{
			at += strlen(at) + 1;
			at += at < end ? strlen(at) + 1 : 0;
		}
		fits = at == end - 1;
	}
	if (!fits)
		ereport(ERROR, (pool_error_code("08P01"), errmsg("invalid startup packet")));
}

/*
 * A client that asks for protocol 3.2 or for extensions gets 3.0 without them (PostgreSQL 17,
 * "Message Formats", NegotiateProtocolVersion).
 */
static void
pgha_negotiate(POOL_CONNECTION *frontend, StartupPacket *sp)
{
	char	   *at = sp->startup_packet + sizeof(int), *refused = palloc(sp->len);
	uint32		count = 0, bytes = 0, head[3];

	while (*at)
	{
		size_t		name = strlen(at) + 1, pair = name + strlen(at + name) + 1;

		if (strncmp(at, "_pq_.", 5) != 0)
		{
			at += pair;
			continue;
		}
		memcpy(refused + bytes, at, name);
		bytes += name;
		count++;
		sp->len -= pair;
		memmove(at, at + pair, sp->startup_packet + sp->len - at);
		if (sp->application_name > at)
			sp->application_name -= pair;
	}
	if (sp->minor == 0 && count == 0)
		return;
	sp->minor = 0;
	head[0] = htonl(sizeof(head) + bytes);
	head[1] = htonl(PROTO_MAJOR_V3 << 16);
	head[2] = htonl(count);
	memcpy(sp->startup_packet, &head[1], sizeof(head[1]));
	pool_write(frontend, "v", 1);
	pool_write(frontend, head, sizeof(head));
	pool_write_and_flush(frontend, refused, bytes);
}
