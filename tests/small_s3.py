"""A small S3 server on loopback with one bucket, which enforces the rules that real servers are known for."""

import threading
import time
from base64 import b64encode
from hashlib import md5
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, unquote, urlsplit
from xml.etree import ElementTree


class SmallS3(ThreadingHTTPServer):
    """Like a bucket with Object Lock on an older server: each body needs `Content-MD5`, and no newer checksum."""

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.port = self.server_address[1]
        self.objects = {}
        self.token = "first"
        self.conditions = "enforced"
        """Or `unquoted`, `ignored`, `only If-None-Match`, `not implemented`."""
        self.is_full = False
        """Until something is deleted."""
        self.takes_md5 = True
        """Otherwise it is like a directory bucket: 501 for `Content-MD5`, and a CRC32 for a multi-object delete."""
        self.written_at = None
        """With a dictionary, it allows one write a second per key, as R2 does."""
        self.lock = threading.Lock()
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, request, address):
        """Tests kill clients."""


def etag(content):
    return f'"{md5(content).hexdigest()}"'


def error(status, code):
    return status, f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode(), ""


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def serve(self):
        body, url = self.rfile.read(int(self.headers.get("Content-Length", 0))), urlsplit(self.path)
        key = unquote(url.path).removeprefix("/backups").removeprefix("/")
        with self.server.lock:
            act = getattr(self, self.command.lower())
            status, content, tag = self.refusal(body) or act(key, parse_qs(url.query), body)
        self.send_response(status)
        self.send_header("Content-Length", len(content))
        self.send_header("ETag", tag)
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_PUT = do_POST = serve

    def refusal(self, body):
        if self.headers["X-Amz-Security-Token"] != self.server.token:
            return error(400, "ExpiredToken")
        if not self.server.takes_md5:
            if self.headers["Content-MD5"]:
                return error(501, "NotImplemented")
            lacks_checksum = self.command == "POST" and not self.headers["x-amz-checksum-crc32"]
            return error(400, "InvalidRequest") if lacks_checksum else None
        if any("checksum" in name.lower() for name in self.headers):
            return error(400, "InvalidArgument")
        if self.command != "GET" and self.headers["Content-MD5"] != b64encode(md5(body).digest()).decode():
            return error(400, "InvalidRequest")
        return None

    def get(self, key, query, body):
        objects = self.server.objects
        if "list-type" in query:
            keys = [f"<Contents><Key>{each}</Key></Contents>" for each in objects if each.startswith(*query["prefix"])]
            return 200, f"<ListBucketResult>{''.join(keys)}</ListBucketResult>".encode(), ""
        return (200, objects[key], etag(objects[key])) if key in objects else error(404, "NoSuchKey")

    def put(self, key, query, body):
        objects, mode, expected = self.server.objects, self.server.conditions, self.headers["If-Match"]
        if self.server.is_full:
            return error(403, "QuotaExceeded")
        if (written_at := self.server.written_at) is not None:
            if time.monotonic() < written_at.get(key, 0) + 1:
                return error(429, "TooManyRequests")
            written_at[key] = time.monotonic()
        if mode == "not implemented" and (expected or self.headers["If-None-Match"]):
            return error(501, "NotImplemented")
        if mode != "ignored" and self.headers["If-None-Match"] and key in objects:
            return error(412, "PreconditionFailed")
        if expected and mode in ("enforced", "unquoted"):
            if key not in objects:
                return error(404, "NoSuchKey")
            if expected != etag(objects[key]).strip('"' if mode == "unquoted" else ""):
                return error(412, "PreconditionFailed")
        objects[key] = body
        return 200, b"", etag(body)

    def post(self, key, query, body):
        for each in ElementTree.fromstring(body).iterfind(".//{*}Key"):
            self.server.is_full &= self.server.objects.pop(each.text, None) is None
        return 200, b"<DeleteResult/>", ""

    def log_message(self, *_):
        pass
