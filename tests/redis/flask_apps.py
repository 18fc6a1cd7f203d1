"""Programs for Flask-Session and Flask-Limiter. Each has two applications that share their state through Redis."""

# mypy: disable-error-code="import-not-found, import-untyped"

from typing import Any

import flask
import redis
from flask_limiter import Limiter
from flask_session import Session
from parties import KEY, SECOND_URL, URL


def count_visit() -> str:
    flask.session["visits"] = flask.session.get("visits", 0) + 1
    return str(flask.session["visits"])


def session_client(url: str) -> Any:
    app = flask.Flask(__name__)
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.Redis.from_url(url))
    Session(app)
    app.add_url_rule("/", view_func=count_visit)
    return app.test_client()


def flask_session() -> None:
    first = session_client(URL)
    second = session_client(SECOND_URL)
    assert first.get("/").text == "1"
    second.set_cookie("session", first.get_cookie("session").value)
    assert second.get("/").text == "2"
    assert first.get("/").text == "3"


def limited_client(url: str, strategy: str) -> tuple[Any, Any]:
    """Returns a client of an application that allows two requests, and the application's limiter."""
    app = flask.Flask(__name__)
    limiter = Limiter(
        lambda: f"{KEY}-{strategy}", app=app, default_limits=["2/hour"], storage_uri=url, strategy=strategy
    )
    app.add_url_rule("/", "index", lambda: "ok")
    return app.test_client(), limiter


def flask_limiter() -> None:
    for strategy in ("fixed-window", "moving-window", "sliding-window-counter"):
        parties = [limited_client(url, strategy) for url in (URL, SECOND_URL)]
        statuses = [client.get("/").status_code for client, _ in parties * 2]
        assert statuses == [200, 200, 429, 429], (strategy, statuses)


def flask_limiter_reset() -> None:
    client, _limiter = limited_client(URL, "fixed-window")
    _client, second_limiter = limited_client(SECOND_URL, "fixed-window")
    assert [client.get("/").status_code for _ in range(3)] == [200, 200, 429]
    second_limiter.reset()
    assert client.get("/").status_code == 200
