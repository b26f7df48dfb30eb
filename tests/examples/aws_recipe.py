"""Runs the recipe for AWS ElastiCache in docs/expiring-passwords.md with the real botocore, against the server in REDLOCK_NODES.

botocore signs the token locally, with made-up keys. The server accepts any password, so this does not show that AWS would.
"""

import os
import re
import subprocess
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

PAGE = Path(__file__).parents[2] / "docs" / "expiring-passwords.md"
server = os.environ["REDLOCK_NODES"]


def ask(*command: str) -> str:
    return subprocess.run(["redis-cli", "-u", server, *command], check=True, capture_output=True, text=True).stdout


# botocore must neither use the real keys of whoever runs the test, nor ask the network for any.
for name in [name for name in os.environ if name.startswith("AWS_")]:
    del os.environ[name]
os.environ.update(
    AWS_ACCESS_KEY_ID="test-id",
    AWS_SECRET_ACCESS_KEY="test-key",
    AWS_CONFIG_FILE=os.devnull,
    AWS_SHARED_CREDENTIALS_FILE=os.devnull,
    AWS_EC2_METADATA_DISABLED="true",
)
ask("ACL", "SETUSER", "my-user", "on", "nopass", "~*", "+@all")

[recipe] = [block for block in re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL) if "botocore" in block]
recipe, replaced = re.subn(r'"rediss://[^"]*"', repr(server), recipe)
assert replaced == 1
program: dict[str, Any] = {}
exec(recipe, program)

with program["client"].lock("orders/42", wait=60):
    assert "user=my-user" in ask("CLIENT", "LIST")

token = urlsplit("//" + program["iam_token"]().password)
query = parse_qs(token.query)
assert (token.netloc, query["Action"], query["User"], query["X-Amz-Expires"]) == ("my-cache", ["connect"], ["my-user"], ["900"])
assert query["X-Amz-Credential"][0].endswith("/eu-west-1/elasticache/aws4_request") and "X-Amz-Signature" in query
