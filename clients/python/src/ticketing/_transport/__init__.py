"""Opens connections and moves their bytes. TLS is in `ticketing._tls`, beside its options."""
