"""Publishes each line of standard input as a user. The client renews its token when it needs to."""

import base64
import json
import pathlib
import ssl
import sys
import urllib.request

import felix

broker, api, ca_file, user, secret_file, stream = sys.argv[1:]


def fetch_token():
    secret = pathlib.Path(secret_file).read_text().strip()  # read every time, to allow rotation
    basic = base64.b64encode(f"{user}:{secret}".encode()).decode()
    request = urllib.request.Request(
        f"{api}/v1/tenants/default/token/exchange", method="POST", headers={"Authorization": f"Basic {basic}"}
    )
    with urllib.request.urlopen(request, timeout=10, context=ssl.create_default_context(cafile=ca_file)) as response:
        return json.load(response)["felix_token"]


client = felix.Client(broker, tenant_id="default", token_provider=fetch_token, ca_file=ca_file)
for line in sys.stdin:
    client.publish("default", "default", stream, line.encode(), at_least_once=True)
    print("published", flush=True)
