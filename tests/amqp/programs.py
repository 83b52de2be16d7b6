"""Builds the programs in clients/."""

import subprocess
from pathlib import Path

CLIENTS = Path(__file__).with_name("clients")


def compile_java(name, jars, directory):
    """Compile a class into the directory, and return the command that runs it."""
    source = CLIENTS / "java" / f"{name}.java"
    subprocess.run(["javac", "-cp", f"{jars}/*", "-d", directory, source], check=True)
    return ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{jars}/*:{directory}", name]
