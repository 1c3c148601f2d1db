"""Installs each package from its archive into an empty environment, and runs the first example of its README."""

import os
import re
import subprocess
import sys
from pathlib import Path

CLONE = Path(__file__).resolve().parents[2]


def run(folder: Path, *command: str | Path, env: dict[str, str] | None = None) -> str:
    done = subprocess.run(command, cwd=folder, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}"
    return done.stdout


def build(kind: str, folder: Path) -> Path:
    run(CLONE, "scripts/packages.sh", kind, folder / "archives")
    (archive,) = (folder / "archives").iterdir()
    return archive


def check_first_example(sdk: str, language: str, interpreter: str | Path, script: Path) -> None:
    example = re.search(rf"```{language}\n(.*?)```", (CLONE / "sdk" / sdk / "README.md").read_text(), re.DOTALL)
    assert example

    # The active policy has more rules and the payout tools, for other tests.
    policy = example.string.split("```yaml\n")[1].split("```")[0]
    active = re.sub(r'"\w*payout", ', "", (Path.home() / "policy.yaml").read_text())
    assert active.startswith(policy), "the README's policy is not the active one"

    script.write_text(example[1])
    bare = {"HOME": os.environ["HOME"], "PATH": str(script.parent)}  # only the package has a guard

    new_user = bare | {"HOME": str(script.parent / "new-user")}
    assert "is shipped" in run(script.parent, interpreter, script, env=new_user)

    for _ in range(2):  # asking again approves nothing
        output = run(script.parent, interpreter, script, env=bare)
        waiting = re.search(r"waits for approval ([\w-]+)", output)
        assert waiting and "is shipped" in output and "refunded" not in output, output
    run(script.parent, "sign-approval", waiting[1])
    assert "refunded 900" in run(script.parent, interpreter, script, env=bare)


def check_notices(installed: Path) -> None:
    """The package has a license for Go, and for each module that the linker recorded."""
    (notices,) = installed.glob("bizra*/**/THIRD_PARTY_NOTICES")
    build_info = run(CLONE, "go", "version", "-m", installed / "bizra/bin/bizra-guard")
    modules = re.findall(r"^\tdep\t(\S+)", build_info, re.MULTILINE)
    assert modules, build_info

    text = notices.read_text(encoding="utf-8")
    missing = [name for name in ["go", *modules] if f"==> {name}/" not in text]
    assert not missing, f"{notices} has no license for {missing}"


def test_wheel(tmp_path: Path) -> None:
    wheel = build("wheel", tmp_path)
    assert "-py3-none-manylinux_2_17_" in wheel.name
    python, pins = tmp_path / "venv/bin/python", CLONE / "test/sdk/constraints.txt"
    run(tmp_path, sys.executable, "-m", "venv", "--without-pip", "venv")
    run(tmp_path, sys.executable, "-m", "pip", "--python", python, "install", "--no-compile", "-c", pins, wheel)
    check_notices(next(tmp_path.glob("venv/lib/*/site-packages")))
    check_first_example("python", "python", python, tmp_path / "refund.py")


def test_npm_package(tmp_path: Path) -> None:
    archive = build("npm", tmp_path)
    (tmp_path / "package.json").write_text("{}")
    run(tmp_path, "npm", "install", "--prefer-offline", "--no-audit", archive)
    check_notices(tmp_path / "node_modules")
    node = run(tmp_path, "node", "--print", "process.execPath").strip()  # a version manager's wrapper needs the PATH
    check_first_example("typescript", "js", node, tmp_path / "refund.mjs")
