"""The types of the functions that the suite's fixtures return."""

from collections.abc import Callable

from ticketing_conformance.server_suite.raw import RawClient
from ticketing_conformance.server_suite.raw_v3 import RawV3Client
from ticketing_conformance.server_suite.servers import StartedServer

Connect = Callable[..., RawClient]
ConnectV3 = Callable[..., RawV3Client]
StartServer = Callable[..., StartedServer]
