# All of a node's image but Amberio's own code (Node.Dockerfile), so it is rebuilt only when a dependency changes.
# build.py makes the context, with the packages installed in it, so the build needs no network.
ARG BASE_IMAGE
FROM ${BASE_IMAGE}
# Some storage drivers scan the whole file system after each instruction. So the settings come first, where that is small
# and the result is cached, and as few instructions as possible follow the files.
LABEL org.amberio.image=amberio \
      org.opencontainers.image.title=Amberio \
      org.opencontainers.image.description="A replicated S3 store and cloud cache" \
      org.opencontainers.image.licenses=MIT
ENV PYTHONPATH=/opt/amberio:/opt/amberio/packages PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1 \
    AMBERIO_HEALTH_URL=http://127.0.0.1:8080/_/api/v1/healthz
WORKDIR /disk
EXPOSE 8080
HEALTHCHECK --interval=10s --timeout=3s --start-period=20s CMD ["python3", "-c", \
  "import os, urllib.request as r; r.build_opener(r.ProxyHandler({})).open(os.environ['AMBERIO_HEALTH_URL'], timeout=2)"]
ENTRYPOINT ["amberio"]
CMD ["--config", "/etc/amberio/config.yaml", "--node", "n1"]
COPY packages /opt/amberio/packages
RUN groupadd --gid 10001 amberio \
    && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /disk --shell /usr/sbin/nologin amberio \
    && install --directory --owner amberio --group amberio --mode 700 /disk \
    && python3 -m compileall -q -j 0 /opt/amberio
