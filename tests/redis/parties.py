"""The settings that every Python program receives: the URLs of its two parties, and a name for its keys."""

import os
from urllib.parse import urlsplit

URL = os.environ["APP_URL"]
SECOND_URL = os.environ["APP_SECOND_URL"]
# Unique for each start, so that the server need not be empty.
KEY = os.environ["APP_KEY"]


def in_database(url: str, number: int) -> str:
    return urlsplit(url)._replace(path=f"/{number}").geturl()
