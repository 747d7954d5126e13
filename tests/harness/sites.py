"""HTTP clients for the applications in docs/examples, which remember what they have written."""

import hashlib
import http.client
import itertools
import json
import os
import socket
import ssl
import xmlrpc.client
from abc import ABC, abstractmethod
from typing import Any
from urllib.parse import urlencode, urlsplit

from hosts import COMMAND_LIMIT_S, CheckError, require

FORM = "application/x-www-form-urlencoded"


class RequestError(CheckError):
    """No answer, or one with an error."""


class Site(ABC):
    """`address` is the host that gets the requests."""

    def __init__(self, address: str, port: int) -> None:
        self.address, self.port = address, port
        self.rows: list[str] = []
        self.files: dict[str, bytes] = {}
        self.domain = "localhost"
        self.tls: ssl.SSLContext | None = None

    def use_https(self, domain: str, root_certificate: str) -> None:
        self.domain, self.port = domain, 443
        self.tls = ssl.create_default_context(cadata=root_certificate)

    def request(
        self, path: str, body: bytes | None = None, kind: str = FORM, address: str | None = None, limit_s: float = 30
    ) -> bytes:
        connection = http.client.HTTPConnection(address or self.address, self.port, timeout=limit_s)
        try:
            if self.tls:
                stream = socket.create_connection((connection.host, self.port), limit_s)
                connection.sock = self.tls.wrap_socket(stream, server_hostname=self.domain)
            # WordPress stores the name under which it was installed, and redirects to it.
            connection.request("GET" if body is None else "POST", path, body, {"Host": self.domain, "Content-Type": kind})
            response = connection.getresponse()
            answer = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise RequestError(f"{path}: {error!r}") from error
        finally:
            connection.close()
        if response.status not in (200, 201):
            raise RequestError(f"{path}: status {response.status}")
        return answer

    @abstractmethod
    def set_up(self) -> None:
        """What a user does at the first visit. Raises RequestError while the application is starting."""

    @abstractmethod
    def post_row(self, text: str, address: str | None = None) -> None: ...

    @abstractmethod
    def post_file(self, name: str, content: bytes) -> None: ...

    @abstractmethod
    def get_rows(self) -> list[str]: ...

    @abstractmethod
    def get_files(self) -> dict[str, bytes]: ...

    def write_row(self, address: str | None = None) -> None:
        text = f"row-{os.urandom(6).hex()}"
        self.post_row(text, address)
        self.rows.append(text)

    def write(self) -> None:
        self.write_row()
        name, content = f"file-{os.urandom(6).hex()}.txt", os.urandom(50_000).hex().encode()
        self.post_file(name, content)
        self.files[name] = content

    def verify(self) -> None:
        """The application has exactly what was written."""
        rows, files = self.get_rows(), self.get_files()
        lost, other = set(self.rows) - set(rows), set(rows) - set(self.rows)
        require(sorted(rows) == sorted(self.rows), f"{len(lost)} of {len(self.rows)} rows are lost, {len(other)} unexpected")
        wrong = sorted(name for name in files.keys() | self.files.keys() if files.get(name) != self.files.get(name))
        require(not wrong, f"files are lost, changed or unexpected: {wrong}")


class Guestbook(Site):
    def get(self, path: str) -> Any:
        answer = self.request(path)
        try:
            return json.loads(answer)
        except ValueError as error:
            raise RequestError(f"{path}: {answer[:200]!r}") from error

    def set_up(self) -> None:
        self.get_rows()

    def post_row(self, text: str, address: str | None = None) -> None:
        self.request("/notes", urlencode({"text": text}).encode(), address=address)

    def post_file(self, name: str, content: bytes) -> None:
        head = f'--part\r\nContent-Disposition: form-data; name="file"; filename="{name}"\r\n\r\n'
        self.request("/files", head.encode() + content + b"\r\n--part--\r\n", "multipart/form-data; boundary=part")

    def get_rows(self) -> list[str]:
        return list(self.get("/notes"))

    def get_files(self) -> dict[str, bytes]:
        return {name: self.request(f"/files/{name}") for name in self.get("/files")}


class Notes(Guestbook):
    def verify(self) -> None:
        super().verify()
        found, expected = self.get("/checksums"), {name: hashlib.sha256(it).hexdigest() for name, it in self.files.items()}
        # The worker may still be busy with the newest file, so the caller asks again.
        if found != expected:
            raise RequestError(f"Redis has {len(found)} checksums for {len(expected)} files")


class WordPress(Site):
    USER, PASSWORD = "admin", "only-for-this-benchmark"
    # Posts in one answer. Thousands may not come within the time limit of a request.
    PAGE = 250

    def call(self, method: str, *arguments: Any, address: str | None = None) -> Any:
        body = xmlrpc.client.dumps((0, self.USER, self.PASSWORD, *arguments), method).encode()
        answer = self.request("/xmlrpc.php", body, "text/xml", address)
        try:
            return xmlrpc.client.loads(answer.decode())[0][0]
        except Exception as error:
            raise RequestError(f"{method}: {answer[:400]!r}") from error

    def set_up(self) -> None:
        form = {"weblog_title": "Blog", "user_name": self.USER, "admin_email": "admin@example.com", "pw_weak": "1"}
        form |= {"admin_password": self.PASSWORD, "admin_password2": self.PASSWORD}
        # WordPress goes on installing when its client gives up, and refuses a second attempt. So only the visit may be repeated.
        self.request("/wp-admin/install.php")
        try:
            page = self.request("/wp-admin/install.php?step=2", urlencode(form).encode(), limit_s=COMMAND_LIMIT_S)
        except RequestError as error:
            raise CheckError(f"the installation of WordPress has failed: {error}") from error
        require(b"Success!" in page, f"WordPress refuses its installation: {page[-400:]!r}")

    def post_row(self, text: str, address: str | None = None) -> None:
        self.call("wp.newPost", {"post_title": text, "post_status": "publish"}, address=address)

    def post_file(self, name: str, content: bytes) -> None:
        self.call("wp.uploadFile", {"name": name, "type": "text/plain", "bits": xmlrpc.client.Binary(content)})

    def get_rows(self) -> list[str]:
        # By id, since a post that is committed late shifts the next page.
        titles: dict[str, str] = {}
        for offset in itertools.count(step=self.PAGE):
            which = {"number": self.PAGE, "offset": offset, "orderby": "ID", "order": "ASC"}
            page = self.call("wp.getPosts", which, ["post_title"])
            titles |= {post["post_id"]: post["post_title"] for post in page}
            if len(page) < self.PAGE:
                break
        return [title for title in titles.values() if title.startswith("row-")]

    def get_files(self) -> dict[str, bytes]:
        library = self.call("wp.getMediaLibrary", {"number": 100_000})
        return {item["title"]: self.request(urlsplit(item["link"]).path) for item in library}
