/* A login with any bytes from both sides. A stored password admits no client without its proof. */
#include "harness.h"

enum { AUTH_REQ_OK, AUTH_REQ_PASSWORD = 3, AUTH_REQ_SASL = 10, AUTH_REQ_SASL_CONT, AUTH_REQ_SASL_FIN };
enum { PASSWORD_TYPE_AES, uaSCRAM };
enum { HAS_STORED_PASSWORD = 1, CLIENT_PROVES_IT = 2 };
typedef int MemoryContext;

static uint8_t chosen;
static PasswordMapping stored = {{"shop", "secret", PASSWORD_TYPE_AES}};
static POOL_CONNECTION trial;

static char *
psprintf(const char *format, ...)
{
	va_list		arguments;
	char	   *text;

	va_start(arguments, format);
	assert(vasprintf(&text, format, arguments) >= 0);
	va_end(arguments);
	return owned(text);
}

#define CurrentMemoryContext 0
#define FlushErrorState()
#define VALID_BACKEND(i) true
#define IS_MAIN_NODE_ID(i) true
#define connect_inet_domain_socket(node, retry) 0
#define pool_open(fd, is_backend) &trial
#define pool_close(con)
#define pool_set_db_node_id(con, node)
#define pool_ssl_negotiate_clientserver(con)
#define pool_get_user_credentials(user) (chosen & HAS_STORED_PASSWORD ? &stored : NULL)
#define get_decrypted_password(text) (text)
#define authenticate_frontend(con) ((con)->frontend_authenticated = chosen & CLIENT_PROVES_IT)
#define send_auth_ok(con, version) assert((con)->frontend_authenticated || (con)->consumed)
/* A fixed nonce lets a seed be a valid exchange. Many iterations and new processes only cost time. */
#define RAND_bytes(into, size) (memset(into, 0, size), 1)
#define PKCS5_PBKDF2_HMAC(password, bytes, salt, salt_bytes, iterations, ...) \
	(pool_write(NULL, salt, salt_bytes), \
	 PKCS5_PBKDF2_HMAC(password, bytes, salt, salt_bytes, Min(iterations, 2), __VA_ARGS__))
#define fork() -1

#include "pgpool/login.c"

static void
run(uint8_t options, POOL_CONNECTION *client, POOL_CONNECTION *server)
{
	char		kind;

	chosen = options;
	trial = *server;
	client->username = "shop";
	pgha_login(client, server);
	pool_read(server, &kind, 1);
	pgha_pass_on(kind, client, server);
}
