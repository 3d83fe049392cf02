"""Calls NOTIFY_URL and HEARTBEAT_URL.

The URLs are secrets, so no error message contains them.
"""

from __future__ import annotations

import base64
import http.client
import ssl
from urllib.parse import unquote, urlsplit

from pgha.commands.receivers import Receiver, Request, is_delivered
from pgha.node.errors import Failed
from pgha.node.state import Node
from pgha.protocol.topology import PEER_PORT

CALL_S, TEST_S = 10.0, 40.0
READ_BYTES, SHOWN_CHARACTERS = 4096, 160


def ask_monitor_to_test(node: Node) -> str:
    """Ask this node's monitor to send test alerts, and return its JSON response.

    Raises Failed.
    """
    connection = http.client.HTTPConnection(node.me.address, PEER_PORT, timeout=TEST_S + CALL_S)
    try:
        connection.request("GET", "/test")
        return connection.getresponse().read().decode()
    except (OSError, http.client.HTTPException) as error:
        raise Failed("monitor", f"its monitor is not responding ({error})") from None
    finally:
        connection.close()


def call(receiver: Receiver, request: Request) -> str:
    """Send a request, and return the response's status and the start of its body.

    A redirect is an error: following it would turn a POST into a GET that seems to succeed.

    Raises Failed: "rejected" if the receiver refuses this particular request, "away" if it is
    unreachable or accepts no requests.
    """
    parts = urlsplit(request.url)
    headers = {"User-Agent": "pgha", **request.headers}
    if parts.username is not None:
        login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
        headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
    kind = http.client.HTTPSConnection if parts.scheme == "https" else http.client.HTTPConnection
    connection = kind(parts.hostname or "", parts.port, timeout=CALL_S)
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    try:
        connection.request("POST" if request.body else "GET", target, request.body, headers)
        with connection.getresponse() as response:
            status, body = response.status, response.read(READ_BYTES).decode(errors="replace")
    except ssl.SSLCertVerificationError:
        raise Failed("away", "its certificate is not trusted") from None
    except (OSError, UnicodeError, http.client.HTTPException) as error:
        why = getattr(error, "strerror", None) or type(error).__name__
        raise Failed("away", f"it is unreachable ({why})") from None
    finally:
        connection.close()
    answer = " ".join((str(status), *receiver.redacted(body).split()))[:SHOWN_CHARACTERS]
    if not is_delivered(status, body):
        raise Failed("rejected" if status in (400, 413) else "away", f"it responded with {answer}")
    return answer
