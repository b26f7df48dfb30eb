# The command redlock on Debian's slim image:
#
#   docker build -f packaging/docker/Dockerfile -t redlock .
#   docker run --rm -e REDLOCK_SERVERS="redis://10.0.0.1 redis://10.0.0.2 redis://10.0.0.3" redlock doctor
#
# To run a job under a lock, copy the command into the image of the job, and start the job with it:
#
#   COPY --from=redlock /usr/local/bin/redlock /usr/local/bin/
#   COPY --from=redlock /usr/local/share/doc/redlock /usr/local/share/doc/redlock
#   ENTRYPOINT ["redlock", "run", "nightly-report", "--"]
#   CMD ["/report.sh"]
FROM rust:1-slim-trixie AS build
WORKDIR /source
COPY . .
RUN cargo build --release --locked -p redlock-cli && tools/notices >THIRD-PARTY-NOTICES

FROM debian:trixie-slim
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*
COPY --from=build /source/target/release/redlock /usr/local/bin/redlock
# The licences of the command and of the libraries inside.
COPY --from=build /source/LICENSE* /source/THIRD-PARTY-NOTICES /usr/local/share/doc/redlock/
# As process 1, the command forwards signals and reaps orphans.
ENTRYPOINT ["redlock"]
