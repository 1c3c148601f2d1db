"""Builds bizra-guard into the wheel. GOOS and GOARCH choose another platform than this machine's."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

# The program is static, so it runs with any C library. Go needs macOS 12.
TAGS = {
    "linux/amd64": "manylinux_2_17_x86_64.musllinux_1_1_x86_64",
    "linux/arm64": "manylinux_2_17_aarch64.musllinux_1_1_aarch64",
    "darwin/amd64": "macosx_12_0_x86_64",
    "darwin/arm64": "macosx_12_0_arm64",
}


class GuardHook(BuildHookInterface):  # type: ignore[type-arg]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self.folder = tempfile.TemporaryDirectory()  # removed when the build ends
        if version == "editable":  # uses the program on the PATH
            return
        clone, go = Path(self.root, "../.."), shutil.which(os.environ.get("GO", "go"))
        if go is None or not (clone / "cmd/bizra-guard").is_dir():
            raise RuntimeError("this package contains a Go program: install Go, then run `pip install ./sdk/python` in a clone")
        platform = "/".join(subprocess.check_output([go, "env", "GOOS", "GOARCH"], cwd=clone, text=True).split())
        if platform not in TAGS:
            raise RuntimeError(f"bizra-guard does not run on {platform}: use one of {', '.join(TAGS)}")
        program = f"{self.folder.name}/bizra-guard"
        build = [go, "build", "-ldflags", "-s -w", "-o", program, "./cmd/bizra-guard"]
        subprocess.run(build, cwd=clone, env=os.environ | {"CGO_ENABLED": "0"}, check=True)
        build_data["force_include"][program] = "bizra/bin/bizra-guard"

        notices = f"{self.folder.name}/THIRD_PARTY_NOTICES"
        collect = ["scripts/licenses/notices.sh", notices, "cmd/bizra-guard"]
        subprocess.run(collect, cwd=clone, env=os.environ | {"PLATFORMS": platform}, check=True)
        build_data["extra_metadata"][notices] = "THIRD_PARTY_NOTICES"
        build_data["extra_metadata"][str(clone / "LICENSE")] = "LICENSE"
        build_data.update(pure_python=False, tag=f"py3-none-{TAGS[platform]}")
