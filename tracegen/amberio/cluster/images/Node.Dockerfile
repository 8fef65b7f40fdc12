# One node: Amberio's own code and commands, on top of Libraries.Dockerfile. See docs/operate/deploy.md.
ARG BASE_IMAGE
FROM ${BASE_IMAGE}
COPY root /
RUN python3 -m compileall -q -x ^/opt/amberio/packages/ /opt/amberio
# by number, so that Kubernetes can tell that it is not root
USER 10001:10001
