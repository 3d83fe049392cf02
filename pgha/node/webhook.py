"""Calls NOTIFY_URL and HEARTBEAT_URL. They are secrets: no error repeats them."""

from __future__ import annotations

import base64
import http.client
import json
import secrets
import ssl
from collections.abc import Mapping
from urllib.parse import unquote, urlsplit

from pgha.node.errors import Failed
from pgha.node.monitoring import read_monitoring
from pgha.node.state import Node, now

CALL_S = 10.0


def send_test(node: Node) -> str:
    """Send a message that says no more than that messages arrive. Raises Failed."""
    url = read_monitoring().notify_url
    if not url:
        raise Failed("unset", "it does not know that address yet")
    text = f"{node.cluster}: This is a test. Messages of {node.node} arrive here."
    about = {"id": secrets.token_hex(8), "cluster": node.cluster, "kind": "test", "at": now()}
    call(url, {"text": text, **about})
    return "sent"


def call(url: str, document: Mapping[str, object] | None = None) -> None:
    """POST a document, or GET without one. Raises Failed: "rejected" if the receiver does not want
    this request, "away" if it takes none.

    A redirect is an error: who follows it turns a POST into a GET, and takes that for success.
    """
    parts = urlsplit(url)
    headers = {"User-Agent": "pgha", **({"Content-Type": "application/json"} if document else {})}
    if parts.username is not None:
        login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
        headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
    kind = http.client.HTTPSConnection if parts.scheme == "https" else http.client.HTTPConnection
    connection = kind(parts.hostname or "", parts.port, timeout=CALL_S)
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    try:
        body = json.dumps(document).encode() if document else None
        connection.request("POST" if document else "GET", target, body, headers)
        status = connection.getresponse().status
    except ssl.SSLCertVerificationError:
        raise Failed("away", "its certificate is not trusted") from None
    except (OSError, http.client.HTTPException) as error:
        why = getattr(error, "strerror", None) or type(error).__name__
        raise Failed("away", f"it cannot be reached ({why})") from None
    finally:
        connection.close()
    if not 200 <= status < 300:
        raise Failed("rejected" if status in (400, 413) else "away", f"it answers {status}")
