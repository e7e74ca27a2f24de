# A node in a container.
#
#   docker build -t makoredis .
#   docker run -p 6380:6380 -v makoredis-data:/data makoredis --bind 0.0.0.0 --requirepass "${PASSWORD:?}" --maxmemory 1gb
#   docker run -p 6380:6380 -v makoredis-data:/data -v $PWD/conf:/conf:ro makoredis /conf/single.yml --bind 0.0.0.0
#
# Arguments replace CMD below, so they have to include `--bind`. The data stays in /data unless they name a directory.
#
# Protected mode: like Redis, a server without a password answers loopback clients only. In a container every client
# comes from outside, so one of these is needed before anybody can connect:
#
# * a password, as above, or (preferred) in the configuration file: `parameters: {requirepass: …}`;
# * `--protected-mode no`, if the network that the port is published to is trusted.
FROM python:3.14 AS build
COPY . /src
RUN MAKOREDIS_REQUIRE_COMPILED=1 pip wheel --wheel-dir /wheels '/src[archive]'

FROM python:3.14-slim

RUN --mount=from=build,source=/wheels,target=/wheels \
    pip install --no-cache-dir --no-index /wheels/* \
    && useradd --system --uid 999 --no-create-home makoredis \
    && install -d -o makoredis -g makoredis /data

USER makoredis
WORKDIR /data
VOLUME /data
EXPOSE 6380

# The server writes there which address and port it was given, by its options or its file, and the check asks it there.
# Any answer will do: a server that asks for a password is alive.
ENV MAKOREDIS_ADDRESS_FILE=/tmp/makoredis-address
HEALTHCHECK --interval=10s --timeout=3s --start-period=60s CMD ["python", "-m", "makoredis.boot.ping"]

# Where the data is if neither an argument nor a file says otherwise (makoredis/boot/setup/data_path.py).
ENV MAKOREDIS_VOLUME=/data
ENTRYPOINT ["makoredis"]
CMD ["--bind", "0.0.0.0", "--port", "6380", "--dir", "/data"]
