"""Tells PyInstaller where the hook of this package is, through the entry point ``pyinstaller40``."""

from pathlib import Path


def hook_directories() -> list[str]:
    """Returns the directories that contain hooks."""
    return [str(Path(__file__).parent)]
