/*
 * pgha: over TLS, every role logs in with the password that PostgreSQL has now.
 *
 * Pgpool-II logs in to PostgreSQL by SCRAM, and needs the password for that. If pool_passwd has the
 * present one, the client proves it by SCRAM too. Otherwise the client is asked for the password
 * itself, and PostgreSQL judges it. Clients without TLS never come here. It is included at the end
 * of src/auth/pool_auth.c.
 */
#include <fcntl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/rand.h>
#include <openssl/sha.h>

#include "protocol/pool_connection_pool.h"
#include "utils/pool_ssl.h"

#define KEY_BYTES SHA256_DIGEST_LENGTH
/* PostgreSQL's own limit for a message during the login (PG_MAX_AUTH_TOKEN_LENGTH). */
#define MESSAGE_BYTES 65535
#define SASLPREP "/usr/lib/pgpool/saslprep"

/* A SCRAM exchange with PostgreSQL (RFC 5802), and the last message from there. */
typedef struct
{
	POOL_CONNECTION *server;
	char		kind;
	char	   *body;
	int			bytes;
	char	   *client_first, *server_first;
	char	   *salt;			/* the end of server_first: ",s=…,i=…" */
} Exchange;

/* Whether pool_do_auth() checks this client's password, and ClientAuthentication() does not. */
bool
pgha_logs_in_later(POOL_CONNECTION *frontend)
{
	return frontend->ssl_active > 0 && frontend->protoVersion == PROTO_MAJOR_V3 &&
		frontend->pool_hba && frontend->pool_hba->auth_method == uaSCRAM &&
		!pool_config->connection_cache;
}

/* A message's body, with a zero byte behind it. */
static char *
receive_body(POOL_CONNECTION *con, int *bytes)
{
	uint32		length;
	char	   *body;

	pool_read(con, &length, sizeof(length));
	if (ntohl(length) < 4 || ntohl(length) > MESSAGE_BYTES)
		ereport(ERROR, (pool_error_code("08P01"), errmsg("invalid message length during login")));
	*bytes = ntohl(length) - 4;
	body = palloc0(*bytes + 1);
	pool_read(con, body, *bytes);
	return body;
}

static char *
receive(POOL_CONNECTION *con, char *kind, int *bytes)
{
	pool_read(con, kind, 1);
	return receive_body(con, bytes);
}

/* kind: NULL for a session's first message. */
static void
transmit(POOL_CONNECTION *con, char *kind, char *body, int bytes)
{
	uint32		length = htonl(bytes + 4);

	if (kind)
		pool_write(con, kind, 1);
	pool_write(con, &length, sizeof(length));
	pool_write_and_flush(con, body, bytes);
}

/* Whether PostgreSQL's next message is this request. */
static bool
asks_for(Exchange *scram, uint32 request)
{
	request = htonl(request);
	scram->body = receive(scram->server, &scram->kind, &scram->bytes);
	return scram->kind == 'R' && scram->bytes >= 4 && memcmp(scram->body, &request, 4) == 0;
}

static char *
base64(const unsigned char *data, int bytes)
{
	char	   *text = palloc(2 * bytes + 4);

	EVP_EncodeBlock((unsigned char *) text, data, bytes);
	return text;
}

static void
sign(const unsigned char *key, const char *text, unsigned char *signature)
{
	if (!HMAC(EVP_sha256(), key, KEY_BYTES, (const unsigned char *) text, strlen(text), signature, NULL))
		ereport(ERROR, (errmsg("could not compute a SCRAM signature")));
}

/* The first half, which needs no password. Anything but SCRAM fails: "trust" would let anybody in. */
static bool
scram_begin(Exchange *scram, POOL_CONNECTION *server)
{
	unsigned char random[18];
	char	   *nonce, *message;
	int			bytes;

	scram->server = server;
	if (!asks_for(scram, AUTH_REQ_SASL) || RAND_bytes(random, sizeof(random)) != 1)
		return false;
	nonce = base64(random, sizeof(random));
	scram->client_first = psprintf("n=,r=%s", nonce);
	bytes = strlen(scram->client_first) + 3;
	message = psprintf("SCRAM-SHA-256_____n,,%s", scram->client_first);
	memset(message + 13, 0, 4);
	message[17] = bytes;
	transmit(server, "p", message, 18 + bytes);
	if (!asks_for(scram, AUTH_REQ_SASL_CONT))
		return false;
	scram->server_first = scram->body + 4;
	scram->salt = strstr(scram->server_first, ",s=");
	return scram->salt && strncmp(scram->server_first, scram->client_first + 3, bytes - 6) == 0;
}

/* The second half. Returns whether PostgreSQL takes the password, and has proved that it knows it. */
static bool
scram_finish(Exchange *scram, const char *password)
{
	unsigned char salted[KEY_BYTES], key[KEY_BYTES], stored[KEY_BYTES], proof[KEY_BYTES];
	unsigned char *salt = palloc(strlen(scram->salt));
	char	   *begin = scram->salt + 3, *end = strstr(begin, ",i="), *final, *signed_text;
	int			salt_bytes = end ? EVP_DecodeBlock(salt, (unsigned char *) begin, end - begin) : -1;

	if (salt_bytes < 3)
		return false;
	salt_bytes -= (end[-1] == '=') + (end[-2] == '=');
	if (!PKCS5_PBKDF2_HMAC(password, strlen(password), salt, salt_bytes, atoi(end + 3), EVP_sha256(),
						   KEY_BYTES, salted))
		return false;
	final = psprintf("c=biws,%.*s", (int) (scram->salt - scram->server_first), scram->server_first);
	signed_text = psprintf("%s,%s,%s", scram->client_first, scram->server_first, final);
	sign(salted, "Client Key", key);
	SHA256(key, KEY_BYTES, stored);
	sign(stored, signed_text, proof);
	for (int i = 0; i < KEY_BYTES; i++)
		proof[i] ^= key[i];
	final = psprintf("%s,p=%s", final, base64(proof, KEY_BYTES));
	transmit(scram->server, "p", final, strlen(final));

	sign(salted, "Server Key", key);
	sign(key, signed_text, proof);
	return asks_for(scram, AUTH_REQ_SASL_FIN) &&
		strcmp(scram->body + 4, psprintf("v=%s", base64(proof, KEY_BYTES))) == 0 &&
		asks_for(scram, AUTH_REQ_OK);
}

/*
 * Give the client an error or a notice of its login, with or without TLS: a database that does not
 * exist, a role that may not log in. Pgpool-II's own function needs a session, and there is none yet.
 */
static int
pgha_pass_on(char kind, POOL_CONNECTION *frontend, POOL_CONNECTION_POOL *backend)
{
	for (int i = 0; i < NUM_BACKENDS; i++)
	{
		int			bytes;
		char	   *body = VALID_BACKEND(i) ? receive_body(CONNECTION(backend, i), &bytes) : NULL;

		if (body && IS_MAIN_NODE_ID(i))
			transmit(frontend, &kind, body, bytes);
	}
	frontend->no_forward = kind == 'E';
	return 0;
}

/* End the login. The client gets PostgreSQL's own error if there is one. */
static void
refuse(POOL_CONNECTION *frontend, Exchange *scram)
{
	if (scram->kind == 'E')
	{
		transmit(frontend, "E", scram->body, scram->bytes);
		frontend->no_forward = 1;
	}
	ereport(ERROR, (pool_error_code("28000"),
					errmsg("PostgreSQL did not let user \"%s\" in by SCRAM", frontend->username)));
}

/* The file that says whether pool_passwd's entry fits. ALTER ROLE … PASSWORD changes the salt. */
static char *
verdict_file(const PasswordMapping *entry, const Exchange *scram, bool fits)
{
	char	   *text = psprintf("%s\n%s\n%s", entry->pgpoolUser.userName,
								entry->pgpoolUser.password, scram->salt);
	unsigned char digest[KEY_BYTES];
	char		name[2 * KEY_BYTES + 1];

	SHA256((unsigned char *) text, strlen(text), digest);
	for (int i = 0; i < KEY_BYTES; i++)
		snprintf(name + 2 * i, 3, "%02x", digest[i]);
	return psprintf("%s/pgpool-password-%s.%s", pool_config->logdir, name, fits ? "fits" : "old");
}

/*
 * Try the stored password in a connection of its own, and note the verdict. It names template0, in
 * which no session begins: the client has proved nothing yet, and no login trigger may run for it.
 */
static bool
try_stored(POOL_CONNECTION *frontend, int node, const char *password)
{
	char	   *hello = psprintf("%c%c%c%cuser%c%s%cdatabase%ctemplate0%c",
								 0, PROTO_MAJOR_V3, 0, 0, 0, frontend->username, 0, 0, 0);
	int			fd = connect_inet_domain_socket(node, false), note;
	POOL_CONNECTION *server;
	Exchange	scram;
	volatile bool fits = true;	/* if PostgreSQL does not tell, the login itself will */

	if (fd < 0)
		return fits;
	server = pool_open(fd, true);
	PG_TRY();
	{
		pool_set_db_node_id(server, node);
		pool_ssl_negotiate_clientserver(server);
		transmit(server, NULL, hello, strlen(frontend->username) + 30);
		if (scram_begin(&scram, server))
		{
			fits = scram_finish(&scram, password);
			if (fits || (scram.kind == 'E' && memmem(scram.body, scram.bytes, "\0C28P01", 8)))
				if ((note = creat(verdict_file(frontend->passwordMapping, &scram, fits), 0600)) >= 0)
					close(note);
		}
	}
	PG_CATCH();
	{
		pool_close(server);
		PG_RE_THROW();
	}
	PG_END_TRY();
	pool_close(server);
	return fits;
}

/* The role's password in pool_passwd if it is PostgreSQL's present one, else NULL. */
static char *
stored_password(POOL_CONNECTION *frontend, Exchange *scram)
{
	PasswordMapping *entry = frontend->passwordMapping = pool_get_user_credentials(frontend->username);
	char	   *password;

	if (!entry || entry->pgpoolUser.passwordType != PASSWORD_TYPE_AES ||
		access(verdict_file(entry, scram, false), F_OK) == 0 ||
		!(password = get_decrypted_password(entry->pgpoolUser.password)))
		return NULL;
	return access(verdict_file(entry, scram, true), F_OK) == 0 ||
		try_stored(frontend, scram->server->db_node_id, password) ? password : NULL;
}

/* The client proves the stored password. A wrong one gets PostgreSQL's SQLSTATE. */
static void
require_proof(POOL_CONNECTION *frontend)
{
	MemoryContext context = CurrentMemoryContext;

	PG_TRY();
	{
		authenticate_frontend(frontend);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		FlushErrorState();
		frontend->frontend_authenticated = false;
	}
	PG_END_TRY();
	if (!frontend->frontend_authenticated)
		ereport(ERROR, (pool_error_code("28P01"),
						errmsg("password authentication failed for user \"%s\"", frontend->username)));
}

/* The password as SCRAM hashes it (RFC 4013). ASCII stays as it is; a program does the rest. */
static char *
saslprep(char *password)
{
	char	   *at = password, *prepared;
	int			ends[2], status = -1;
	size_t		room = 20 * strlen(password);	/* NFKC makes 11 bytes of one at most */
	pid_t		pid;

	while (*at && !(*at & 0x80))
		at++;
	if (!*at)
		return password;
	prepared = palloc0(room + 1);
	if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) != 0)
		ereport(ERROR, (errmsg("could not run " SASLPREP ": %m")));
	if ((pid = fork()) == 0)
	{
		dup2(ends[1], STDIN_FILENO);
		dup2(ends[1], STDOUT_FILENO);
		execl(SASLPREP, SASLPREP, (char *) NULL);
		_exit(127);
	}
	close(ends[1]);
	if (pid > 0)
	{
		ssize_t		done;

		for (at = password; *at && ((done = write(ends[0], at, strlen(at))) > 0 || errno == EINTR);)
			at += Max(done, 0);
		shutdown(ends[0], SHUT_WR);
		for (at = prepared; (done = read(ends[0], at, prepared + room - at)) > 0 ||
			 (done < 0 && errno == EINTR);)
			at += Max(done, 0);
	}
	close(ends[0]);
	while (pid > 0 && waitpid(pid, &status, 0) < 0 && errno == EINTR);
	if (status != 0)
		ereport(ERROR, (errmsg(SASLPREP " failed")));
	return prepared;
}

static char *
asked_password(POOL_CONNECTION *frontend)
{
	uint32		request = htonl(AUTH_REQ_PASSWORD);
	char		kind, *password;
	int			bytes;

	transmit(frontend, "R", (char *) &request, sizeof(request));
	password = receive(frontend, &kind, &bytes);
	if (kind != 'p' || strlen(password) + 1 != (size_t) bytes)
		ereport(ERROR, (pool_error_code("08P01"), errmsg("expected a password")));
	return saslprep(password);
}

/* Returns once every backend has let the client in; raises an error otherwise. */
static void
pgha_login(POOL_CONNECTION *frontend, POOL_CONNECTION_POOL *backend)
{
	char	   *password = NULL;
	Exchange	scram;

	for (int i = 0; i < NUM_BACKENDS; i++)
	{
		if (!VALID_BACKEND(i))
			continue;
		if (!scram_begin(&scram, CONNECTION(backend, i)))
			refuse(frontend, &scram);
		if (!password && (password = stored_password(frontend, &scram)))
			require_proof(frontend);
		else if (!password)
			password = asked_password(frontend);
		if (!scram_finish(&scram, password))
			refuse(frontend, &scram);
	}
	if (!password)
		ereport(ERROR, (errmsg("no backend is attached")));
	send_auth_ok(frontend, PROTO_MAJOR_V3);
}
