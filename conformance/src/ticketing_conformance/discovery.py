"""Finds the clients that can be tested on this machine, and builds their test programs."""

from dataclasses import dataclass, field

from ticketing_conformance.adapters.languages import Language
from ticketing_conformance.adapters.process import AdapterBroken, Hello
from ticketing_conformance.lockstep.replayers import has_replayer, replayer_of


@dataclass
class Found:
    """The clients that can be tested, plus the reason for skipping each of the others."""

    languages: list[Language] = field(default_factory=list)
    hellos: dict[str, Hello] = field(default_factory=dict)
    missing: dict[str, str] = field(default_factory=dict)
    broken: dict[str, str] = field(default_factory=dict)


def find_clients(
    languages: dict[str, Language],
    only: list[str],
    *,
    build: bool = True,
    adapters: bool = True,
    replayers: bool = False,
) -> Found:
    """Check the toolchains, build the adapters or replayers, and start each adapter once."""
    found = Found()
    for name, language in languages.items():
        if only and name not in only:
            continue
        if reason := language.missing_toolchain():
            found.missing[name] = reason
            print(f"MISSING TOOLCHAIN: {reason}", flush=True)
            continue
        programs = [language] if adapters else []
        if replayers and has_replayer(language):
            programs.append(replayer_of(language))
        try:
            if build:
                _build(name, programs)
            if adapters:
                found.hellos[name] = _greet(language)
        except AdapterBroken as error:
            found.broken[name] = str(error)
            continue
        found.languages.append(language)
    return found


def _build(name: str, programs: list[Language]) -> None:
    if any(program.build for program in programs):
        print(f"building {name} …", flush=True)
    for program in programs:
        if reason := program.build_adapter():
            raise AdapterBroken(f"the build failed: {reason}")


def _greet(language: Language) -> Hello:
    adapter, hello = language.start()
    adapter.stop()
    print(f"{language.name}: client {hello.client}, runtime {hello.runtime}", flush=True)
    return hello
