"""A web server for app.toml beside this file. It answers every request with a greeting."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

BODY = f"{os.environ['GREETING']} from {os.environ['MESOS_TASK_ID']}\n".encode()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(BODY)))
        self.end_headers()
        self.wfile.write(BODY)


ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
