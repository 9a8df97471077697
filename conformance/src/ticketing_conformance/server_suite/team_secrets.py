"""The secret file and the access file of a server whose teams have restricted secrets."""

ADMIN, TEAM, ROTATED, OTHER, ODD = (b"the-secret-of-number-%d" % n for n in range(5))
NAMES = {"admin": ADMIN, "team": TEAM, "rotated": ROTATED, "other": OTHER, "odd": ODD}
SECRETS = "".join(f"{name} {secret.decode()}\n" for name, secret in NAMES.items())
ODD_PREFIX = "é" * 60
RULES = f"admin *\nteam team/\nrotated team/*\nother other/\nodd {ODD_PREFIX}\n"
