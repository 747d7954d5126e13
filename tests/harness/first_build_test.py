"""Tests scripts/lib/rustc-first-build with the real cargo, on a crate of one line."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

WRAPPER = Path(__file__).resolve().parents[2] / "scripts/lib/rustc-first-build"


class FirstBuild(unittest.TestCase):
    def test_only_a_changed_crate_keeps_incremental_data(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="a b ")))
        (folder / "Cargo.toml").write_text('package = { name = "one-line", edition = "2024" }\nlib.path = "lib.rs"\n')

        def has_data_after_build(wrapper: str) -> bool:
            variables = {"RUSTC_WRAPPER": wrapper, "CARGO_INCREMENTAL": "1", "CARGO_TARGET_DIR": str(folder / "target")}
            command = ["cargo", "build", "--quiet", "--offline", f"--manifest-path={folder}/Cargo.toml"]
            subprocess.run(command, env=os.environ | variables, check=True)
            return any(folder.glob("target/debug/incremental/*"))

        (folder / "lib.rs").write_text("pub fn first() {}")
        self.assertFalse(has_data_after_build(str(WRAPPER)))
        self.assertFalse(has_data_after_build(""), "plain cargo must reuse the build")
        (folder / "lib.rs").write_text("pub fn second() {}")
        self.assertTrue(has_data_after_build(str(WRAPPER)))
