"""Deals with other clients' tickets, for the `ticketing` command and the tooz driver."""
