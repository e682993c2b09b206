# SPDX-License-Identifier: Apache-2.0
"""An item is a session of spring/Shop.java."""

import os
import sys

import jobs
import stores


def store(name):
    response = stores.request("PUT", "/cart", name, Content_Type="text/plain")
    assert response.status == 200
    return response.cookie


def is_intact(name, cookie):
    return stores.request("GET", "/cart", Cookie=cookie).text == f"{name} is in 1 session"


if not stores.IS_CHECK:
    stores.run(
        "keytool",
        "-importcert",
        "-noprompt",
        "-file",
        os.environ["SSL_CERT_FILE"],
        "-keystore",
        "trusted",
        "-storepass",
        "public",
    )
stores.serve(
    "java",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-cp",
    sys.argv[1],
    "-Djavax.net.ssl.trustStore=trusted",
    "-Djavax.net.ssl.trustStorePassword=public",
    "shop.Shop",
    f"--server.address={jobs.HOST}",
    f"--server.port={stores.PORT}",
    f"--spring.data.redis.url={jobs.URL}",
)
stores.main(store, is_intact)
