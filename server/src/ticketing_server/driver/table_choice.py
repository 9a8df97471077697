"""Chooses the compiled lock table if it is installed, otherwise the pure Python one."""

from ticketing_server.settings import hints
from ticketing_server.settings.load import SettingsError
from ticketing_server.settings.table import Settings
from ticketing_server.table.compiled import CompiledTable, library
from ticketing_server.table.interface import Table
from ticketing_server.table.python.table import PythonTable


def choose_table(settings: Settings) -> type[Table]:
    """Return the lock table to use.

    Raise SettingsError if the compiled table is required but not installed.
    """
    if settings.engine == "python":
        return PythonTable
    try:
        library()
    except ImportError as error:
        if settings.engine == "native":
            reason = "the compiled lock table is not installed"
            if not isinstance(error, ModuleNotFoundError):
                reason = str(error)
            raise SettingsError(f"--engine: {reason}\n  {hints.install_compiled_table()}") from None
        return PythonTable
    return CompiledTable
