"""Prints everything below /found that looks like a secret, with its file. Runs in a container."""

import json
import re
from pathlib import Path

PATTERNS = (
    r"(?s)(-----BEGIN [A-Z ]*PRIVATE KEY-----.*?-----END [A-Z ]*PRIVATE KEY-----)",
    # A file that holds nothing but a token, a password file, and a password's hash.
    r"\A(?:\d+ )?([\w-]{20,})\s*\Z",
    r"(?m)^(?:[^:\s]+:)+([\w+/=-]{12,})$",
    r"(SCRAM-SHA-256\$[\w:$+/=]+)",
    r"(?i)(?:pass|password|secret|token|[-_]key|_urls?)\"?\s*[=:]\s*['\"]?([^\s'\",]{8,})",
)
found = []
for file in Path("/found").rglob("*"):
    # The databases' own files, and WAL, have the roles' verifiers in binary form.
    if file.is_file() and not file.is_symlink() and 0 < file.stat().st_size < 200_000:
        text = file.read_bytes().decode("latin-1")
        if file.name == "config-copy.json":
            texts = [each["content"] for each in json.loads(text)["files"]]
        else:
            texts = [text] * ("\0" not in text and not file.name.endswith(".conf.sample"))
        secrets = {s for t in texts for pattern in PATTERNS for s in re.findall(pattern, t)}
        # Neither a path nor the verifier of zeros, which blocks a role at a pooler, is a secret.
        found += ((each, str(file)) for each in secrets if not re.search("^/|A{22}", each))
print(json.dumps(found))
