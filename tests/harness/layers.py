"""Makes layers and images without an engine, so that a test knows all their bytes, and large ones cost little time."""

import functools
import hashlib
import io
import json
import os
import platform
import struct
import tarfile
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

MIB = 1 << 20
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
OCI = "application/vnd.oci.image"
GZIP_HEADER, LAST_DEFLATE_BLOCK = b"\x1f\x8b\x08\0\0\0\0\0\0\xff", b"\x03\0"
END_OF_TAR = bytes(2 * tarfile.BLOCKSIZE)
# Containers print their image's version, and stop at once.
COMMAND = ["/bin/sh", "-c", "trap 'exit 0' TERM; cat /version; sleep 99999 & wait"]


@dataclass(frozen=True)
class Layer:
    """A gzip file, whose name is its digest."""

    file: Path
    diff_id: str

    @property
    def size(self) -> int:
        return self.file.stat().st_size

    @property
    def short_id(self) -> str:
        return self.diff_id.removeprefix("sha256:")[:12]


def deflated(piece: bytes, level: int) -> bytes:
    """Blocks that refer to no earlier ones."""
    packer = zlib.compressobj(level, wbits=-zlib.MAX_WBITS)
    return packer.compress(piece) + packer.flush(zlib.Z_FULL_FLUSH)


@functools.cache
def zeros(length: int) -> tuple[bytes, bytes]:
    return bytes(length), deflated(bytes(length), zlib.Z_BEST_COMPRESSION)


def write_layer(folder: Path, pieces: Iterable[bytes | int]) -> Layer:
    """A number stands for so many zeros. Only these are compressed."""
    file, diff_id, checksum, length = folder / os.urandom(8).hex(), hashlib.sha256(), 0, 0
    with open(file, "w+b") as output:
        output.write(GZIP_HEADER)
        for piece in pieces:
            plain, packed = zeros(piece) if isinstance(piece, int) else (piece, deflated(piece, zlib.Z_NO_COMPRESSION))
            diff_id.update(plain)
            checksum, length = zlib.crc32(plain, checksum), length + len(plain)
            output.write(packed)
        output.write(LAST_DEFLATE_BLOCK + struct.pack("<II", checksum, length % (1 << 32)))
        output.seek(0)
        digest = hashlib.file_digest(output, "sha256").hexdigest()
    return Layer(file.rename(folder / digest), f"sha256:{diff_id.hexdigest()}")


def header(name: str, size: int = 0, kind: bytes = tarfile.REGTYPE, target: str = "") -> tarfile.TarInfo:
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode, entry.type, entry.linkname = size, 0o755, kind, target
    return entry


def tar_of(files: dict[str, bytes]) -> Iterator[bytes]:
    for name, content in files.items():
        yield header(name, len(content)).tobuf() + content + bytes(-len(content) % tarfile.BLOCKSIZE)
    yield END_OF_TAR


def shell_layer(folder: Path) -> Layer:
    """busybox, in a layer that no other image has."""
    links = [header(f"bin/{name}", kind=tarfile.SYMTYPE, target="busybox").tobuf() for name in ("sh", "cat", "sleep", "head")]
    return write_layer(folder, [*links, *tar_of({"bin/busybox": Path("/bin/busybox").read_bytes(), "unique": os.urandom(8)})])


def version_layer(folder: Path, version: str) -> Layer:
    return write_layer(folder, tar_of({"version": f"{version}\n".encode(), "unique": os.urandom(8)}))


def data_layer(folder: Path, mib: int, random_share: float = 1) -> Layer:
    """One file. The rest of each MiB is zeros."""

    def pieces() -> Iterator[bytes | int]:
        yield header(f"data-{os.urandom(8).hex()}", mib * MIB).tobuf()
        for _ in range(mib):
            yield (noise := os.urandom(int(MIB * random_share)))
            yield MIB - len(noise)
        yield END_OF_TAR

    return write_layer(folder, pieces())


# The content of an entry of an archive, or a link.
Entry = bytes | Path | tarfile.TarInfo


def write_archive(file: Path, entries: dict[str, Entry]) -> Path:
    with tarfile.open(file, "w", dereference=True) as archive:
        for name, entry in entries.items():
            if isinstance(entry, Path):
                archive.add(entry, name)
            elif isinstance(entry, bytes):
                archive.addfile(header(name, len(entry)), io.BytesIO(entry))
            else:
                archive.addfile(entry)
    return file


@dataclass(frozen=True)
class Image:
    name: str
    layers: list[Layer]
    architecture: str = ARCHITECTURE
    # As `docker inspect` shows them under Config.
    settings: dict[str, object] = field(default_factory=dict)

    @property
    def size(self) -> int:
        return sum(layer.size for layer in set(self.layers))

    def config(self) -> bytes:
        root = {"type": "layers", "diff_ids": [layer.diff_id for layer in self.layers]}
        created = {"created": "2020-01-01T00:00:00Z"}
        config = {"architecture": self.architecture, "os": "linux", "config": {"Cmd": COMMAND, **self.settings}, "rootfs": root}
        return json.dumps({**config, **created, "history": [created] * len(self.layers)}).encode()

    def entries(self, paths: list[str] | None = None) -> dict[str, Entry]:
        """Of an archive for `docker load`. `paths`: where it has the layers."""
        paths = paths or [layer.file.name for layer in self.layers]
        manifest = [{"Config": "config.json", "RepoTags": [self.name], "Layers": paths}]
        files = {path: layer.file for path, layer in zip(paths, self.layers, strict=True)}
        return {**files, "config.json": self.config(), "manifest.json": json.dumps(manifest).encode()}

    def publish(self, storage: Path) -> None:
        """Links it into the folder of a docker-registry. An upload would copy and hash all layers again."""
        root, (repository, tag) = storage / "docker/registry/v2", self.name.split("/", 1)[1].split(":")

        def link(folder: str, digest: object) -> None:
            (root / "repositories" / repository / folder).mkdir(parents=True, exist_ok=True)
            (root / "repositories" / repository / folder / "link").write_text(str(digest))

        def add(content: bytes | Path, kind: str, links: str = "_layers") -> dict[str, object]:
            digits = content.name if isinstance(content, Path) else hashlib.sha256(content).hexdigest()
            blob = root / "blobs/sha256" / digits[:2] / digits / "data"
            blob.parent.mkdir(parents=True, exist_ok=True)
            if isinstance(content, bytes):
                blob.write_bytes(content)
            elif not blob.exists():
                blob.hardlink_to(content)
            link(f"{links}/sha256/{digits}", f"sha256:{digits}")
            return {"mediaType": f"{OCI}.{kind}", "digest": f"sha256:{digits}", "size": blob.stat().st_size}

        manifest = {
            "schemaVersion": 2,
            "mediaType": f"{OCI}.manifest.v1+json",
            "config": add(self.config(), "config.v1+json"),
            "layers": [add(layer.file, "layer.v1.tar+gzip") for layer in self.layers],
        }
        added = add(json.dumps(manifest).encode(), "manifest.v1+json", "_manifests/revisions")
        link(f"_manifests/tags/{tag}/current", added["digest"])
