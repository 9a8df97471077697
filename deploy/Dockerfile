# docker build -f deploy/Dockerfile -t ticketing-server:1.3.0 server
#
# You can set every setting as an environment variable; docs/settings.md lists them. The server writes only to its volumes.
# It needs TICKETING_SECRET (or a secret file), and either TLS or TICKETING_ALLOW_PLAINTEXT=on.
FROM rust:1.100-slim-trixie AS rust

# Unlike the slim image, this one has the linker that Rust needs.
FROM python:3.14-trixie AS build
COPY --from=rust /usr/local/cargo /usr/local/cargo
COPY --from=rust /usr/local/rustup /usr/local/rustup
ENV CARGO_HOME=/usr/local/cargo \
    RUSTUP_HOME=/usr/local/rustup \
    PATH=/usr/local/cargo/bin:$PATH
# The compiled lock table comes first, because it takes the longest to build and changes the least.
COPY engine/Cargo.toml engine/Cargo.lock engine/pyproject.toml engine/README.md engine/LICENSE /source/engine/
COPY engine/table /source/engine/table
COPY engine/python /source/engine/python
# Cargo reads every member of the workspace, but does not compile these.
COPY engine/node /source/engine/node
COPY engine/sim /source/engine/sim
COPY engine/ticketingd /source/engine/ticketingd
RUN python -m venv --without-pip /opt/ticketing \
    && pip --python /opt/ticketing/bin/python install --no-cache-dir /source/engine
COPY pyproject.toml README.md /source/
COPY src /source/src
RUN pip --python /opt/ticketing/bin/python install --no-cache-dir "/source[fast,admin]"

FROM python:3.14-slim-trixie
COPY --from=build /opt/ticketing /opt/ticketing
# The container may run as another user. The admin socket itself is open only to the server's user.
RUN install -d -o 10001 -g 10001 /var/lib/ticketing \
    && install -d -m 1777 /run/ticketing
# As a volume, the socket's folder is writable even if the root is read-only.
VOLUME /var/lib/ticketing /run/ticketing
ENV PATH=/opt/ticketing/bin:$PATH \
    TICKETING_LISTEN=0.0.0.0:5225 \
    TICKETING_HTTP_LISTEN=0.0.0.0:5228 \
    TICKETING_ADMIN_LISTEN=unix:/run/ticketing/admin.sock \
    TICKETING_DATA_DIR=/var/lib/ticketing/data
EXPOSE 5225 5227 5228
USER 10001:10001
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s \
    CMD ["python", "-c", "from http.client import HTTPConnection as C; c = C('127.0.0.1', 5228, timeout=4); c.request('GET', '/readyz'); exit(c.getresponse().status != 200)"]
ENTRYPOINT ["ticketing-server"]
