# A node with all that the harness breaks it with and puts beside it: a packet filter, a library that lies about the
# time, and moto's S3. Nodes themselves run in the image of the node, unless somebody is to lie to them.
ARG BASE_IMAGE
FROM ${BASE_IMAGE}
USER root
HEALTHCHECK NONE
ENTRYPOINT ["python3"]
COPY packages /opt/rig/packages
# Importing compiles only the modules that S3 needs, a small part of moto.
RUN command -v iptables-restore > /dev/null && ls /usr/lib/*/faketime/libfaketime.so.1 > /dev/null 2>&1 \
    || { apt-get update && apt-get install -y --no-install-recommends iptables libfaketime \
         && rm -rf /var/lib/apt/lists/*; } \
    && ln -s /usr/lib/*/faketime/libfaketimeMT.so.1 /opt/rig/libfaketime.so \
    && PYTHONDONTWRITEBYTECODE= PYTHONPATH=/opt/rig/packages:$PYTHONPATH \
       python3 -c 'import moto.moto_server.werkzeug_app, moto.s3.urls'
