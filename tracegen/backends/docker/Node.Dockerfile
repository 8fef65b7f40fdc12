# One node. images.py makes the context, with the packages installed in it, so the build needs no network:
#
#   make image
#   docker run --volume "$PWD/config.yaml:/etc/amberio/config.yaml:ro" --volume n1:/disk amberio --node n1
#
# The configuration says bind_addr 0.0.0.0:8080 and an advertise_addr by which the others reach the node; its disks lie
# below /disk. It must be readable for the user 10001, and for nobody else.
ARG BASE_IMAGE=python:3.11-slim
FROM ${BASE_IMAGE}
# Some storage drivers scan the whole file system after each instruction. So the settings come first, where that is small
# and the result is cached, and as few instructions as possible follow the files.
LABEL org.amberio.image=amberio
ENV PYTHONPATH=/opt/amberio:/opt/amberio/packages PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1
WORKDIR /disk
EXPOSE 8080
HEALTHCHECK --interval=10s --timeout=3s --start-period=20s CMD ["python3", "-c", \
  "import urllib.request as ask; ask.urlopen('http://127.0.0.1:8080/_/api/v1/healthz', timeout=2)"]
ENTRYPOINT ["python3", "-m", "impl.server"]
CMD ["--config", "/etc/amberio/config.yaml", "--node", "n1"]
COPY . /opt/amberio
RUN groupadd --gid 10001 amberio \
    && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /disk --shell /usr/sbin/nologin amberio \
    && install --directory --owner amberio --group amberio --mode 700 /disk \
    && python3 -m compileall -q -j 0 /opt/amberio
USER amberio
