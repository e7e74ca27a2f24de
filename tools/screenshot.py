"""Writes the README's picture of the console: three shards under load, after one of their nodes was killed.

    python -m tools.screenshot [FILE]

It needs `chromium` and `chromedriver` on the PATH.
"""

import shutil
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from time import sleep

from makobench.driver import Load, drive
from makobench.target import Target
from makobench.workloads.app import App
from tests.browser import chromium
from tests.cluster.processes import Cluster, wait_for
from tools.ports import free_ports
from tools.server_command import ROOT

SECONDS_BEFORE, SECONDS_AFTER = 20, 12
"""The load lasts this long before and after the kill, so that the charts have some samples of both."""
WIDTH = 1280


def take(folder: Path, file: Path) -> None:
    [port] = free_ports(1)
    cluster = Cluster(folder, 3, shards=3, cluster="shop")
    for number, zone in enumerate("abc", 1):
        cluster[number].settings["zone"] = zone
    cluster[1].settings["http_port"] = port
    cluster.write_config()
    with cluster.start().wait_spread(), chromium(folder / "profile") as browser:
        browser.execute_cdp_cmd("Emulation.setScrollbarsHidden", {"hidden": True})
        browser.get(f"http://127.0.0.1:{port}/")
        target = Target(tuple(("127.0.0.1", cluster[number].port) for number in (1, 2)))
        with drive(target, App(10_000), Load(rate=3000.0, seconds=600, warmup=0, prepared=30_000), 0):
            sleep(SECONDS_BEFORE)
            cluster[3].kill()
            sleep(SECONDS_AFTER)
            verdict = "return document.querySelector('#verdict').textContent"
            wait_for(lambda: browser.execute_script(verdict) == "degraded", "the console shows the lost node")
            height = browser.execute_script("return document.documentElement.scrollHeight")
            size = {"width": WIDTH, "height": height, "deviceScaleFactor": 1, "mobile": False}
            browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
            sleep(1)  # the charts are drawn again at that size
            file.write_bytes(browser.get_screenshot_as_png())


def main(arguments: list[str]) -> None:
    if len(arguments) > 1 or any(word.startswith("-") for word in arguments):
        sys.exit(__doc__)
    if not (shutil.which("chromedriver") and (shutil.which("chromium") or shutil.which("chromium-browser"))):
        sys.exit("The screenshot needs chromium and chromedriver on the PATH (Debian: chromium, chromium-driver).")
    file = Path(arguments[0]) if arguments else ROOT / "docs/console.png"
    with TemporaryDirectory(prefix="makoredis-") as folder:
        take(Path(folder), file)
    print(f"Wrote {file}")


if __name__ == "__main__":
    main(sys.argv[1:])
