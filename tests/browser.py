"""Headless Chromium for tests, driven by Selenium. Both programs come from the PATH; nothing is downloaded."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from selenium import webdriver

OPTIONS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--window-size=1280,1100",
)


@contextmanager
def chromium(profile: Path, hosts: str = "127.0.0.1") -> Iterator[webdriver.Chrome]:
    """Skips the test where Chromium is missing, unless MAKOREDIS_REQUIRE_CHROMIUM is set, as in CI."""
    browser, driver = shutil.which("chromium") or shutil.which("chromium-browser"), shutil.which("chromedriver")
    if browser is None or driver is None:
        (pytest.fail if os.environ.get("MAKOREDIS_REQUIRE_CHROMIUM") else pytest.skip)(
            "needs chromium and chromedriver"
        )
    options = webdriver.ChromeOptions()
    options.binary_location = browser
    for option in (*OPTIONS, f"--user-data-dir={profile}", *(["--no-sandbox"] if os.geteuid() == 0 else [])):
        options.add_argument(option)
    options.add_argument(f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {hosts}")
    options.set_capability("goog:loggingPrefs", {"browser": "WARNING"})
    with webdriver.Chrome(options, webdriver.ChromeService(driver)) as opened:
        yield opened
