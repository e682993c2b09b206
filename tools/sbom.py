# SPDX-License-Identifier: Apache-2.0
"""sbom.py VERSION: prints the dependencies of a release in the format CycloneDX, for scanners.

Each line of the input describes one component, with "|" between the columns:

    package URL type | name | version | licence | Debian source package and its version

The last two columns may be empty. Debian packages belong to the system on which this runs.
"""

import json
import platform
import sys
from urllib.parse import quote

# Advisories are filed under these CPE names for software that no Debian or npm package provides.
CPE_PRODUCTS = {
    "duckdb": "duckdb:duckdb",
    "gcc": "gnu:gcc",
    "libexpat": "libexpat_project:libexpat",
    "libsqlite": "sqlite:sqlite",
    "libzlib": "zlib:zlib",
    "openssl": "openssl:openssl",
    "python": "python:python",
}


def component_of(line, system):
    kind, name, version, licence, source = (column.strip() for column in line.split("|"))
    component = {"type": "library", "name": name, "version": version}
    package = f"{quote(name)}@{quote(version, safe='')}"
    if kind == "deb":
        # Debian files its advisories under the source package.
        distribution = f"{system['ID']}-{system['VERSION_ID']}"
        component["purl"] = (
            f"pkg:deb/{system['ID']}/{package}?distro={distribution}&upstream={quote(source)}"
        )
    else:
        component["purl"] = f"pkg:{kind}/{package}"
        if name in CPE_PRODUCTS:
            component["cpe"] = f"cpe:2.3:a:{CPE_PRODUCTS[name]}:{version}:*:*:*:*:*:*:*"
    if licence:
        component["licenses"] = [{"expression": licence}]
    return component


def main(version):
    system = platform.freedesktop_os_release()
    components = {}
    for line in sys.stdin:
        component = component_of(line, system)
        components.setdefault(component["purl"], component)
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"component": {"type": "application", "name": "quorate", "version": version}},
        "components": [
            {"type": "operating-system", "name": system["ID"], "version": system["VERSION_ID"]},
            *components.values(),
        ],
    }
    print(json.dumps(document, indent=1))


if __name__ == "__main__":
    main(*sys.argv[1:])
